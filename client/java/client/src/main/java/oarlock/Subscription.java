package oarlock;

/**
 * A stream from the cluster, which resumes after outages. One thread reads it, and any thread may close it.
 *
 * @param <T> the type of its items
 */
public interface Subscription<T> extends Iterable<T>, AutoCloseable {
    /** Waits for the next item. After a close, it throws a {@link ClosedException}, and a {@code for} loop ends. */
    T next();

    @Override
    void close();
}
