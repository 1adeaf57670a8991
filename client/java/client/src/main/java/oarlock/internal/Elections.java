package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import oarlock.Bytes;
import oarlock.FencedException;
import oarlock.Guard;
import oarlock.Hold;
import oarlock.Leader;
import oarlock.Lock;
import oarlock.NotHeldException;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.Work;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Transport;

/** Leading an election again and again, and observing its leaders. */
public final class Elections {
    private static final long FIRST_PAUSE_MS = 500;
    private static final long LONGEST_PAUSE_MS = 30_000;

    private Elections() {}

    public static CompletableFuture<Void> lead(ClientState client, String name, Work<Lock, ?> work, CallOptions options) {
        if (options.waitMs < FOREVER) throw Errors.invalidArgument("lead waits without a limit; for maxWait, use campaign");
        LockRequest request = LockRequest.election(name, options);
        return client.startLoop("the lead of " + name, end -> leadUntil(end, client, request, work));
    }

    private static void leadUntil(Signal end, ClientState client, LockRequest request, Work<Lock, ?> work) {
        long pauseMs = 0;
        while (!end.isRaised()) {
            long electedAt = FOREVER;
            try (HeldLock term = new Acquisition(client, request, end).run()) {
                electedAt = now();
                term.stop.follow(end);
                client.runWork(work, term);
                confirm(client, term);
                return;
            } catch (Exception error) {
                if (end.isRaised()) return;
                if (error instanceof OarlockException own && Errors.isMistake(own)) throw own;
                // After a long term, an error is no repetition of the one before.
                if (now() - electedAt >= LONGEST_PAUSE_MS) pauseMs = 0;
                pauseMs = Math.min(Math.max(2 * pauseMs, FIRST_PAUSE_MS), LONGEST_PAUSE_MS);
                String message = "the lead of " + request.name() + ": " + error.getMessage();
                client.log.warn(message + "; campaigning again in " + pauseMs + " ms", error);
            }
            client.monitor.sleep(pauseMs, end);
        }
    }

    /** Asks the cluster, because work may have returned after a guarded write failed, before the stream reports the loss. */
    private static void confirm(ClientState client, HeldLock term) {
        if (term.lossCause().equals(Optional.of("released"))) return;
        boolean isCurrent = true;
        try {
            if (!term.shouldStop()) isCurrent = checkToken(client, term.guard(), term);
        } catch (OarlockException error) {
            // The client's own clock decides.
        }
        term.check();
        if (!isCurrent) throw new NotHeldException(term.name(), "unobserved");
    }

    /** Takes the hold that the guard belongs to, or null. */
    public static boolean checkToken(ClientState client, Guard guard, Hold hold) {
        CallOptions options = new CallOptions();
        options.hold = hold;
        try {
            return client.transport.read("Kv/CheckToken", Json.object("guard", SessionHold.encode(guard)), options.toSettings())
                .flag("current");
        } catch (FencedException stale) {
            return false;
        }
    }

    public static List<Json> holders(Transport transport, String name) {
        try {
            return transport.read("Locks/Describe", Json.object("name", Bytes.of(name)), new CallSettings())
                .get("described").list("holders");
        } catch (RejectedException error) {
            if (error.reason().equals("NOBODY_HOLDS")) return List.of();
            throw error;
        }
    }

    public static Optional<Leader> leader(ClientState client, String name) {
        return holders(client.transport, name).stream().findFirst()
            .map(holder -> new Leader(holder.bytes("metadata").toString(), holder.get("state").get("holding").number("token")));
    }
}
