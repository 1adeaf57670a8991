package oarlock.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;

/** A monotonic clock in milliseconds that also counts the time in which a Linux machine was suspended. */
public final class Clock {
    /** A duration or a time that never passes. A few of them can be added without an overflow. */
    public static final long FOREVER = Long.MAX_VALUE / 8;
    public static final long LONG_AGO = -FOREVER;

    private static final long JUMP_MS = 100;
    private static final long START_NANOS = System.nanoTime();
    private static final long UPTIME_AT_START = uptimeMs() - runningMs();
    private static volatile long dateAtStart = System.currentTimeMillis() - runningMs();
    private static volatile long suspendedMs;

    private Clock() {}

    public static long now() {
        // The JVM's clock stops during a suspension, so a session could seem valid after its end. The uptime goes on, but
        // costs system calls. It is read only when the date has jumped, as it does after a suspension.
        long running = runningMs();
        long date = System.currentTimeMillis() - running;
        if (Math.abs(date - dateAtStart) > JUMP_MS) noteJump(date);
        return running + suspendedMs;
    }

    private static synchronized void noteJump(long date) {
        suspendedMs = Math.max(suspendedMs, uptimeMs() - UPTIME_AT_START - runningMs());
        dateAtStart = date;
    }

    private static long runningMs() {
        return (System.nanoTime() - START_NANOS) / 1_000_000;
    }

    private static long uptimeMs() {
        // Unlike a channel, this stream also works in an interrupted thread.
        try (InputStream file = new FileInputStream("/proc/uptime")) {
            return (long) (1000 * Double.parseDouble(new String(file.readAllBytes(), UTF_8).split(" ")[0]));
        } catch (IOException | NumberFormatException otherSystem) {
            return runningMs();
        }
    }
}
