package conformance;

import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.Closeable;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/** The clients, recipes and threads of one check of Curator, which are closed at its end. */
final class Scenario implements AutoCloseable {
    static final int WAIT_SECONDS = 30;

    /** Work of one of several concurrent clients. */
    interface Worker {
        void run(CuratorFramework client, int number) throws Exception;
    }

    private final Deque<Closeable> resources = new ConcurrentLinkedDeque<>();
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private int clients;

    /** Returns a connected client. Clients take turns among the members, so that a recipe spans the ensemble. */
    CuratorFramework client() throws InterruptedException {
        return client(builder -> builder);
    }

    CuratorFramework client(UnaryOperator<CuratorFrameworkFactory.Builder> options) throws InterruptedException {
        CuratorFrameworkFactory.Builder builder = CuratorFrameworkFactory.builder()
                .connectString(Servers.ADDRESSES.get(clients++ % Servers.ADDRESSES.size()))
                .sessionTimeoutMs(20_000)
                .retryPolicy(new RetryUntilElapsed(WAIT_SECONDS * 1000, 100));
        CuratorFramework client = closeLater(options.apply(builder).build());
        client.start();
        assertTrue(client.blockUntilConnected(WAIT_SECONDS, TimeUnit.SECONDS), "the client connects");
        return client;
    }

    <T extends Closeable> T closeLater(T resource) {
        resources.push(resource);
        return resource;
    }

    <T> Future<T> background(Callable<T> work) {
        return threads.submit(work);
    }

    /** Runs the worker with several clients at once, and waits for all. */
    void concurrently(int count, Worker worker) throws Exception {
        List<Future<?>> running = new ArrayList<>();
        for (int index = 0; index < count; index++) {
            CuratorFramework client = client();
            int number = index;
            running.add(background(() -> {
                worker.run(client, number);
                return null;
            }));
        }
        for (Future<?> work : running) {
            work.get();
        }
    }

    @Override
    public void close() {
        threads.shutdownNow();
        for (Closeable resource : resources) {
            try {
                resource.close();
            } catch (Exception alreadyClosed) {
                System.err.println("Cannot close " + resource + ": " + alreadyClosed);
            }
        }
    }

    /** Ends the client's session on the server, by taking it over and closing it. */
    static void endSession(CuratorFramework client) throws Exception {
        ZooKeeper victim = client.getZookeeperClient().getZooKeeper();
        long session = victim.getSessionId();
        byte[] secret = victim.getSessionPasswd();
        // The victim may take its session back before the close arrives.
        eventually("the session ends", () -> {
            Watcher ignore = event -> {};
            try (ZooKeeper thief = new ZooKeeper(Servers.CONNECT_STRING, 20_000, ignore, session, secret)) {
                eventually("an answer", () -> thief.getState().isConnected() || !thief.getState().isAlive());
            }
            return !victim.getState().isAlive();
        });
    }

    /** Returns the client after its member has caught up with all writes. Curator's own sync does not wait. */
    static CuratorFramework synced(CuratorFramework client) throws Exception {
        client.getZookeeperClient().getZooKeeper().sync("/");
        return client;
    }

    static void eventually(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(WAIT_SECONDS);
        while (!condition.call()) {
            if (System.nanoTime() > deadline) {
                fail("timeout while waiting until " + what);
            }
            Thread.sleep(20);
        }
    }

    /** Returns the next element, or null if none arrives in time. */
    static <T> T next(BlockingQueue<T> queue) throws InterruptedException {
        return queue.poll(WAIT_SECONDS, TimeUnit.SECONDS);
    }

    static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    static String text(byte[] bytes) {
        return new String(bytes, StandardCharsets.UTF_8);
    }
}
