package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.util.Set;
import oarlock.Guard;
import oarlock.Lock;
import oarlock.NotHeldException;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.TakenException;

/** The wait for a lock. It has one claim at a time, and takes a new one after an unknown outcome or under a new session. */
public final class Acquisition {
    /** The losses after which a waiter simply queues again, because the program has seen no grant. */
    private static final Set<String> HARMLESS_LOSSES = Set.of("expired", "closed", "preempted", "handed_off");

    private final ClientState client;
    private final Monitor monitor;
    private final LockRequest request;
    private final Signal cancelled;
    private final long startedAt = now();
    private final long queueDeadline;
    private boolean mayHavePreempted;

    Acquisition(ClientState client, LockRequest request, Signal cancelled) {
        this.client = client;
        this.monitor = client.monitor;
        this.request = request;
        this.cancelled = cancelled;
        queueDeadline = startedAt + request.waitMs();
    }

    public static Lock acquire(ClientState client, LockRequest request) {
        // Work that a shutdown waits for may need another lock to finish.
        boolean servesWork = request.kind() == Guard.Kind.LOCK && client.isCallerWorking();
        return new Acquisition(client, request, servesWork ? client.closed : client.stopping).run();
    }

    HeldLock run() {
        while (true) {
            throwIfOver();
            try {
                HeldLock lock = claimOnce();
                if (lock != null) return lock;
            } catch (OarlockException error) {
                if (!Errors.passesByItself(error)) throw error;
                monitor.sleep(Pauses.beforeRetry(), cancelled);
            }
        }
    }

    /** Returns the end of the wait for the cluster. A short wait must not fail on a free lock, just because that took longer. */
    private long answerDeadline() {
        // If the program has set no time at all, each refusal because of a pause restarts the timeout.
        boolean outlastsPause = request.waitMs() == 0 && client.settings.isTimeoutDefault();
        long since = outlastsPause ? Math.max(startedAt, client.transport.connector.pausedAt()) : startedAt;
        return Math.max(queueDeadline, since + client.settings.timeoutMs());
    }

    /** Returns null if another claim is needed. */
    private HeldLock claimOnce() {
        ClaimTable table = client.session(answerDeadline() - now(), cancelled).claims();
        if (request.waitMs() < FOREVER) {
            // A claim that this client has given up must not be the reason for a TakenException.
            table.pendingRemoval(request.name())
                .ifPresent(leftover -> monitor.await(leftover::isGone, answerDeadline() - now(), leftover.changed, cancelled));
        }
        throwIfOver();

        mayHavePreempted |= request.fields().flag("preempt");
        Claim claim = table.acquire(request.name(), request.fields());
        HeldLock lock = null;
        try {
            lock = awaitGrant(claim);
            return lock;
        } finally {
            if (lock == null) table.giveUp(claim);
        }
    }

    private HeldLock awaitGrant(Claim claim) {
        while (!claim.session.ended.isRaised()) {
            if (claim.loss != null && !HARMLESS_LOSSES.contains(claim.loss)) throw new NotHeldException(claim.name, claim.loss);
            if (claim.failure != null) throw claim.failure;
            if (claim.loss != null || claim.isGone()) return null;

            boolean isQueued = claim.isAnswered && claim.state == Claim.State.WAITING;
            if (isQueued && now() >= queueDeadline) {
                throw new TakenException(claim.name + " is still taken after " + request.waitMs() + " ms", "OBJECT");
            }
            // The clock is read here, because the process may have been paused since the grant arrived.
            boolean isGranted = claim.isAnswered && claim.state == Claim.State.HOLDING && claim.session.isValid();
            if (isGranted && !cancelled.isRaised()) return new HeldLock(claim, request.kind());

            throwIfOver();
            monitor.awaitAny((isQueued ? queueDeadline : answerDeadline()) - now(), claim.changed, cancelled);
        }
        return null;
    }

    private void throwIfOver() {
        cancelled.throwIfRaised();
        if (now() < answerDeadline()) return;

        NotProposedException cause = client.transport.connector.timeoutError();
        // The client removes a claim that arrives late, but that does not restore the former leader's term.
        if (mayHavePreempted) {
            throw Errors.unknown(request.name() + " was not acquired, but its leader may be preempted: " + cause.getMessage());
        }
        throw new NotProposedException(request.name() + " was not acquired: " + cause.getMessage(), cause.code());
    }
}
