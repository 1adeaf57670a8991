package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BooleanSupplier;
import oarlock.Bytes;
import oarlock.ClosedException;
import oarlock.Hold;
import oarlock.OarlockException;
import oarlock.PoolMember;
import oarlock.Work;
import oarlock.internal.transport.CallSettings;

/** The membership in a pool: joining, following the instance's shards, and leaving. */
public final class Membership implements PoolMember {
    final ClientState client;
    final String pool;
    final Work<Hold, ?> work;
    final CallOptions options;
    /** Fires when a shard or its work has changed. */
    final Event changed = new Event();
    /** Raised when the remaining work must stop, and none may begin. */
    final Signal stopped = new Signal();
    /** The session under which the instance has last joined, or null. */
    Session session;

    private final Monitor monitor;
    private final Json names;
    private final String title;
    private final Map<String, ShardRunner> runners = new HashMap<>();
    private final Signal unfollowed = new Signal();
    private final Outcome<Void> joined = new Outcome<>();
    private final Outcome<Void> left = new Outcome<>();
    private Outcome<Void> following;
    private boolean isMember;
    private boolean isLeaving;
    private long drainDeadline = FOREVER;

    public Membership(ClientState client, String pool, String instance, Work<Hold, ?> work, CallOptions options) {
        this.client = client;
        this.pool = pool;
        this.work = work;
        this.options = options;
        monitor = client.monitor;
        names = Json.object("pool", Bytes.of(pool), "instance", Bytes.of(instance));
        title = "the member " + instance + " of " + pool;
    }

    /** Waits until the instance has joined, or waits only for its name, which an earlier process still has. */
    public PoolMember open() {
        client.stopping.throwIfRaised();
        left.subscribe(client.reserve(title));
        // The other half of the time is for the work on shards that have not moved by then.
        left.subscribe(client.stopping.subscribe(() -> beginToLeave((client.shutdownDeadline - now()) / 2)));
        stopped.follow(client.closed);
        following = monitor.spawnNonDaemon(title, this::joinAndFollow);

        try {
            if (!monitor.await(joined, FOREVER, client.stopping)) throw client.stopping.reason();
            joined.get();
            return this;
        } catch (OarlockException error) {
            beginToLeave(0);
            // The program may correct the cause and join again at once, which needs the name.
            monitor.awaitUnlessInterrupted(left::isKnown, Pauses.AFTER_ERROR, left);
            throw error;
        }
    }

    @Override
    public void leave(Duration drainTime) {
        long drainMs = Arguments.millis("drainTime", drainTime, 0);
        monitor.run(() -> {
            beginToLeave(drainMs);
            monitor.awaitUnlessInterrupted(left::isKnown, drainMs + 2 * client.settings.timeoutMs(), left);
        });
    }

    /** Repeats a request of the instance until the cluster has decided it, or the session has ended. */
    void send(Session under, String method, List<?> shards) {
        under.insist("send " + method + " for " + title, () -> {
            try {
                under.writeUntilDecided(method, identity(under).with("shards", shards));
            } catch (OarlockException error) {
                // The state has changed, and the stream reports how.
                if (!error.code().equals("POOL")) throw error;
            }
        });
    }

    private Json identity(Session under) {
        return names.with("session", under.id);
    }

    private void joinAndFollow() {
        while (!isLeaving) {
            long pauseMs = Pauses.beforeRetry();
            try {
                Session joining = client.session(FOREVER, stopped);
                joining.writeUntilDecided("Pools/Join", identity(joining).with("address", options.address, "zone", options.zone));
                session = joining;
                joined.succeed(null);
                follow();
            } catch (OarlockException error) {
                if (isLeaving) return;
                if (error.reason().equals("INSTANCE_IN_USE")) joined.succeed(null);
                if (!Errors.passesByItself(error)) {
                    if (!joined.isKnown() && !client.transport.login.awaitsNewFile(error)) {
                        joined.fail(error);
                        return;
                    }
                    client.log.warn(title + " cannot join, and will try again: " + error.getMessage());
                    pauseMs = Pauses.AFTER_ERROR / 2;
                }
            }
            monitor.sleep(pauseMs, stopped);
        }
    }

    /** Applies the stream, until the instance is no longer a member under this session. */
    private void follow() {
        Runnable unsubscribe = session.changed.subscribe(() -> runners.values().forEach(ShardRunner::wake));
        isMember = true;
        try (Signal end = Signal.any(session.ended, unfollowed)) {
            session.follow("Pools/FollowMember", identity(session), end, message -> {
                apply(message);
                return message.flag("is_member");
            });
        } finally {
            unsubscribe.run();
            isMember = false;
            apply(Json.object("whole", true));
        }
    }

    private void apply(Json message) {
        // Runners act only when this thread waits again. So no work begins on a shard that the same message takes away.
        Set<ShardRunner> unreported = new HashSet<>(message.flag("whole") ? runners.values() : List.of());
        for (Json report : message.list("shards")) {
            ShardRunner runner = runners.computeIfAbsent(report.bytes("shard").toString(), this::startRunner);
            unreported.remove(runner);
            runner.note(report);
        }
        for (ShardRunner runner : unreported) runner.note(Json.EMPTY);
        changed.fire();
    }

    private ShardRunner startRunner(String shard) {
        ShardRunner runner = new ShardRunner(this, shard);
        monitor.spawn(runner::run).subscribe(() -> runners.remove(shard));
        return runner;
    }

    private void beginToLeave(long drainMs) {
        drainDeadline = Math.min(drainDeadline, now() + drainMs);
        if (isLeaving) return;
        isLeaving = true;
        client.work.begin();
        client.spawnCleanup(this::departAndLeave).subscribe(() -> left.succeed(null));
    }

    private void departAndLeave() {
        try {
            drain();
        } catch (OarlockException error) {
            // The shards move all the same when the instance leaves, only without a preparation.
        } finally {
            stopped.raise(new ClosedException(title + " leaves"));
            client.work.end();
        }
        // The stream stays open until here, so that work which is finishing still learns of a loss.
        monitor.await(
            () -> runners.values().stream().noneMatch(ShardRunner::isWorking), FOREVER, changed, client.transport.closed);
        unfollowed.raise(stopped.reason());

        // A Join without an outcome could otherwise arrive after Leave.
        monitor.await(following, FOREVER);
        if (session != null) send(session, "Pools/Leave", null);
    }

    /** Lets the cluster move the shards. The stream reports each move, so the request need not wait. */
    private void drain() {
        // Without a valid session, the work has stopped already.
        while (isMember && session.isValid() && !stopped.isRaised() && now() < drainDeadline) {
            long timeoutMs = Math.max(Math.min(drainDeadline - now(), client.settings.timeoutMs()), 1);
            CallSettings call = session.call().until(stopped).timeoutMs(timeoutMs);
            if (session.write("Departures/Depart", identity(session), call).flag("finished")) return;

            BooleanSupplier ownsNothing = () -> runners.values().stream().noneMatch(ShardRunner::isOwned);
            if (monitor.await(ownsNothing, Math.min(drainDeadline - now(), Pauses.AFTER_ERROR), changed, stopped)) return;
        }
    }
}
