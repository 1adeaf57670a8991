package oarlock;

import java.util.List;

/**
 * The state of a client, for alerts. As a readiness probe, it would take all replicas out of service in an outage.
 *
 * @param problems sentences about a session that is not valid, views that are old or stopped, and loops that have failed
 */
public record ClientHealth(SessionState session, List<String> problems) {
    /**
     * The state of the session. It is {@code NONE} while the client needs none, and {@code UNCONFIRMED} if it may have
     * expired.
     */
    public enum SessionState { NONE, OPENING, VALID, UNCONFIRMED, CLOSED }

    /** Returns true if there are no problems. */
    public boolean isHealthy() {
        return problems.isEmpty();
    }
}
