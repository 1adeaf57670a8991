package conformance;

import static conformance.Scenario.WAIT_SECONDS;
import static conformance.Scenario.bytes;
import static conformance.Scenario.endSession;
import static conformance.Scenario.eventually;
import static conformance.Scenario.next;
import static conformance.Scenario.synced;
import static conformance.Scenario.text;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.atomic.AtomicValue;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.framework.recipes.nodes.PersistentTtlNode;
import org.apache.curator.framework.recipes.queue.DistributedQueue;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.framework.recipes.shared.VersionedValue;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryNTimes;
import org.apache.curator.x.discovery.ServiceCache;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.data.Stat;

/** Checks of Curator's caches, nodes, counters, queues and service discovery. */
final class DataRecipes {
    private DataRecipes() {}

    static void addTo(Map<String, Recipes.Check> checks) {
        checks.put("CuratorCache.events", DataRecipes::cacheEvents);
        checks.put("CuratorCache.restart", DataRecipes::cacheAfterRestart);
        checks.put("PersistentNode", DataRecipes::persistentNode);
        checks.put("PersistentTtlNode", DataRecipes::persistentTtlNode);
        checks.put("GroupMember", DataRecipes::groupMember);
        checks.put("DistributedAtomicLong", DataRecipes::atomicLong);
        checks.put("SharedCount", DataRecipes::sharedCount);
        checks.put("DistributedQueue", DataRecipes::queue);
        checks.put("SimpleDistributedQueue", DataRecipes::simpleQueue);
        checks.put("ServiceDiscovery", DataRecipes::discovery);
    }

    /** Starts a cache of /tree, and returns the events that follow its initial load. */
    private static BlockingQueue<String> cacheTree(Scenario scenario, CuratorFramework client) throws Exception {
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        CuratorCache cache = scenario.closeLater(CuratorCache.build(synced(client), "/tree"));
        cache.listenable().addListener(CuratorCacheListener.builder()
                .forCreates(node -> events.add("created " + describe(node)))
                .forChanges((before, node) -> events.add("changed " + describe(node)))
                .forDeletes(node -> events.add("deleted " + describe(node)))
                .forInitialized(() -> events.add("loaded"))
                .afterInitialized()
                .build());
        cache.start();
        assertEquals("loaded", next(events));
        return events;
    }

    private static String describe(ChildData node) {
        return node.getPath() + "=" + text(node.getData());
    }

    private static void cacheEvents(Scenario scenario) throws Exception {
        CuratorFramework writer = scenario.client();
        writer.create().creatingParentsIfNeeded().forPath("/tree/a/old", bytes("0"));
        BlockingQueue<String> events = cacheTree(scenario, scenario.client());
        writer.create().forPath("/treetop", bytes("outside"));
        writer.create().forPath("/tree/a/new", bytes("1"));
        assertEquals("created /tree/a/new=1", next(events));
        writer.setData().forPath("/tree/a/new", bytes("2"));
        assertEquals("changed /tree/a/new=2", next(events));
        writer.delete().forPath("/tree/a/old");
        assertEquals("deleted /tree/a/old=0", next(events));
    }

    private static void cacheAfterRestart(Scenario scenario) throws Exception {
        CuratorFramework reader = scenario.client(builder -> builder.sessionTimeoutMs(60_000).ensembleTracker(false));
        reader.create().creatingParentsIfNeeded().forPath("/tree/a", bytes("0"));
        BlockingQueue<String> events = cacheTree(scenario, reader);
        Servers.kill(0);
        CuratorFramework writer = scenario.client();
        writer.setData().forPath("/tree/a", bytes("missed"));
        Servers.startAll();
        assertEquals("changed /tree/a=missed", next(events));
        writer.create().forPath("/tree/b", bytes("later"));
        assertEquals("created /tree/b=later", next(events));
    }

    private static void persistentNode(Scenario scenario) throws Exception {
        CuratorFramework owner = scenario.client();
        CuratorFramework observer = scenario.client();
        PersistentNode node = scenario.closeLater(new PersistentNode(owner, CreateMode.EPHEMERAL, false, "/node", bytes("x")));
        node.start();
        assertTrue(node.waitForInitialCreate(WAIT_SECONDS, SECONDS));
        long session = owner.getZookeeperClient().getZooKeeper().getSessionId();
        assertEquals(session, synced(observer).checkExists().forPath("/node").getEphemeralOwner());
        observer.delete().forPath("/node");
        eventually("the znode is back", () -> observer.checkExists().forPath("/node") != null);
        endSession(owner);
        eventually("a new session owns the znode", () -> {
            Stat stat = observer.checkExists().forPath("/node");
            return stat != null && stat.getEphemeralOwner() != session;
        });
        node.close();
        eventually("the znode is gone", () -> observer.checkExists().forPath("/node") == null);
    }

    private static void persistentTtlNode(Scenario scenario) throws Exception {
        CuratorFramework observer = scenario.client();
        PersistentTtlNode node = scenario.closeLater(new PersistentTtlNode(scenario.client(), "/node", 3000, bytes("x")));
        node.start();
        assertTrue(node.waitForInitialCreate(WAIT_SECONDS, SECONDS));
        long created = synced(observer).checkExists().forPath("/node").getCzxid();
        Thread.sleep(7000);
        assertEquals(created, observer.checkExists().forPath("/node").getCzxid(), "the znode outlives its TTL while it is touched");
        assertNotNull(observer.checkExists().forPath("/node/touch"));
        node.close();
        eventually("the TTL and the container end", () -> observer.checkExists().forPath("/node") == null);
    }

    private static void groupMember(Scenario scenario) throws Exception {
        GroupMember first = scenario.closeLater(new GroupMember(scenario.client(), "/group", "first", bytes("1")));
        GroupMember second = scenario.closeLater(new GroupMember(scenario.client(), "/group", "second", bytes("2")));
        first.start();
        second.start();
        eventually("both are members", () -> first.getCurrentMembers().keySet().equals(Set.of("first", "second")));
        assertEquals("2", text(first.getCurrentMembers().get("second")));
        second.close();
        eventually("the second has left", () -> first.getCurrentMembers().keySet().equals(Set.of("first")));
    }

    private static void atomicLong(Scenario scenario) throws Exception {
        Set<Long> values = ConcurrentHashMap.newKeySet();
        scenario.concurrently(4, (client, number) -> {
            DistributedAtomicLong counter = new DistributedAtomicLong(client, "/counter", new RetryNTimes(10_000, 2));
            for (int round = 0; round < 25; round++) {
                AtomicValue<Long> result = counter.increment();
                assertTrue(result.succeeded());
                assertTrue(values.add(result.postValue()), "each value is given out once");
            }
        });
        assertEquals(100, values.stream().mapToLong(Long::longValue).max().orElseThrow());
    }

    private static void sharedCount(Scenario scenario) throws Exception {
        SharedCount first = scenario.closeLater(new SharedCount(scenario.client(), "/count", 1));
        SharedCount second = scenario.closeLater(new SharedCount(scenario.client(), "/count", 2));
        first.start();
        second.start();
        VersionedValue<Integer> stale = second.getVersionedValue();
        assertEquals(1, stale.getValue());
        assertTrue(first.trySetCount(first.getVersionedValue(), 5));
        eventually("the other client sees the count", () -> second.getCount() == 5);
        assertFalse(second.trySetCount(stale, 6));
    }

    /** Consumer and serializer of a queue of texts. */
    private record TextConsumer(BlockingQueue<String> received) implements QueueConsumer<String>, QueueSerializer<String> {
        @Override
        public void consumeMessage(String message) {
            received.add(message);
        }

        @Override
        public void stateChanged(CuratorFramework client, ConnectionState state) {
            received.add("connection " + state);
        }

        @Override
        public byte[] serialize(String message) {
            return bytes(message);
        }

        @Override
        public String deserialize(byte[] message) {
            return text(message);
        }
    }

    private static void queue(Scenario scenario) throws Exception {
        TextConsumer consumer = new TextConsumer(new LinkedBlockingQueue<>());
        DistributedQueue<String> producer = QueueBuilder.builder(scenario.client(), null, consumer, "/queue").buildQueue();
        scenario.closeLater(producer).start();
        scenario.closeLater(QueueBuilder.builder(scenario.client(), consumer, consumer, "/queue").lockPath("/locks").buildQueue())
                .start();
        List<String> messages = IntStream.range(0, 50).mapToObj(number -> "message " + number).toList();
        for (String message : messages) {
            producer.put(message);
        }
        for (String message : messages) {
            assertEquals(message, next(consumer.received()));
        }
    }

    private static void simpleQueue(Scenario scenario) throws Exception {
        Set<String> taken = ConcurrentHashMap.newKeySet();
        scenario.concurrently(4, (client, number) -> {
            SimpleDistributedQueue queue = new SimpleDistributedQueue(client, "/queue");
            for (int round = 0; round < 20; round++) {
                if (number < 2) {
                    assertTrue(taken.add(text(queue.take())), "each message is taken once");
                } else {
                    queue.offer(bytes(number + "/" + round));
                }
            }
        });
        assertEquals(40, taken.size());
    }

    private static ServiceDiscovery<Void> startDiscovery(Scenario scenario, CuratorFramework client) throws Exception {
        ServiceDiscovery<Void> discovery = ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath("/services").build();
        scenario.closeLater(discovery).start();
        return discovery;
    }

    private static void discovery(Scenario scenario) throws Exception {
        ServiceDiscovery<Void> consumer = startDiscovery(scenario, scenario.client());
        ServiceCache<Void> cache = scenario.closeLater(consumer.serviceCacheBuilder().name("shop").build());
        cache.start();
        CuratorFramework provider = scenario.client();
        ServiceInstance<Void> instance = ServiceInstance.<Void>builder().name("shop").address("shop.example").port(80).build();
        startDiscovery(scenario, provider).registerService(instance);
        eventually("the cache has the instance", () -> cache.getInstances().equals(List.of(instance)));
        assertEquals(List.of("shop"), List.copyOf(consumer.queryForNames()));
        provider.close();
        eventually("the instance ends with its session", () -> cache.getInstances().isEmpty());
    }
}
