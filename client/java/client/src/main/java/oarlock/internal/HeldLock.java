package oarlock.internal;

import java.util.Objects;
import oarlock.Bytes;
import oarlock.Guard;
import oarlock.Lock;
import oarlock.NotHeldException;
import oarlock.OarlockException;
import oarlock.Run;

/** A granted claim: a lock, a lead, or the lock of a run. */
final class HeldLock extends SessionHold implements Lock, Run {
    private final Claim claim;
    private volatile int attempt;

    HeldLock(Claim claim, Guard.Kind kind) {
        super(claim.session, new Guard(kind, "", claim.name, claim.token), claim.session.client.stopping);
        this.claim = claim;
        claim.changed.subscribe(() -> {
            if (claim.loss == null && claim.token == guard().token()) return;
            lose(Objects.requireNonNullElse(claim.loss, "unobserved"));
            // The cluster has taken the lock away. A leader that was preempted must not stay in the queue.
            session.claims().giveUp(claim);
        });
    }

    @Override
    public int attempt() {
        return attempt;
    }

    void beginAttempt(int number) {
        attempt = number;
    }

    @Override
    public boolean release() {
        return monitor.call(() -> {
            // The program loses the lock before the cluster hears of it.
            lose("released");
            session.claims().giveUp(claim);
            return monitor.awaitUnlessInterrupted(claim::isGone, session.client.settings.timeoutMs(), claim.changed);
        });
    }

    @Override
    public void proclaim(String value) {
        check();
        Json request = Json.object("held", claim.fields().with("token", guard().token()), "metadata", Bytes.of(value));
        try {
            monitor.run(() -> session.write("Locks/Proclaim", request, session.call()));
        } catch (OarlockException error) {
            if (!error.reason().equals("NOT_HELD") && !error.code().equals(Errors.SESSION_NOT_FOUND)) throw error;
            throw new NotHeldException(name(), lossCause().orElse("unobserved"));
        }
    }
}
