package conformance;

import static conformance.Scenario.WAIT_SECONDS;
import static conformance.Scenario.endSession;
import static conformance.Scenario.eventually;
import static conformance.Scenario.synced;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.barriers.DistributedBarrier;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.leader.Participant;
import org.apache.curator.framework.recipes.locks.InterProcessMultiLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.locks.Revoker;

/** Checks of Curator's elections, locks and barriers. */
final class LockRecipes {
    private LockRecipes() {}

    static void addTo(Map<String, Recipes.Check> checks) {
        checks.put("LeaderLatch.order", LockRecipes::latchOrder);
        checks.put("LeaderLatch.endedSession", LockRecipes::latchAfterEndedSession);
        checks.put("LeaderSelector.turns", LockRecipes::selectorTurns);
        checks.put("InterProcessMutex.exclusion", LockRecipes::mutexExclusion);
        checks.put("InterProcessMutex.endedSession", LockRecipes::mutexAfterEndedSession);
        checks.put("InterProcessMutex.revocation", LockRecipes::mutexRevocation);
        checks.put("InterProcessMultiLock", LockRecipes::multiLock);
        checks.put("InterProcessReadWriteLock", LockRecipes::readWriteLock);
        checks.put("InterProcessSemaphoreV2", LockRecipes::semaphore);
        checks.put("DistributedBarrier", LockRecipes::barrier);
        checks.put("DistributedDoubleBarrier", LockRecipes::doubleBarrier);
    }

    private static LeaderLatch joinElection(Scenario scenario, CuratorFramework client, String id) throws Exception {
        LeaderLatch latch = scenario.closeLater(new LeaderLatch(client, "/election", id));
        latch.start();
        eventually(id + " takes part", () -> latch.getOurPath() != null);
        return latch;
    }

    private static void latchOrder(Scenario scenario) throws Exception {
        List<LeaderLatch> latches = new ArrayList<>();
        for (String id : List.of("a", "b", "c")) {
            latches.add(joinElection(scenario, scenario.client(), id));
        }
        assertEquals(List.of("a", "b", "c"), latches.get(2).getParticipants().stream().map(Participant::getId).toList());
        while (!latches.isEmpty()) {
            LeaderLatch first = latches.remove(0);
            assertTrue(first.await(WAIT_SECONDS, SECONDS), first.getId() + " leads");
            assertTrue(latches.stream().noneMatch(LeaderLatch::hasLeadership), "nobody else leads");
            first.close();
        }
    }

    private static void latchAfterEndedSession(Scenario scenario) throws Exception {
        CuratorFramework client = scenario.client();
        LeaderLatch first = joinElection(scenario, client, "first");
        LeaderLatch second = joinElection(scenario, scenario.client(), "second");
        assertTrue(first.await(WAIT_SECONDS, SECONDS));
        endSession(client);
        assertTrue(second.await(WAIT_SECONDS, SECONDS), "the second leads");
        eventually("the first takes part again", () -> second.getParticipants().size() == 2);
        assertFalse(first.hasLeadership());
        second.close();
        assertTrue(first.await(WAIT_SECONDS, SECONDS), "the first leads with its new session");
    }

    private static void selectorTurns(Scenario scenario) throws Exception {
        AtomicInteger leaders = new AtomicInteger();
        AtomicInteger mostLeaders = new AtomicInteger();
        Map<Integer, Integer> turns = new ConcurrentHashMap<>();
        scenario.concurrently(3, (client, number) -> {
            LeaderSelector selector = new LeaderSelector(client, "/selector", new LeaderSelectorListenerAdapter() {
                @Override
                public void takeLeadership(CuratorFramework leader) throws InterruptedException {
                    mostLeaders.accumulateAndGet(leaders.incrementAndGet(), Math::max);
                    Thread.sleep(20);
                    leaders.decrementAndGet();
                    turns.merge(number, 1, Integer::sum);
                }
            });
            scenario.closeLater(selector).autoRequeue();
            selector.start();
            eventually("five turns", () -> turns.getOrDefault(number, 0) >= 5);
        });
        assertEquals(1, mostLeaders.get());
    }

    private static void mutexExclusion(Scenario scenario) throws Exception {
        CuratorFramework observer = scenario.client();
        observer.create().forPath("/counter", Scenario.bytes("0"));
        scenario.concurrently(5, (client, number) -> {
            InterProcessMutex mutex = new InterProcessMutex(client, "/locks/counter");
            for (int round = 0; round < 20; round++) {
                mutex.acquire();
                // No sync: a client that has seen the release must also see the earlier write.
                int value = Integer.parseInt(Scenario.text(client.getData().forPath("/counter")));
                client.setData().forPath("/counter", Scenario.bytes(String.valueOf(value + 1)));
                mutex.release();
            }
        });
        assertEquals("100", Scenario.text(synced(observer).getData().forPath("/counter")));
        eventually("the lock's containers are removed", () -> observer.checkExists().forPath("/locks") == null);
    }

    private static void mutexAfterEndedSession(Scenario scenario) throws Exception {
        CuratorFramework holder = scenario.client();
        new InterProcessMutex(holder, "/lock").acquire();
        InterProcessMutex waiter = new InterProcessMutex(scenario.client(), "/lock");
        assertFalse(waiter.acquire(300, MILLISECONDS));
        Future<Boolean> acquired = scenario.background(() -> waiter.acquire(WAIT_SECONDS, SECONDS));
        endSession(holder);
        assertTrue(acquired.get());
    }

    private static void mutexRevocation(Scenario scenario) throws Exception {
        InterProcessMutex mutex = new InterProcessMutex(scenario.client(), "/lock");
        AtomicInteger requests = new AtomicInteger();
        mutex.makeRevocable(lock -> requests.incrementAndGet());
        mutex.acquire();
        Revoker.attemptRevoke(scenario.client(), mutex.getParticipantNodes().iterator().next());
        eventually("the holder is asked to release", () -> requests.get() > 0);
    }

    private static void multiLock(Scenario scenario) throws Exception {
        InterProcessMutex second = new InterProcessMutex(scenario.client(), "/second");
        InterProcessMultiLock both = new InterProcessMultiLock(scenario.client(), List.of("/first", "/second"));
        InterProcessMutex first = new InterProcessMutex(scenario.client(), "/first");
        second.acquire();
        assertFalse(both.acquire(300, MILLISECONDS));
        assertTrue(first.acquire(WAIT_SECONDS, SECONDS), "the failed attempt has released the first lock");
        first.release();
        second.release();
        assertTrue(both.acquire(WAIT_SECONDS, SECONDS));
        assertFalse(first.acquire(300, MILLISECONDS));
    }

    private static void readWriteLock(Scenario scenario) throws Exception {
        InterProcessMutex reader = new InterProcessReadWriteLock(scenario.client(), "/lock").readLock();
        InterProcessMutex otherReader = new InterProcessReadWriteLock(scenario.client(), "/lock").readLock();
        InterProcessMutex writer = new InterProcessReadWriteLock(scenario.client(), "/lock").writeLock();
        assertTrue(reader.acquire(WAIT_SECONDS, SECONDS));
        assertTrue(otherReader.acquire(WAIT_SECONDS, SECONDS));
        reader.release();
        assertFalse(writer.acquire(300, MILLISECONDS), "a reader excludes the writer");
        otherReader.release();
        assertTrue(writer.acquire(WAIT_SECONDS, SECONDS));
        assertFalse(reader.acquire(300, MILLISECONDS), "the writer excludes readers");
        writer.release();
        assertTrue(reader.acquire(WAIT_SECONDS, SECONDS));
    }

    private static void semaphore(Scenario scenario) throws Exception {
        InterProcessSemaphoreV2 first = new InterProcessSemaphoreV2(scenario.client(), "/semaphore", 3);
        InterProcessSemaphoreV2 second = new InterProcessSemaphoreV2(scenario.client(), "/semaphore", 3);
        Collection<Lease> leases = first.acquire(2);
        assertNotNull(second.acquire(WAIT_SECONDS, SECONDS));
        assertNull(second.acquire(500, MILLISECONDS), "a fourth lease");
        Future<Collection<Lease>> waiting = scenario.background(() -> second.acquire(2, WAIT_SECONDS, SECONDS));
        first.returnAll(leases);
        assertEquals(2, waiting.get().size());
    }

    private static void barrier(Scenario scenario) throws Exception {
        DistributedBarrier owner = new DistributedBarrier(scenario.client(), "/barrier");
        owner.setBarrier();
        DistributedBarrier waiter = new DistributedBarrier(synced(scenario.client()), "/barrier");
        assertFalse(waiter.waitOnBarrier(300, MILLISECONDS));
        Future<Boolean> passed = scenario.background(() -> waiter.waitOnBarrier(WAIT_SECONDS, SECONDS));
        owner.removeBarrier();
        assertTrue(passed.get());
    }

    private static void doubleBarrier(Scenario scenario) throws Exception {
        Set<Integer> arrived = ConcurrentHashMap.newKeySet();
        Set<Integer> done = ConcurrentHashMap.newKeySet();
        scenario.concurrently(4, (client, number) -> {
            DistributedDoubleBarrier barrier = new DistributedDoubleBarrier(client, "/barrier", 4);
            arrived.add(number);
            assertTrue(barrier.enter(WAIT_SECONDS, SECONDS));
            assertEquals(4, arrived.size());
            // The recipe loses a member that has not yet seen the barrier open when the first one leaves.
            done.add(number);
            eventually("all have entered", () -> done.size() == 4);
            Thread.sleep(100L * number);
            arrived.remove(number);
            assertTrue(barrier.leave(WAIT_SECONDS, SECONDS));
            assertEquals(Set.of(), arrived);
        });
    }
}
