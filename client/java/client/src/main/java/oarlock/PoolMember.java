package oarlock;

import java.time.Duration;

/** An instance in a pool. It joins again after its session has expired, and keeps the JVM alive until it leaves. */
public interface PoolMember extends AutoCloseable {
    /** Lets the cluster move the shards for up to this time. Then stops the remaining work, and leaves. */
    void leave(Duration drainTime);

    /** Leaves, with 30 s for the moves. */
    @Override
    default void close() {
        leave(Duration.ofSeconds(30));
    }
}
