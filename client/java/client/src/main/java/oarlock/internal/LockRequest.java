package oarlock.internal;

import java.util.List;
import java.util.Objects;
import oarlock.Bytes;
import oarlock.Guard;

/** A request for a lock, without its claim. */
public record LockRequest(String name, Guard.Kind kind, Json fields, long waitMs) {
    public static LockRequest mutex(String name, CallOptions options) {
        return of(name, Guard.Kind.LOCK, Json.EMPTY, Json.EMPTY, options);
    }

    public static LockRequest readWrite(String name, String mode, CallOptions options) {
        return of(name, Guard.Kind.LOCK, Json.object("kind", "READ_WRITE"), Json.object("mode", mode), options);
    }

    public static LockRequest semaphore(String name, int capacity, int weight, CallOptions options) {
        Arguments.atLeast("capacity", capacity, Arguments.atLeast("weight", weight, 1));
        Json shape = Json.object("kind", "SEMAPHORE", "capacity", capacity);
        return of(name, Guard.Kind.LOCK, shape, Json.object("mode", "WEIGHT", "weight", weight), options);
    }

    public static LockRequest election(String name, CallOptions options) {
        return of(name, Guard.Kind.ELECTION, Json.object("kind", "ELECTION"), Json.EMPTY, options);
    }

    private static LockRequest of(String name, Guard.Kind kind, Json shape, Json mode, CallOptions options) {
        String defaultValue = kind == Guard.Kind.LOCK ? ClientState.PROCESS_NAME : "";
        Json fields = Json.object(
            "parts", List.of(Json.object("name", Bytes.of(name), "kind", shape, "mode", mode)),
            "metadata", Bytes.of(Objects.requireNonNullElse(options.value, defaultValue)),
            "lock_delay_ms", options.lockDelayMs,
            "priority", options.priority,
            "preempt", options.preempts,
            "wait", options.waitMs > 0);
        return new LockRequest(name, kind, fields, options.waitMs);
    }
}
