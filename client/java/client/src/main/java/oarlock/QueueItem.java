package oarlock;

/** An item that this worker has claimed. It is a guard for writes. The calls that end it wait through outages. */
public interface QueueItem extends Hold, AutoCloseable {
    /** Returns the item's id in its queue. */
    String id();

    /** Returns the content. */
    Bytes payload();

    /** Returns the content, decoded as UTF-8. */
    default String text() {
        return payload().toString();
    }

    /** Returns the number of this attempt, from 1. */
    int attempt();

    /**
     * Removes the item, and runs these operations in the same transaction, so that they happen exactly once.
     *
     * @throws FencedException if the claim has ended
     */
    void complete(Op... operations);

    /** Ends this attempt as failed. After the last one, the item is set aside as dead. */
    void fail(String reason);

    /** Sets the item aside as dead, even if it has attempts left. */
    void reject(String reason);

    /**
     * Gives the item back unless it has ended, which uses no attempt. After the client's timeout, that goes on in the
     * background.
     */
    @Override
    void close();
}
