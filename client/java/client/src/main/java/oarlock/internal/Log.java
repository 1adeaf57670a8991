package oarlock.internal;

import static oarlock.internal.Clock.now;

import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import oarlock.OarlockException;

/** Writes warnings to the logger {@code oarlock}; each at most twice a minute, because loops that retry would flood it. */
public final class Log {
    private static final long REPEAT_AFTER_MS = 30_000;
    private final Map<String, Long> writtenAt = new LinkedHashMap<>();

    public void warn(String message) {
        warn(message, null);
    }

    /** Adds the stack trace of an exception of the program. */
    public synchronized void warn(String message, Throwable error) {
        Iterator<Long> times = writtenAt.values().iterator();
        while (times.hasNext() && now() - times.next() >= REPEAT_AFTER_MS) times.remove();
        if (writtenAt.putIfAbsent(message, now()) != null) return;

        Throwable trace = error instanceof OarlockException ? null : error;
        Monitor.callBack(() -> System.getLogger("oarlock").log(System.Logger.Level.WARNING, message, trace));
    }
}
