package org.apache.zookeeper.test;

import static org.junit.jupiter.api.Assertions.assertEquals;

import conformance.Servers;
import java.util.HashSet;
import java.util.Set;
import org.apache.zookeeper.ZooKeeper;

/** Replaces the class of ZooKeeper's tests that starts an ensemble. Its clients get the addresses of all members. */
public class QuorumBase extends ClientBase {
    public QuorumBase() {
        hostPort = Servers.CONNECT_STRING;
    }

    public void setUp(boolean withObservers, boolean withOracle) throws Exception {
        if (withObservers || withOracle) {
            throw new UnsupportedOperationException("the external ensemble has only voting members");
        }
        setUp();
    }

    /** Kills all members, and starts them again with their data. */
    void startServers() {
        for (int member = 0; member < Servers.ADDRESSES.size(); member++) {
            Servers.kill(member);
        }
        Servers.startAll();
    }

    void verifyRootOfAllServersMatch(String addresses) throws Exception {
        Set<Set<String>> listings = new HashSet<>();
        for (String address : addresses.split(",")) {
            try (ZooKeeper client = createZKClient(address)) {
                client.sync("/");
                listings.add(Set.copyOf(client.getChildren("/", false)));
            }
        }
        assertEquals(1, listings.size(), "number of different lists of the root's children");
    }
}
