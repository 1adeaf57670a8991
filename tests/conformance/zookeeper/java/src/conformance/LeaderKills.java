package conformance;

import static conformance.Scenario.eventually;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.junit.jupiter.api.function.Executable;

/**
 * Checks that LeaderLatch and InterProcessMutex keep their sessions and their holders while the ensemble's leader is
 * killed again and again, and through a rolling restart. The argument is the number of kills.
 *
 * <p>Every client takes part in one election, waits for a mutex that the first client holds all the time, and takes
 * turns with the others at a second mutex.
 */
public final class LeaderKills {
    private static final int CLIENTS = 5;
    private static final int SESSION_TIMEOUT_MS = 10_000;

    private final Scenario scenario = new Scenario();
    private final List<CuratorFramework> clients = new ArrayList<>();
    private final List<Long> sessions = new ArrayList<>();
    private final List<LeaderLatch> latches = new ArrayList<>();
    private final List<Future<?>> waiters = new ArrayList<>();
    private final List<Future<?>> workers = new ArrayList<>();
    private final List<AtomicLong> turns = new ArrayList<>();
    private final List<String> lostSessions = new CopyOnWriteArrayList<>();
    private final List<String> wrongLeaders = new CopyOnWriteArrayList<>();
    private final AtomicInteger suspensions = new AtomicInteger();
    private final AtomicInteger holders = new AtomicInteger();
    private final AtomicInteger overlaps = new AtomicInteger();
    private final AtomicLong lastTurn = new AtomicLong();
    private final AtomicLong longestPause = new AtomicLong();
    private InterProcessMutex heldMutex;
    private volatile boolean stopping;

    public static void main(String[] arguments) throws Exception {
        int kills = Integer.parseInt(arguments[0]);
        LeaderKills run = new LeaderKills();
        run.startClients();
        check("leader kills, all clients go on", () -> {
            for (int kill = 0; kill < kills; kill++) {
                Servers.kill(Servers.leader());
                run.awaitProgress();
                Servers.startAll();
            }
        });
        run.verify("leader kills");
        check("rolling restart, all clients go on", () -> {
            for (int member = 0; member < Servers.ADDRESSES.size(); member++) {
                Servers.stop(member);
                Servers.startAll();
                run.awaitProgress();
            }
            assertTrue(run.suspensions.get() >= CLIENTS, "every client had to reconnect");
        });
        run.verify("rolling restart");
        check("the latch and the mutex pass on afterwards", run::handOver);
        Runner.finish();
    }

    private static void check(String name, Executable check) {
        try {
            check.execute();
            Runner.report(name, null);
        } catch (Throwable failure) {
            Runner.report(name, failure);
        }
    }

    private void startClients() throws Exception {
        for (int number = 0; number < CLIENTS; number++) {
            CuratorFramework client = scenario.client(builder -> builder.connectString(Servers.CONNECT_STRING)
                    .sessionTimeoutMs(SESSION_TIMEOUT_MS)
                    .connectionTimeoutMs(SESSION_TIMEOUT_MS));
            clients.add(client);
            sessions.add(session(client));
            watchState(client, "client " + number);
            joinElection(client, number);
            InterProcessMutex mutex = new InterProcessMutex(client, "/held");
            if (number == 0) {
                heldMutex = mutex;
                mutex.acquire();
            } else {
                waiters.add(scenario.background(() -> {
                    mutex.acquire();
                    mutex.release();
                    return null;
                }));
            }
            AtomicLong count = new AtomicLong();
            turns.add(count);
            workers.add(scenario.background(() -> takeTurns(client, count)));
        }
        awaitProgress();
        longestPause.set(0);
    }

    private static long session(CuratorFramework client) throws Exception {
        return client.getZookeeperClient().getZooKeeper().getSessionId();
    }

    private void watchState(CuratorFramework client, String name) {
        client.getConnectionStateListenable().addListener((source, state) -> {
            if (state == ConnectionState.LOST) {
                lostSessions.add(name);
            } else if (state == ConnectionState.SUSPENDED) {
                suspensions.incrementAndGet();
            }
        });
    }

    private void joinElection(CuratorFramework client, int number) throws Exception {
        LeaderLatch latch = new LeaderLatch(client, "/election", "client " + number);
        latch.addListener(new LeaderLatchListener() {
            @Override
            public void isLeader() {
                if (number != 0) {
                    wrongLeaders.add(latch.getId());
                }
            }

            @Override
            public void notLeader() {
                // Curator suspends the leader during each reconnect. Its znode stays, so nobody else may lead.
            }
        });
        latch.start();
        eventually("the latch has its znode", () -> latch.getOurPath() != null);
        latches.add(latch);
    }

    private Void takeTurns(CuratorFramework client, AtomicLong count) throws Exception {
        InterProcessMutex mutex = new InterProcessMutex(client, "/contended");
        while (!stopping) {
            mutex.acquire();
            if (holders.incrementAndGet() != 1) {
                overlaps.incrementAndGet();
            }
            long now = System.nanoTime();
            longestPause.accumulateAndGet(now - lastTurn.getAndSet(now), Math::max);
            Thread.sleep(5);
            holders.decrementAndGet();
            mutex.release();
            count.incrementAndGet();
        }
        return null;
    }

    /** Waits until every client has had the contended mutex twice more, and the first client leads. */
    private void awaitProgress() throws Exception {
        for (int number = 0; number < CLIENTS; number++) {
            AtomicLong count = turns.get(number);
            Future<?> worker = workers.get(number);
            long wanted = count.get() + 2;
            eventually("client " + number + " gets the mutex", () -> count.get() >= wanted || worker.isDone());
            if (worker.isDone()) {
                worker.get();
            }
        }
        eventually("client 0 leads", latches.get(0)::hasLeadership);
    }

    private void verify(String phase) {
        check(phase + ", no session is lost", () -> {
            assertEquals(List.of(), lostSessions);
            for (int number = 0; number < CLIENTS; number++) {
                assertEquals(sessions.get(number), session(clients.get(number)));
            }
        });
        check(phase + ", LeaderLatch keeps its leader", () -> assertEquals(List.of(), wrongLeaders));
        check(phase + ", InterProcessMutex never has two holders", () -> {
            assertEquals(0, overlaps.get(), "overlaps at the contended mutex");
            assertTrue(waiters.stream().noneMatch(Future::isDone), "all others still wait for the held mutex");
        });
        long allTurns = turns.stream().mapToLong(AtomicLong::get).sum();
        long pauseMs = TimeUnit.NANOSECONDS.toMillis(longestPause.getAndSet(0));
        Runner.note(String.format("%s: %d reconnects, longest pause of the mutex %d ms, %d turns so far",
                phase, suspensions.getAndSet(0), pauseMs, allTurns));
    }

    /** Shows that the watches of those who wait have survived, too. */
    private void handOver() throws Exception {
        stopping = true;
        heldMutex.release();
        for (Future<?> waiter : waiters) {
            waiter.get(Scenario.WAIT_SECONDS, TimeUnit.SECONDS);
        }
        for (LeaderLatch latch : latches) {
            assertTrue(latch.await(Scenario.WAIT_SECONDS, TimeUnit.SECONDS), latch.getId() + " leads");
            latch.close();
        }
    }
}
