package oarlock.internal;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Iterator;
import oarlock.ClosedException;
import oarlock.Subscription;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Follower;

/**
 * A stream of the cluster that the program reads item by item.
 *
 * @param <T> the type of its items
 */
abstract class ResumingSubscription<T> implements Subscription<T> {
    final Deque<T> pending = new ArrayDeque<>();
    final Follower stream;
    private final Monitor monitor;
    private final Signal closed;

    ResumingSubscription(ClientState client, String method) {
        monitor = client.monitor;
        closed = Signal.any(client.closed);
        stream = new Follower(client.transport, method, new CallSettings().until(closed), this::request);
        stream.onNewGeneration(this::restart);
    }

    /** Returns the request with which the stream begins or resumes. */
    abstract Json request();

    /** Forgets the position after a recovery or a replacement, or throws. */
    abstract void restart();

    /** Adds the items of a message to {@link #pending}. */
    abstract void accept(Json message);

    @Override
    public T next() {
        return monitor.call(() -> {
            awaitItem();
            return pending.remove();
        });
    }

    @Override
    public Iterator<T> iterator() {
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                try {
                    monitor.run(() -> awaitItem());
                    return true;
                } catch (ClosedException end) {
                    return false;
                }
            }

            @Override
            public T next() {
                return ResumingSubscription.this.next();
            }
        };
    }

    @Override
    public void close() {
        monitor.run(() -> closed.raise(new ClosedException("the subscription is closed")));
    }

    private void awaitItem() {
        closed.throwIfRaised();
        while (pending.isEmpty()) accept(stream.next());
    }
}
