package oarlock.internal.transport;

import static oarlock.internal.Clock.now;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.internal.Errors;
import oarlock.internal.Pauses;
import oarlock.internal.settings.Endpoint;

/** The failures of a client's members since its last successful call, and the pause that they cause. */
final class Outage {
    private static final long FIRST_PAUSE_MS = 25;
    private static final long LONGEST_PAUSE_MS = 600;
    private static final double GROWTH = 1.5;
    /** Time of failures after which the cluster counts as unreachable. An election takes less. */
    private static final long UNREACHABLE_AFTER_MS = 2000;

    private final Map<Endpoint, OarlockException> causes = new LinkedHashMap<>();
    private final long beganAt = now();
    private long failedAt = now();
    private int failures;

    void note(Endpoint endpoint, OarlockException cause) {
        failedAt = now();
        failures++;
        causes.put(endpoint, cause);
    }

    /** Returns the pause before the next connection. It is random, so that a fleet does not return all at once. */
    long pauseMs() {
        double pause = Math.min(FIRST_PAUSE_MS * Math.pow(GROWTH, failures), LONGEST_PAUSE_MS);
        return failedAt + Pauses.between(pause, GROWTH * pause) - now();
    }

    boolean isUnreachable(List<Endpoint> endpoints) {
        return causes.keySet().containsAll(endpoints) && failedAt - beganAt >= UNREACHABLE_AFTER_MS;
    }

    /** Returns true if no endpoint has the client's API, so that retries are useless. */
    boolean lacksApi(List<Endpoint> endpoints) {
        return endpoints.stream().map(causes::get).allMatch(cause -> cause != null && cause.code().equals(Responses.NO_API));
    }

    /** Returns the error of a call that has found no member in time. */
    NotProposedException toError() {
        boolean hasMetStranger = causes.values().stream().anyMatch(cause -> cause.code().equals(Errors.WRONG_CLUSTER));
        String message = causes.values().stream().map(Exception::getMessage).distinct().collect(Collectors.joining("; "));
        return new NotProposedException(message, hasMetStranger ? Errors.WRONG_CLUSTER : Errors.UNAVAILABLE);
    }
}
