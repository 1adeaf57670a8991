package org.apache.zookeeper.test;

import conformance.ExternalServerFactory;
import conformance.Servers;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.apache.zookeeper.TestableZooKeeper;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZKTestCase;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Replaces the base class of ZooKeeper's client tests. Each test gets the first external server with an empty tree. The
 * tests are already compiled, so the names and types of all members that are not private are given.
 */
public abstract class ClientBase extends ZKTestCase {
    public static int CONNECTION_TIMEOUT = 30_000;
    protected static final Logger LOG = LoggerFactory.getLogger(ClientBase.class);

    protected String hostPort = Servers.ADDRESSES.get(0);
    protected ServerCnxnFactory serverFactory;
    private final List<TestableZooKeeper> clients = new CopyOnWriteArrayList<>();

    /** Watcher that lets a test wait for a change of the connection's state. */
    public static class CountdownWatcher implements Watcher {
        volatile CountDownLatch clientConnected;
        volatile boolean connected;

        public CountdownWatcher() {
            // Subclasses create their own latches there.
            reset();
        }

        public synchronized void reset() {
            connected = false;
            clientConnected = new CountDownLatch(1);
        }

        @Override
        public synchronized void process(WatchedEvent event) {
            connected = event.getState() == Event.KeeperState.SyncConnected;
            if (connected) {
                clientConnected.countDown();
            }
            notifyAll();
        }

        public boolean isConnected() {
            return connected;
        }

        public void waitForConnected(long timeoutMs) throws InterruptedException, TimeoutException {
            await(true, timeoutMs);
        }

        public void waitForDisconnected(long timeoutMs) throws InterruptedException, TimeoutException {
            await(false, timeoutMs);
        }

        private synchronized void await(boolean wanted, long timeoutMs) throws InterruptedException, TimeoutException {
            long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(timeoutMs);
            while (connected != wanted) {
                if (System.nanoTime() > deadline) {
                    throw new TimeoutException(wanted ? "the client did not connect" : "the client stayed connected");
                }
                TimeUnit.NANOSECONDS.timedWait(this, deadline - System.nanoTime());
            }
        }
    }

    /** Address of a server. */
    public static class HostPort {
        final String host;
        final int port;

        HostPort(String address) {
            host = address.split(":")[0];
            port = Integer.parseInt(address.split(":")[1]);
        }
    }

    @BeforeEach
    public void setUp() throws Exception {
        setUpWithServerId(1);
    }

    protected void setUpWithServerId(int ignoredId) throws Exception {
        Servers.reset();
        serverFactory = new ExternalServerFactory(clients, createTmpDir());
    }

    @AfterEach
    public void tearDown() throws Exception {
        for (ZooKeeper client : clients) {
            client.close();
        }
        clients.clear();
    }

    protected void startServer() throws Exception {
        Servers.startAll();
    }

    protected void stopServer() throws Exception {
        Servers.kill(0);
    }

    protected TestableZooKeeper createClient() throws IOException, InterruptedException {
        return createClient(hostPort);
    }

    protected TestableZooKeeper createClient(String address) throws IOException, InterruptedException {
        return createClient(new CountdownWatcher(), address);
    }

    protected TestableZooKeeper createClient(String address, int timeoutMs) throws IOException, InterruptedException {
        return createClient(new CountdownWatcher(), address, timeoutMs);
    }

    protected TestableZooKeeper createClient(CountdownWatcher watcher) throws IOException, InterruptedException {
        return createClient(watcher, hostPort);
    }

    protected TestableZooKeeper createClient(CountdownWatcher watcher, String address)
            throws IOException, InterruptedException {
        return createClient(watcher, address, CONNECTION_TIMEOUT);
    }

    protected TestableZooKeeper createClient(CountdownWatcher watcher, String address, int timeoutMs)
            throws IOException, InterruptedException {
        watcher.reset();
        TestableZooKeeper client = new TestableZooKeeper(address, timeoutMs, watcher);
        clients.add(client);
        awaitSession(watcher, address);
        return client;
    }

    public static ZooKeeper createZKClient(String address) throws IOException, InterruptedException {
        CountdownWatcher watcher = new CountdownWatcher();
        ZooKeeper client = new ZooKeeper(address, CONNECTION_TIMEOUT, watcher);
        awaitSession(watcher, address);
        return client;
    }

    private static void awaitSession(CountdownWatcher watcher, String address) throws InterruptedException {
        if (!watcher.clientConnected.await(CONNECTION_TIMEOUT, TimeUnit.MILLISECONDS)) {
            throw new AssertionError("no session with " + address);
        }
    }

    public static boolean waitForServerUp(String address, long timeoutMs) {
        return Servers.awaitServing(address, true, timeoutMs);
    }

    public static boolean waitForServerDown(String address, long timeoutMs) {
        return Servers.awaitServing(address, false, timeoutMs);
    }

    public static List<HostPort> parseHostPortList(String addresses) {
        return Stream.of(addresses.split(",")).map(HostPort::new).toList();
    }

    public static File createTmpDir() throws IOException {
        return Files.createTempDirectory("test").toFile();
    }

    /** Does nothing: tests call it to tune the log of a server in their own process. */
    public static void setupTestEnv() {}

    protected static String getHexSessionId(long session) {
        return String.format("0x%x", session);
    }

    static void verifyThreadTerminated(Thread thread, long timeoutMs) throws InterruptedException {
        thread.join(timeoutMs);
        if (thread.isAlive()) {
            throw new AssertionError(thread.getName() + " still runs");
        }
    }
}
