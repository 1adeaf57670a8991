package oarlock;

/** A lock, a share of a semaphore, or the lead of an election. It stays taken until you release it, even after a loss. */
public interface Lock extends Hold, AutoCloseable {
    /**
     * Releases the lock, or resigns. You may call it twice, after a loss, and from any thread.
     *
     * @return true if the cluster has confirmed it before the client's timeout or an interrupt; if not, the client keeps trying
     */
    boolean release();

    /** Replaces the leader's value, or the lock's metadata. */
    void proclaim(String value);

    /** Calls {@link #release}. */
    @Override
    default void close() {
        release();
    }
}
