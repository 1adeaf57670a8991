package org.apache.zookeeper.test;

/** Replaces the class of ZooKeeper's tests that opens a JMX port, which is of no use with external servers. */
public final class JMXEnv {
    private JMXEnv() {}

    public static void setUp() {}
}
