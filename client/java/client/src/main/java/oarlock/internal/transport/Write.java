package oarlock.internal.transport;

import oarlock.Bytes;
import oarlock.CallInterruptedException;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.UnknownOutcomeException;
import oarlock.internal.Errors;
import oarlock.internal.Json;

/**
 * A write that happens at most once.
 *
 * <p>Its call may send several copies, and a copy can wait for any time in the network or in a paused member. While a copy may
 * have an effect, all further copies get its deadline. The cluster remembers the outcome until then, and refuses the write
 * from then on.
 */
final class Write {
    /** Time that a deadline allows for an estimate of the log time that is too low. */
    private static final long MARGIN_MS = 5000;
    private static final long LONGEST_VALIDITY_MS = 3_600_000;
    private static final long SHORTEST_RETENTION_MS = 60_000;

    private final Transport transport;
    private final Call call;
    private final Json options;
    /** The reason why the first copy without an outcome has none. While it is null, nothing has happened. */
    private String doubt;
    private Generation generation;
    private long notAfterMs;

    Write(Transport transport, CallSettings settings) {
        this.transport = transport;
        call = new Call(transport, settings);
        long retainMs = Math.max(SHORTEST_RETENTION_MS, 2 * Math.max(transport.settings.timeoutMs(), settings.timeoutMs));
        Bytes key = settings.idempotencyKey == null ? Transport.randomKey() : settings.idempotencyKey;
        Json idempotency = Json.object("key", key, "retain_ms", Math.min(retainMs, 2 * LONGEST_VALIDITY_MS));
        options = Json.object("idempotency", idempotency, "guards", settings.guards);
    }

    Json run(String method, Json request) {
        try {
            return call.run(attempt -> sendCopy(attempt, method, request));
        } catch (OarlockException error) {
            // The cluster stores a rejection as the write's outcome, so all copies get it. But it checks some permissions
            // before it looks the outcome up.
            boolean isOutcome =
                error instanceof RejectedException && Errors.isFromMember(error) && !error.code().equals("PERMISSION_DENIED");
            if (doubt == null || isOutcome || error instanceof CallInterruptedException) throw error;

            String later = error.getMessage().equals(doubt) ? "" : "; then: " + error.getMessage();
            throw Errors.unknown("the write may have happened: " + doubt + later);
        }
    }

    private Json sendCopy(Attempt attempt, String method, Json request) {
        if (doubt == null) {
            // No earlier copy can have an effect, so this one gets a new deadline.
            generation = attempt.link.generation;
            long logTimeMs = generation.logTimeMs();
            notAfterMs = logTimeMs == 0 ? 0 : logTimeMs + Math.min(call.leftMs(), LONGEST_VALIDITY_MS) + MARGIN_MS;
        } else if (generation != attempt.link.generation) {
            // That cluster cannot know the outcome of the earlier copy.
            throw new RejectedException("the cluster was restored or replaced", "");
        }

        try {
            Json limited = options.with("timeout_ms", attempt.serverTimeoutMs(), "not_after_ms", notAfterMs);
            Json response = transport.exchange(attempt, method, request.with("options", limited));
            generation.noteLogTime(response.get("header"));
            return response;
        } catch (OarlockException error) {
            if (doubt == null && error instanceof UnknownOutcomeException) doubt = error.getMessage();
            generation.noteLogTime(Errors.detailsOf(error));
            throw error;
        }
    }
}
