package driver;

import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.HexFormat;
import java.util.Map;
import java.util.Optional;
import oarlock.Bytes;
import oarlock.CallInterruptedException;
import oarlock.ClosedException;
import oarlock.ExhaustedException;
import oarlock.InvalidException;
import oarlock.NotHeldException;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.TakenException;
import oarlock.UnknownOutcomeException;
import oarlock.internal.Json;

/**
 * The lines that the driver reads and writes. It borrows the library's JSON class for them, and nothing else that is
 * internal.
 */
final class Protocol {
    /** The driver's own exception, which work with {@code fail} throws. */
    static final class FailedException extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    private static final long BOOTTIME_OFFSET_NS = Long.parseLong(System.getenv().getOrDefault("BOOTTIME_OFFSET_NS", "0"));
    private static final Map<Class<?>, String> ERROR_KINDS = Map.of(
        FailedException.class, "Failed",
        CallInterruptedException.class, "Cancelled",
        ExhaustedException.class, "Exhausted",
        ClosedException.class, "Closed",
        InvalidException.class, "Invalid",
        NotProposedException.class, "NotProposed",
        UnknownOutcomeException.class, "Unknown",
        RejectedException.class, "Rejected",
        NotHeldException.class, "NotHeld",
        Object.class, "Driver");

    private Protocol() {}

    static long bootTimeNs() {
        return System.nanoTime() + BOOTTIME_OFFSET_NS;
    }

    static void print(Json fields) {
        byte[] line = (fields.has("at") ? fields : fields.with("at", bootTimeNs())).toBytes();
        byte[] terminated = Arrays.copyOf(line, line.length + 1);
        terminated[line.length] = '\n';
        System.out.write(terminated, 0, terminated.length);
        System.out.flush();
    }

    /** Returns an object with one field, which may be null. */
    static Json nullable(String name, Object value) {
        return new Json(Collections.singletonMap(name, value));
    }

    static Json describe(Throwable error) {
        Class<?> type = error.getClass();
        while (!ERROR_KINDS.containsKey(type)) type = type.getSuperclass();
        if (type == Object.class) error.printStackTrace();

        Json fields = Json.object("error", ERROR_KINDS.get(type), "message", error.toString());
        if (error instanceof NotHeldException lost) return fields.with("cause", lost.lossCause());
        if (error instanceof OarlockException own) {
            return fields.with("code", own instanceof TakenException ? "TAKEN" : own.code());
        }
        return fields;
    }

    static Optional<Duration> duration(Json request, String field) {
        return Optional.ofNullable((Number) request.get(field).value()).map(
            seconds -> Duration.ofNanos((long) (seconds.doubleValue() * 1e9)));
    }

    static Bytes toBytes(Json field) {
        String text = (String) field.value();
        return text.startsWith("hex:") ? Bytes.of(HexFormat.of().parseHex(text.substring(4))) : Bytes.of(text);
    }

    static String fromBytes(Bytes bytes) {
        return Bytes.of(bytes.toString()).equals(bytes) ? bytes.toString() : "hex:" + HexFormat.of().formatHex(bytes.toArray());
    }
}
