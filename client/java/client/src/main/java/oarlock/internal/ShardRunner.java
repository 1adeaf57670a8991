package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import java.util.List;
import java.util.Locale;
import oarlock.Bytes;
import oarlock.ClosedException;
import oarlock.Guard;
import oarlock.Work;

/**
 * The activities of one shard: the program's preparation and work, and the requests that follow them.
 *
 * <p>One thread runs them in turn. So work never runs twice at once, and a shard is released only after its work has returned.
 */
final class ShardRunner {
    /** Time before a function of the program is called again, if it has returned or failed although it is still needed. */
    private static final long RESTART_PAUSE_MS = 1000;

    private final Membership member;
    private final Monitor monitor;
    private final String name;
    private final Event changed = new Event();
    /** The epoch under which the instance owns the shard; 0 if it does not. */
    private long epoch;
    /** The last epoch that was asked to drain, and the last whose release the cluster has answered. */
    private long drainedEpoch;
    private long releasedEpoch;
    private boolean isPreparing;
    private boolean owesReady;
    /** The signal that stops the running function of the program, or null. */
    private Signal stopJob;
    /** The hold of the running work, or null. */
    private SessionHold hold;

    ShardRunner(Membership member, String name) {
        this.member = member;
        this.name = name;
        monitor = member.client.monitor;
    }

    boolean isWorking() {
        return stopJob != null;
    }

    boolean isOwned() {
        return epoch != 0;
    }

    void note(Json report) {
        boolean isDraining = report.has("draining_epoch");
        epoch = report.number(isDraining ? "draining_epoch" : "owned_epoch");
        isPreparing = report.flag("preparing");
        owesReady = isPreparing;
        if (isDraining) drainedEpoch = epoch;

        if (hold != null && hold.guard().token() != epoch) {
            hold.lose(report.has("lost") ? report.text("lost").toLowerCase(Locale.ROOT) : "unobserved");
        }
        if (isWorking() && (isDraining || !isOwned() && !isPreparing)) stopJob.raise(new ClosedException("the shard moves"));
        wake();
    }

    void wake() {
        changed.fire();
    }

    /** Returns when the shard no longer concerns the instance. */
    void run() {
        while (isOwned() || isPreparing) {
            Session session = member.session;
            boolean mayAct = !session.ended.isRaised() && !member.stopped.isRaised();
            boolean isDrained = isOwned() && epoch == drainedEpoch;
            if (mayAct && owesReady) {
                prepare(session);
            } else if (mayAct && isDrained && epoch != releasedEpoch) {
                // The epoch is released even if the move was cancelled meanwhile. An earlier Release could still arrive.
                release(session, epoch);
            } else if (mayAct && isOwned() && !isDrained && session.isValid()) {
                work(session);
            } else {
                monitor.awaitAny(FOREVER, changed);
            }
        }
    }

    private void prepare(Session session) {
        try (Signal stop = Signal.any(member.stopped)) {
            if (member.options.prepare != null) {
                Runnable unsubscribe = stop.subscribe(Thread.currentThread()::interrupt);
                boolean isPrepared = runJob("preparing for", stop, stop, member.options.prepare, name);
                unsubscribe.run();
                if (!isPrepared) {
                    monitor.sleep(RESTART_PAUSE_MS, stop);
                    return;
                }
            }
            if (!owesReady || stop.isRaised()) return;
        }
        owesReady = false;
        member.send(session, "Pools/Ready", List.of(Bytes.of(name)));
    }

    private void work(Session session) {
        try (Signal stop = Signal.any(member.stopped)) {
            hold = new SessionHold(session, new Guard(Guard.Kind.SHARD, member.pool, name, epoch), stop);
            runJob("the work on", stop, hold.stop, member.work, hold);
        }
        boolean isStillNeeded = !hold.shouldStop();
        hold.lose("released");
        hold = null;
        if (isStillNeeded) monitor.await(() -> !isOwned() || epoch == drainedEpoch, RESTART_PAUSE_MS, changed);
    }

    /** Returns true if the program's function has not thrown. */
    private <H> boolean runJob(String description, Signal stop, Signal seenByProgram, Work<H, ?> job, H argument) {
        stopJob = stop;
        try {
            member.client.runWork(job, argument);
            return true;
        } catch (Exception | Error error) {
            // After the signal, an exception is just the way in which the function has noticed it.
            if (!seenByProgram.isRaised()) {
                member.client.log.warn(description + " shard " + name + " of " + member.pool + " has failed: " + error, error);
            }
            return false;
        } finally {
            stopJob = null;
            member.changed.fire();
        }
    }

    private void release(Session session, long drained) {
        member.send(session, "Pools/Release", List.of(Json.object("shard", Bytes.of(name), "epoch", drained)));
        releasedEpoch = drained;
    }
}
