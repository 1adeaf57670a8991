package oarlock.internal;

import static oarlock.internal.Clock.now;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import oarlock.Bytes;
import oarlock.InvalidException;
import oarlock.KeyValue;
import oarlock.KeyValues;
import oarlock.Lease;
import oarlock.NotProposedException;
import oarlock.RejectedException;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Exchange;
import oarlock.internal.transport.Follower;
import oarlock.internal.transport.Generation;
import oarlock.internal.transport.Transport;

/** Ranges and reads of keys, and the program's writes. */
public final class Keys {
    /** Time for which the server waits in one request. It is below that of an attempt, so the member does not seem stuck. */
    private static final long COVERAGE_WAIT_MS = 500;
    /** The size for which an attempt gets another millisecond. A write that is cut off would have an unknown outcome. */
    private static final long BYTES_PER_MS = 1000;
    /** As the end of a range, a zero byte means "up to the last key". */
    private static final Bytes ZERO = Bytes.of("\0");

    private Keys() {}

    public static Json single(Bytes key) {
        return Json.object("key", Objects.requireNonNull(key, "key"));
    }

    public static Json pair(Bytes key, Bytes value) {
        return single(key).with("value", Objects.requireNonNull(value, "value"));
    }

    public static Json prefix(Bytes prefix) {
        byte[] end = prefix.toArray();
        int length = end.length;
        while (length > 0 && end[length - 1] == (byte) 0xff) length--;
        if (length > 0) end[length - 1]++;
        return Json.object(
            "key", end.length > 0 ? prefix : ZERO, "range_end", length > 0 ? Bytes.of(Arrays.copyOf(end, length)) : ZERO);
    }

    public static Json prefixToDelete(String prefix) {
        if (prefix.isEmpty()) throw Errors.invalidArgument("the prefix is empty, which would delete every key");
        return prefix(Bytes.of(prefix));
    }

    public static KeyValue parse(Json record) {
        return new KeyValue(
            record.bytes("key"), record.bytes("value"),
            record.number("create_revision"), record.number("mod_revision"), record.number("version"));
    }

    public static Json read(Transport transport, Json request, CallOptions options) {
        return transport.read("Kv/Range", request, consistency(options), options.toSettings());
    }

    public static KeyValues readPrefix(Transport transport, Bytes prefix, CallOptions options) {
        return transport.withoutEffect(options.toSettings(), attempt -> {
            Json limits = consistency(options).with("timeout_ms", attempt.serverTimeoutMs());
            Json request = Json.object("range", prefix(prefix), "limit", options.limit, "options", limits);
            List<KeyValue> entries = new ArrayList<>();
            Json last = null;
            try (Exchange pages = attempt.openStream("Kv/RangeStream", request)) {
                Json page = pages.nextMessage(attempt.timeoutMs);
                for (; page != null; page = pages.nextMessage(Follower.SILENCE_MS)) {
                    for (Json record : page.list("records")) entries.add(parse(record));
                    last = page;
                }
            }

            if (last == null || last.flag("more") && entries.size() != options.limit) {
                throw Errors.unknown("a range has ended early");
            }
            transport.noteSuccess(attempt.link, last);
            return new KeyValues(List.copyOf(entries), last.revision());
        });
    }

    /** Makes a write of the program. */
    public static Json write(Transport transport, String method, Json request, CallOptions options) {
        AtomicReference<Generation> generation = new AtomicReference<>();
        CallSettings call = options.toSettings().extraMs(request.contentLength() / BYTES_PER_MS).check(generation::set);
        if (options.guard != null) call.guard(SessionHold.encode(options.guard));
        if (options.idempotencyKey != null) call.keyOfProgram(options.idempotencyKey);

        Json response = transport.write(method, request, call);
        if (response.flag("is_key_reused")) {
            transport.settings.log().warn("an idempotency key names another write; this one was not done, and has that result");
        }
        if (options.isCovered && response.get("header").flag("several_sites")) {
            long timeoutMs = options.timeoutMs > 0 ? options.timeoutMs : transport.settings.timeoutMs();
            awaitCoverage(transport, response.revision(), generation.get(), now() + timeoutMs);
        }
        return response;
    }

    public static Lease openLease(ClientState client, long timeToLiveMs) {
        AtomicReference<Generation> generation = new AtomicReference<>();
        Json request = Json.object("timeout_ms", timeToLiveMs, "is_lease", true);
        Json opened = client.transport.repeatable("Sessions/Open", request, new CallSettings().check(generation::set));
        return new OpenLease(client, generation.get(), opened);
    }

    private static Json consistency(CallOptions options) {
        return options.isStale ? Transport.STALE : Json.EMPTY;
    }

    private static void awaitCoverage(Transport transport, long revision, Generation generation, long deadline) {
        Json request = Json.object("revision", revision, "timeout_ms", COVERAGE_WAIT_MS);
        String reason = "a site is behind or silent";
        try {
            while (now() < deadline) {
                CallSettings call = new CallSettings().timeoutMs(Math.max(deadline - now(), 2 * COVERAGE_WAIT_MS)).check(used -> {
                    if (used != generation) throw new RejectedException("the cluster was restored or replaced", "");
                });
                String coverage = transport.repeatable("Sites/WaitUntilCovered", request, call).text("coverage");
                if (coverage.equals("COVERED")) return;
                if (coverage.equals("LOST")) throw new RejectedException("rewound: a failover has lost it", "");
            }
        } catch (NotProposedException | RejectedException | InvalidException error) {
            reason = error.getMessage();
        }
        throw Errors.unknown("revision " + revision + " was written, but is not known to be covered: " + reason);
    }
}
