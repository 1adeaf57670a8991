package org.apache.zookeeper;

import conformance.Servers;

/** Replaces the class of ZooKeeper's tests that finds a port for a test's own server. */
public final class PortAssignment {
    private PortAssignment() {}

    public static int unique() {
        return Servers.port(0);
    }
}
