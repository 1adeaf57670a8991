package oarlock.internal;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import oarlock.Bytes;
import oarlock.FencedException;
import oarlock.Guard;
import oarlock.OarlockException;
import oarlock.Op;
import oarlock.QueueItem;
import oarlock.internal.transport.Transport;

/** A claimed item of a queue, and the ways in which its claim ends. */
final class ClaimedItem extends SessionHold implements QueueItem {
    static final Json RELEASE = Json.object("release", true);
    private static final int LONGEST_REASON = 4096;

    private final QueueWorker worker;
    private final Json fields;
    /** The idempotency key of each ending. If the program repeats a call, it gets the first outcome instead of being fenced. */
    private final Map<Json, Bytes> keys = new HashMap<>();
    /** True once the cluster is known to have ended the claim. */
    private boolean isFinished;

    ClaimedItem(Session session, QueueWorker worker, Json fields) {
        super(session, new Guard(Guard.Kind.KEY, "", fields.bytes("claim_key").toString(), fields.number("token")),
            session.client.stopping);
        this.worker = worker;
        this.fields = fields;
    }

    @Override
    public String id() {
        return fields.text("id");
    }

    @Override
    public Bytes payload() {
        return fields.bytes("payload");
    }

    @Override
    public int attempt() {
        return (int) fields.number("attempt");
    }

    @Override
    public void complete(Op... operations) {
        monitor.run(
            () -> finish(Json.object("complete", Json.object("ops", worker.encodeOperations.apply(List.of(operations))))));
    }

    @Override
    public void fail(String reason) {
        monitor.run(() -> finish(failure(reason)));
    }

    @Override
    public void reject(String reason) {
        monitor.run(() -> finish(Json.object("reject", Json.object("reason", wellFormed(reason)))));
    }

    @Override
    public void close() {
        monitor.run(() -> {
            Outcome<Void> returned = giveBack(RELEASE);
            monitor.awaitUnlessInterrupted(returned::isKnown, session.client.settings.timeoutMs(), returned);
        });
    }

    boolean isFinished() {
        return isFinished;
    }

    Json failure(String reason) {
        return Json.object(
            "fail", Json.object("reason", wellFormed(reason), "pause_ms", worker.pauseMs, "attempts", worker.attempts));
    }

    /** Ends the claim in the background, unless it has ended. */
    Outcome<Void> giveBack(Json ending) {
        if (isFinished) return Outcome.done();
        lose("released");
        return session.client.spawnCleanup(() -> session.insist("return an item of " + worker.path, () -> {
            try {
                finish(ending);
            } catch (FencedException ended) {
                // Somebody else has ended the claim.
            }
        }));
    }

    /** Ends the claim as {@code FinishItemRequest.how} says. To give up in an outage would have the work done twice. */
    private void finish(Json ending) {
        Json request = ending.with("path", worker.path, "id", id(), "token", guard().token());
        try {
            session.writeUntilDecided("Queues/Finish", request, keys.computeIfAbsent(ending, first -> Transport.randomKey()));
        } catch (OarlockException error) {
            if (!session.ended.isRaised() && !(error instanceof FencedException)) throw error;
            isFinished = true;
            lose("unobserved");
            if (error instanceof FencedException) throw error;
            throw Errors.unknown("the session has ended before the cluster confirmed the end of item " + id());
        }
        isFinished = true;
        lose("released");
    }

    /** Shortens a reason, and replaces halves of surrogate pairs, which the server's JSON parser refuses. */
    private static String wellFormed(String reason) {
        return Bytes.of(reason.substring(0, Math.min(reason.length(), LONGEST_REASON))).toString();
    }
}
