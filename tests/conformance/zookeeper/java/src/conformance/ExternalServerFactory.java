package conformance;

import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.List;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.TestableZooKeeper;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.proto.CheckWatchesRequest;
import org.apache.zookeeper.proto.RequestHeader;
import org.apache.zookeeper.server.DataTree;
import org.apache.zookeeper.server.MockServerCnxn;
import org.apache.zookeeper.server.NIOServerCnxnFactory;
import org.apache.zookeeper.server.ServerCnxn;
import org.apache.zookeeper.server.ZKDatabase;
import org.apache.zookeeper.server.ZooKeeperServer;

/**
 * Stands in for the server that ZooKeeper's tests would run in their own process. It opens no port. It starts and kills
 * the first external server instead, and answers the tests' questions about watches through the protocol.
 */
public final class ExternalServerFactory extends NIOServerCnxnFactory {
    private final List<TestableZooKeeper> clients;

    /** Constructor for tests that call createFactory themselves. */
    public ExternalServerFactory() {
        clients = List.of();
    }

    /** Constructor for ClientBase, which adds to the list each client that it creates. */
    public ExternalServerFactory(List<TestableZooKeeper> clients, File directory) throws IOException {
        this.clients = clients;
        // This server is never started. Tests only pass through it on their way to the tree.
        zkServer = new ZooKeeperServer(directory, directory, 3000);
        zkServer.setZKDatabase(new ZKDatabase(zkServer.getTxnLogFactory()) {
            @Override
            public DataTree getDataTree() {
                return new ExternalTree();
            }
        });
    }

    @Override
    public void configure(InetSocketAddress address, int maxConnections, int backlog, boolean secure) {
        // suites.py has configured the external server.
    }

    @Override
    public void startup(ZooKeeperServer server, boolean startServer) throws IOException, InterruptedException {
        zkServer = server;
        Servers.reset();
    }

    @Override
    public void shutdown() {
        Servers.kill(0);
    }

    @Override
    public int getLocalPort() {
        return Servers.port(0);
    }

    @Override
    public Iterable<ServerCnxn> getConnections() {
        return clients.stream().<ServerCnxn>map(Connection::new).toList();
    }

    private static final class Connection extends MockServerCnxn {
        private final TestableZooKeeper client;

        Connection(TestableZooKeeper client) {
            this.client = client;
        }

        @Override
        public long getSessionId() {
            return client.getSessionId();
        }
    }

    private static final class ExternalTree extends DataTree {
        @Override
        public boolean containsWatcher(String path, Watcher.WatcherType type, Watcher connection) {
            RequestHeader header = new RequestHeader(0, ZooDefs.OpCode.checkWatches);
            CheckWatchesRequest request = new CheckWatchesRequest(path, type.getIntValue());
            int error;
            try {
                error = ((Connection) connection).client.submitRequest(header, request, null, null).getErr();
            } catch (InterruptedException interrupted) {
                throw new IllegalStateException(interrupted);
            }
            return switch (KeeperException.Code.get(error)) {
                case OK -> true;
                case NOWATCHER -> false;
                default -> throw new AssertionError("checkWatches of " + path + " failed with " + error);
            };
        }

        @Override
        public int getWatchCount() {
            String prefix = "zk_watch_count\t";
            return Servers.ask(Servers.ADDRESSES.get(0), "mntr").lines()
                    .filter(line -> line.startsWith(prefix))
                    .map(line -> Integer.parseInt(line.substring(prefix.length())))
                    .findFirst()
                    .orElseThrow(() -> new AssertionError("mntr has no zk_watch_count"));
        }
    }
}
