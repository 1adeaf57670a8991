package oarlock.internal.transport;

import static oarlock.internal.Clock.now;

import java.util.function.Function;
import oarlock.OarlockException;
import oarlock.UnknownOutcomeException;
import oarlock.internal.Errors;
import oarlock.internal.Outcome;
import oarlock.internal.Pauses;

/** One call to the cluster: its attempts, their limits, and the move to another member between them. */
final class Call {
    /** An attempt with less time would turn "nothing happened" into "unknown". */
    private static final long SHORTEST_ATTEMPT_MS = 250;
    private static final long LONGEST_ATTEMPT_MS = 60_000;
    private static final int LOGINS_MAX = 4;

    private final Transport transport;
    private final Connector connector;
    private final CallSettings settings;
    private final long timeoutMs;
    private long deadline;
    private long attemptMs;
    private int logins;

    Call(Transport transport, CallSettings settings) {
        this.transport = transport;
        this.connector = transport.connector;
        this.settings = settings;
        timeoutMs = settings.timeoutMs > 0 ? settings.timeoutMs : transport.settings.timeoutMs();
        deadline = now() + timeoutMs;
        attemptMs = Connector.FIRST_ATTEMPT_MS + settings.extraMs;
    }

    long leftMs() {
        return deadline - now();
    }

    /** Repeats a step until it succeeds, fails for good, or the time is over. */
    <T> T run(Function<Attempt, T> send) {
        while (true) {
            try {
                return attempt(send);
            } catch (OarlockException failure) {
                throwIfEnded();
                if (!Errors.isTemporary(failure)) throw failure;
                pauseAfter(failure);
                if (leftMs() <= Math.min(SHORTEST_ATTEMPT_MS, timeoutMs / 4)) throw connector.explain(failure);
            }
        }
    }

    private <T> T attempt(Function<Attempt, T> send) {
        throwIfEnded();
        Link link = connector.link(leftMs(), settings.signal);
        throwIfEnded();
        settings.check.accept(link.generation);

        String token = settings.isAnonymous ? "" : transport.login.token();
        long limitMs = Math.max(Math.min(attemptMs, leftMs()), 1);
        long startedAt = now();
        try {
            return send.apply(new Attempt(link, token, limitMs, settings));
        } catch (OarlockException error) {
            if (Errors.needsLogin(error) && !settings.isAnonymous && logins < LOGINS_MAX) {
                logIn(token, error);
                return attempt(send);
            }
            if (isMembersFault(error, limitMs)) connector.noteFailure(link, error);
            // A member that fails at once says nothing about the time that the next one needs.
            if (now() - startedAt >= attemptMs / 2) attemptMs = Math.min(2 * attemptMs, LONGEST_ATTEMPT_MS);
            throw error;
        }
    }

    private void logIn(String refusedToken, OarlockException refusal) {
        // A member may learn of a new token a moment after the one that issued it.
        transport.monitor.sleep(logins++ * Pauses.beforeRetry());
        Outcome<Void> renewal = transport.login.renew(refusedToken, refusal);
        if (!transport.monitor.await(renewal, leftMs(), settings.signal, transport.closed)) throw connector.timeoutError();
        renewal.get();
    }

    private boolean isMembersFault(OarlockException error, long limitMs) {
        if (!Errors.isTemporary(error) || settings.signal.isRaised()) return false;
        // The write's deadline has passed, at every member.
        if (Errors.detailsOf(error).has("log_time_ms")) return false;
        // One call with a short timeout must not cost the others their connection to a healthy member.
        boolean isHurried = limitMs < Connector.FIRST_ATTEMPT_MS && timeoutMs < transport.settings.timeoutMs();
        return !(isHurried && error instanceof UnknownOutcomeException && leftMs() < limitMs / 2);
    }

    private void pauseAfter(OarlockException failure) {
        long pauseMs = Pauses.beforeRetry();
        if (Errors.isPaused(failure)) {
            pauseMs = Pauses.AFTER_FAILOVER;
            if (settings.outlastsPause) deadline = now() + pauseMs + timeoutMs;
        } else if (settings.isAnonymous && failure.code().equals("BUSY")) {
            // Quick logins of a fleet would keep the members busy.
            pauseMs = Pauses.between(200, 2000);
        }
        transport.monitor.sleep(Math.min(pauseMs, leftMs()), settings.signal, transport.closed);
    }

    private void throwIfEnded() {
        settings.signal.throwIfRaised();
        transport.closed.throwIfRaised();
    }
}
