package oarlock;

import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import oarlock.internal.CallOptions;
import oarlock.internal.ClientState;
import oarlock.internal.Json;
import oarlock.internal.Keys;
import oarlock.internal.QueueWorker;

/**
 * A work queue, which the other libraries and {@code oarlock queue} can use, too.
 *
 * <p>One worker at a time has an item. If it dies, another one gets the item, so work may begin more than once. Write results
 * with {@link QueueItem#complete}, or with the item as their guard.
 */
public final class WorkQueue {
    private static final long DEFAULT_PRIORITY = 100;
    private final Oarlock owner;
    private final String path;

    WorkQueue(Oarlock owner, String path) {
        this.owner = owner;
        this.path = Objects.requireNonNull(path);
    }

    /** Adds an item, and returns its id. */
    public String put(String payload, Option.Enqueue... options) {
        return put(Bytes.of(payload), options);
    }

    /** Adds an item, and returns its id. */
    public String put(Bytes payload, Option.Enqueue... options) {
        CallOptions given = CallOptions.of(options);
        long priority = Objects.requireNonNullElse(given.priority, DEFAULT_PRIORITY);
        Json request = Json.object(
            "path", path, "payload", Objects.requireNonNull(payload), "priority", priority, "delay_ms", given.delayMs);
        return owner.call(client -> Keys.write(client.transport, "Queues/Put", request, given)).text("id");
    }

    /** Waits for an item, also through outages, until the client shuts down. Most programs want {@link #work}. */
    public QueueItem claim(Option.Claim... options) {
        return owner.call(client -> worker(client, options).claim());
    }

    /**
     * Calls {@code work} for one item after the other, in a thread of its own. For several items at a time, call it several
     * times.
     *
     * <p>If the work returns, the item is complete. If it throws, the attempt has failed. During a shutdown, throw to give the
     * item back unfinished, which uses no attempt.
     *
     * @return a future that completes at shutdown, and fails for an invalid argument; cancel it to stop after the current item
     */
    public CompletableFuture<Void> work(Work<QueueItem, ?> work, Option.Claim... options) {
        return owner.call(client -> worker(client, options).start(Objects.requireNonNull(work)));
    }

    private QueueWorker worker(ClientState client, Option.Claim[] options) {
        return new QueueWorker(client, path, CallOptions.of(options), Op::encode);
    }
}
