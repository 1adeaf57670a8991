package oarlock.internal;

import java.util.concurrent.ThreadLocalRandom;

/** The pauses of loops that retry, in milliseconds. */
public final class Pauses {
    /** Pause after an error that only an operator can repair, such as a missing permission. */
    public static final long AFTER_ERROR = 1000;
    /** Pause between attempts while the cluster pauses after a failover, which an operator may end early. */
    public static final long AFTER_FAILOVER = 250;

    private Pauses() {}

    public static long beforeRetry() {
        return between(25, 75);
    }

    public static long between(double shortest, double longest) {
        return (long) (shortest + ThreadLocalRandom.current().nextDouble() * (longest - shortest));
    }
}
