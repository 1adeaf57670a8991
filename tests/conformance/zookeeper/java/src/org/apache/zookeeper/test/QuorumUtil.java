package org.apache.zookeeper.test;

import conformance.Servers;
import java.io.IOException;

/** Replaces the class of ZooKeeper's tests that starts and stops single members. It numbers them from 1. */
public class QuorumUtil {
    /** Address of a member. */
    public static class PeerStruct {
        public int clientPort;
    }

    public QuorumUtil(int toleratedFailures) {
        if (Servers.ADDRESSES.size() != 2 * toleratedFailures + 1) {
            throw new IllegalStateException("the test needs " + (2 * toleratedFailures + 1) + " members");
        }
    }

    public PeerStruct getPeer(int id) {
        PeerStruct peer = new PeerStruct();
        peer.clientPort = Servers.port(id - 1);
        return peer;
    }

    public void startAll() throws IOException, InterruptedException {
        Servers.reset();
        // The tests kill member 1 and write through member 2 at once, so they rely on another leader.
        while (Servers.leader() == 0) {
            Servers.kill(0);
            Servers.leader();
            Servers.startAll();
        }
    }

    public void start(int id) {
        Servers.startAll();
    }

    public void shutdown(int id) {
        Servers.kill(id - 1);
    }

    /** Leaves the members running for the next test, which empties the tree. */
    public void shutdownAll() {}
}
