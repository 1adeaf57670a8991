package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import oarlock.Bytes;
import oarlock.CallInterruptedException;
import oarlock.OarlockException;
import oarlock.Op;
import oarlock.QueueItem;
import oarlock.UnknownOutcomeException;
import oarlock.Work;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Transport;

/** One worker of a queue: it claims an item, runs the program's function, ends the claim, and begins again. */
public final class QueueWorker {
    private static final long DEFAULT_ATTEMPTS = 3;

    final String path;
    final long attempts;
    final long pauseMs;
    final Function<List<Op>, List<Json>> encodeOperations;
    private final ClientState client;
    private final Monitor monitor;
    /** False after a claim has found no item, and no other worker has just taken one. */
    private boolean mayBeFree = true;

    public QueueWorker(ClientState client, String path, CallOptions options, Function<List<Op>, List<Json>> encodeOperations) {
        this.client = client;
        this.path = path;
        this.encodeOperations = encodeOperations;
        monitor = client.monitor;
        attempts = options.attempts > 0 ? options.attempts : DEFAULT_ATTEMPTS;
        pauseMs = options.pauseMs;
    }

    public QueueItem claim() {
        return claim(client.stopping);
    }

    public CompletableFuture<Void> start(Work<QueueItem, ?> work) {
        String title = "the worker of " + path;
        return client.startLoop(title, end -> {
            while (!end.isRaised()) {
                try {
                    process(claim(end), work);
                } catch (OarlockException error) {
                    if (end.isRaised()) return;
                    if (Errors.isMistake(error)) throw error;
                    client.log.warn(title + " will try again: " + error.getMessage());
                    monitor.sleep(Pauses.AFTER_ERROR, end);
                }
            }
        });
    }

    private ClaimedItem claim(Signal end) {
        while (true) {
            end.throwIfRaised();
            try {
                Session session = client.session(FOREVER, end);
                try (Signal signal = Signal.any(end, session.ended)) {
                    return claimUnder(session, signal);
                }
            } catch (OarlockException error) {
                if (!Errors.passesByItself(error)) throw error;
                monitor.sleep(Pauses.beforeRetry(), end);
            }
        }
    }

    private ClaimedItem claimUnder(Session session, Signal signal) {
        Json wait = Json.object("path", path, "wait_ms", CallSettings.LONGEST_POLL_MS);
        while (true) {
            // The end of the session would count as a failed attempt of an item that is still claimed.
            client.cleanups.begin();
            try {
                ClaimedItem item = tryClaim(session, signal);
                if (item != null) return item;
            } finally {
                client.cleanups.end();
            }
            while (!mayBeFree) {
                mayBeFree =
                    client.transport.repeatable("Queues/Wait", wait, new CallSettings().until(signal).longPoll()).flag("ready");
            }
        }
    }

    /** Returns null if no item is free. */
    private ClaimedItem tryClaim(Session session, Signal signal) {
        Bytes key = Transport.randomKey();
        String mark = ClientState.PROCESS_NAME + " " + Long.toHexString(UUID.randomUUID().getLeastSignificantBits());
        Json request = Json.object("path", path, "session", session.id, "mark", mark, "attempts", attempts);
        Json response = Json.EMPTY;
        try {
            response = session.write("Queues/Claim", request, session.call().outlastingPause().key(key).until(signal));
            mayBeFree = response.flag("contended");
            if (!response.has("item")) return null;

            monitor.await(session::isValid, FOREVER, session.changed, signal);
            signal.throwIfRaised();
            return new ClaimedItem(session, this, response.get("item"));
        } catch (OarlockException error) {
            boolean mayHaveItem =
                response.has("item") || error instanceof UnknownOutcomeException || error instanceof CallInterruptedException;
            if (!mayHaveItem) throw error;
            Runnable abandon = () -> session.writeUntilDecided("Queues/Claim", request.with("abandon", true), key);
            monitor.await(client.spawnCleanup(() -> session.insist("return an item of " + path, abandon)), FOREVER, signal);
            throw error;
        }
    }

    private void process(ClaimedItem item, Work<QueueItem, ?> work) {
        client.work.begin();
        Json ending = ClaimedItem.RELEASE;
        try {
            monitor.runProgram(work, item);
            // After a close, the work may have returned only because it was told to.
            client.closed.throwIfRaised();
            if (!item.isFinished()) item.complete();
        } catch (Exception | Error error) {
            // Deployments must not set an item aside.
            if (!client.stopping.isRaised()) {
                client.log.warn(
                    "attempt " + item.attempt() + " of item " + item.id() + " in " + path + " has failed: " + error, error);
                ending = item.failure(error.toString());
            }
        } finally {
            client.work.end();
        }
        monitor.await(item.giveBack(ending), FOREVER);
    }
}
