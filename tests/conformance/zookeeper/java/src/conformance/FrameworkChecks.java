package conformance;

import static conformance.Scenario.bytes;
import static conformance.Scenario.eventually;
import static conformance.Scenario.next;
import static conformance.Scenario.synced;
import static conformance.Scenario.text;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.api.transaction.CuratorTransactionResult;
import org.apache.curator.framework.api.transaction.TransactionOp;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.OpResult;
import org.apache.zookeeper.TestableZooKeeper;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.server.auth.DigestAuthenticationProvider;

/** Checks of what Curator offers below its recipes. */
final class FrameworkChecks {
    private FrameworkChecks() {}

    static void addTo(Map<String, Recipes.Check> checks) {
        checks.put("transaction.commit", FrameworkChecks::commit);
        checks.put("transaction.rollback", FrameworkChecks::rollback);
        checks.put("acl.digest", FrameworkChecks::digestAcl);
        checks.put("namespace", FrameworkChecks::namespace);
        checks.put("watchers.remove", FrameworkChecks::removeWatcher);
        checks.put("session.expiry", FrameworkChecks::expiry);
        checks.put("EnsembleTracker", FrameworkChecks::ensembleTracker);
    }

    private static void commit(Scenario scenario) throws Exception {
        CuratorFramework client = scenario.client();
        client.create().forPath("/old");
        TransactionOp operation = client.transactionOp();
        List<CuratorTransactionResult> results = client.transaction().forOperations(
                operation.check().withVersion(0).forPath("/old"),
                operation.create().forPath("/new"),
                operation.create().withMode(CreateMode.PERSISTENT_SEQUENTIAL).forPath("/new/item-"),
                operation.setData().withVersion(0).forPath("/new", bytes("data")),
                operation.delete().forPath("/old"));
        assertEquals("/new/item-0000000000", results.get(2).getResultPath());
        assertEquals(1, results.get(3).getResultStat().getVersion());
        assertEquals(results.get(3).getResultStat().getCzxid(), results.get(3).getResultStat().getMzxid());
        assertEquals("data", text(client.getData().forPath("/new")));
        assertNull(client.checkExists().forPath("/old"));
    }

    private static void rollback(Scenario scenario) throws Exception {
        CuratorFramework client = scenario.client();
        client.create().forPath("/old");
        TransactionOp operation = client.transactionOp();
        KeeperException failure = assertThrows(KeeperException.BadVersionException.class, () -> client.transaction().forOperations(
                operation.create().forPath("/new"),
                operation.check().withVersion(7).forPath("/old"),
                operation.delete().forPath("/old")));
        List<Integer> codes = failure.getResults().stream().map(result -> ((OpResult.ErrorResult) result).getErr()).toList();
        assertEquals(List.of(0, -103, -2), codes);
        assertNull(client.checkExists().forPath("/new"));
        assertNotNull(client.checkExists().forPath("/old"));
    }

    private static void digestAcl(Scenario scenario) throws Exception {
        CuratorFramework owner = scenario.client(builder -> builder.authorization("digest", bytes("ann:secret")));
        CuratorFramework stranger = scenario.client(builder -> builder.authorization("digest", bytes("ann:wrong")));
        owner.create().withACL(ZooDefs.Ids.CREATOR_ALL_ACL).forPath("/private", bytes("data"));
        Id identity = new Id("digest", DigestAuthenticationProvider.generateDigest("ann:secret"));
        assertEquals(List.of(new ACL(ZooDefs.Perms.ALL, identity)), owner.getACL().forPath("/private"));
        assertThrows(KeeperException.NoAuthException.class, () -> synced(stranger).getData().forPath("/private"));
        assertThrows(KeeperException.NoAuthException.class, () -> stranger.create().forPath("/private/child"));
        owner.getZookeeperClient().getZooKeeper().getTestable().closeSocket();
        assertEquals("data", text(owner.getData().forPath("/private")), "the client logs in again after a reconnect");
    }

    private static void namespace(Scenario scenario) throws Exception {
        CuratorFramework inside = scenario.client(builder -> builder.namespace("application"));
        CuratorFramework outside = scenario.client();
        String path = inside.create().creatingParentContainersIfNeeded().withProtection()
                .withMode(CreateMode.EPHEMERAL_SEQUENTIAL).forPath("/a/b/item-", bytes("data"));
        assertTrue(path.endsWith("-item-0000000000"), path);
        assertEquals("data", text(synced(outside).getData().forPath("/application" + path)));
        inside.close();
        eventually("the chain of containers is removed", () -> outside.checkExists().forPath("/application") == null);
    }

    private static void removeWatcher(Scenario scenario) throws Exception {
        CuratorFramework client = scenario.client();
        BlockingQueue<WatchedEvent> events = new LinkedBlockingQueue<>();
        Watcher watcher = events::add;
        client.checkExists().usingWatcher(watcher).forPath("/removed");
        client.checkExists().usingWatcher(watcher).forPath("/kept");
        client.watchers().removeAll().ofType(Watcher.WatcherType.Data).forPath("/removed");
        assertEquals(Watcher.Event.EventType.DataWatchRemoved, next(events).getType());
        client.create().forPath("/removed");
        client.create().forPath("/kept");
        assertEquals("/kept", next(events).getPath());
        assertThrows(KeeperException.NoWatcherException.class, () -> client.watchers().removeAll().forPath("/removed"));
    }

    private static void expiry(Scenario scenario) throws Exception {
        CuratorFramework observer = scenario.client();
        TestableZooKeeper owner = new TestableZooKeeper(Servers.CONNECT_STRING, 6000, event -> {});
        long start = System.nanoTime();
        owner.create("/ephemeral", null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
        // The client falls silent without closing its session.
        owner.disconnect();
        synced(observer);
        eventually("the ephemeral is removed", () -> observer.checkExists().forPath("/ephemeral") == null);
        long elapsedMs = (System.nanoTime() - start) / 1_000_000;
        assertTrue(elapsedMs >= 6000, "the session ended after only " + elapsedMs + " ms");
        BlockingQueue<WatchedEvent> events = new LinkedBlockingQueue<>();
        byte[] secret = owner.getSessionPasswd();
        try (ZooKeeper late = new ZooKeeper(Servers.CONNECT_STRING, 6000, events::add, owner.getSessionId(), secret)) {
            assertEquals(Watcher.Event.KeeperState.Expired, next(events).getState());
            assertEquals(ZooKeeper.States.CLOSED, late.getState());
        }
    }

    private static void ensembleTracker(Scenario scenario) throws Exception {
        CuratorFramework client = scenario.client(builder -> builder.connectString(Servers.CONNECT_STRING).ensembleTracker(true));
        assertNotNull(client.getConfig().forEnsemble(), "Curator fails on null");
        for (int member = 0; member < Servers.ADDRESSES.size(); member++) {
            Servers.kill(member);
            client.create().orSetData().forPath("/written", bytes("without " + member));
            Servers.startAll();
        }
        Set<String> addresses = Set.of(client.getZookeeperClient().getCurrentConnectionString().split(","));
        assertEquals(Set.copyOf(Servers.ADDRESSES), addresses);
    }
}
