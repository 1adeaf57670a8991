package oarlock.internal.transport;

import static oarlock.internal.Clock.now;

import oarlock.internal.Json;

/**
 * The time between two recoveries or replacements of the cluster. Its revisions, sessions and log times mean nothing in
 * another.
 */
public final class Generation {
    /** True once a member has confirmed the release level, which then never falls. */
    boolean hasReleaseLevel;
    /** The number of replacements before it. */
    final int replacements;
    private long logTimeMs;
    private long readAt;

    Generation(int replacements) {
        this.replacements = replacements;
    }

    public boolean hasSameDataAs(Generation other) {
        return replacements == other.replacements;
    }

    /** Returns an estimate of the cluster's log time; 0 if it is unknown. */
    long logTimeMs() {
        return logTimeMs == 0 ? 0 : logTimeMs + now() - readAt;
    }

    /** Records the log time in a header or an error. It may be below the estimate: it stands still without a leader. */
    void noteLogTime(Json source) {
        if (!source.has("log_time_ms")) return;
        logTimeMs = source.number("log_time_ms");
        readAt = now();
    }
}
