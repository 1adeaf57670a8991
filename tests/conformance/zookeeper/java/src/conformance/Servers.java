package conformance;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.FourLetterWordMain;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.common.X509Exception;

/** The ensemble under test, whose members are other processes. They are numbered from 0. */
public final class Servers {
    public static final List<String> ADDRESSES = List.of(System.getProperty("conformance.servers").split(","));
    public static final String CONNECT_STRING = String.join(",", ADDRESSES);

    private static final Set<String> BUILT_IN = Set.of("/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config");
    private static final int TIMEOUT_MS = 60_000;
    private static final int DELETES_PER_MULTI = 500;

    private Servers() {}

    public static int port(int member) {
        return Integer.parseInt(ADDRESSES.get(member).split(":")[1]);
    }

    /** Ends the member with SIGKILL, if it runs. */
    public static void kill(int member) {
        Runner.command("kill " + member);
    }

    /** Ends the member with SIGTERM. */
    static void stop(int member) {
        Runner.command("stop " + member);
    }

    /** Starts the members that do not run, with the data that they had, and waits until all serve clients. */
    public static void startAll() {
        Runner.command("start");
        for (String address : ADDRESSES) {
            if (!awaitServing(address, true, TIMEOUT_MS)) {
                throw new IllegalStateException(address + " does not serve clients");
            }
        }
    }

    /** Waits for a leader, and returns its number. */
    public static int leader() {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(TIMEOUT_MS);
        while (System.nanoTime() < deadline) {
            for (int member = 0; member < ADDRESSES.size(); member++) {
                if (ask(ADDRESSES.get(member), "srvr").contains("Mode: leader")) {
                    return member;
                }
            }
            pause();
        }
        throw new IllegalStateException("no member is the leader");
    }

    /** Waits until the server does, or does not, serve clients. Returns false after the timeout. */
    public static boolean awaitServing(String address, boolean serving, long timeoutMs) {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(timeoutMs);
        while (ask(address, "srvr").contains("Mode: ") != serving) {
            if (System.nanoTime() > deadline) {
                return false;
            }
            pause();
        }
        return true;
    }

    /** Returns the answer to a four-letter word, which is empty if the server is down. */
    static String ask(String address, String word) {
        String[] hostAndPort = address.split(":");
        try {
            return FourLetterWordMain.send4LetterWord(hostAndPort[0], Integer.parseInt(hostAndPort[1]), word);
        } catch (IOException | X509Exception.SSLContextException down) {
            return "";
        }
    }

    /** Starts all members, and removes what earlier tests did to the tree. Only the counters of the root remain. */
    public static void reset() throws IOException, InterruptedException {
        startAll();
        ZKClientConfig config = new ZKClientConfig();
        // Some tests give the whole process a wrong SASL password, or a short timeout for requests.
        config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, "false");
        config.setProperty(ZKClientConfig.ZOOKEEPER_REQUEST_TIMEOUT, String.valueOf(TIMEOUT_MS));
        try (ZooKeeper client = new ZooKeeper(ADDRESSES.get(0), TIMEOUT_MS, event -> {}, config)) {
            client.addAuthInfo("digest", "super:test".getBytes(StandardCharsets.UTF_8));
            client.setACL("/", ZooDefs.Ids.OPEN_ACL_UNSAFE, -1);
            client.setData("/", new byte[0], -1);
            deleteDescendants(client, "/");
        } catch (KeeperException error) {
            throw new IOException("cannot empty the tree", error);
        }
    }

    private static void deleteDescendants(ZooKeeper client, String parent) throws KeeperException, InterruptedException {
        while (true) {
            try {
                List<String> children = client.getChildren(parent, false).stream()
                        .map(name -> parent.equals("/") ? "/" + name : parent + "/" + name)
                        .limit(DELETES_PER_MULTI)
                        .toList();
                for (String child : children) {
                    deleteDescendants(client, child);
                }
                List<Op> deletes =
                        children.stream().filter(path -> !BUILT_IN.contains(path)).map(path -> Op.delete(path, -1)).toList();
                if (deletes.isEmpty()) {
                    return;
                }
                client.multi(deletes);
            } catch (KeeperException.NoNodeException expired) {
                // The server has removed an ephemeral, a container or a znode with a TTL in the meantime.
                if (client.exists(parent, false) == null) {
                    return;
                }
            }
        }
    }

    private static void pause() {
        try {
            Thread.sleep(50);
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException("interrupted while waiting for a server", interrupted);
        }
    }
}
