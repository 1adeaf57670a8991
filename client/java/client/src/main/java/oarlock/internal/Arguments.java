package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import java.time.Duration;

/** Checks of the program's arguments. */
public final class Arguments {
    private Arguments() {}

    public static long atLeast(String name, long value, long lowest) {
        if (value < lowest) throw Errors.invalidArgument(name + " is " + value + "; it must be at least " + lowest);
        return value;
    }

    /** Returns a duration in milliseconds, rounded up. */
    public static long millis(String name, Duration duration, long lowest) {
        if (duration.compareTo(Duration.ofMillis(lowest)) < 0) {
            throw Errors.invalidArgument(name + " is " + duration + "; it must be at least " + lowest + " ms");
        }
        return duration.compareTo(Duration.ofMillis(FOREVER)) >= 0 ? FOREVER : duration.plusNanos(999_999).toMillis();
    }
}
