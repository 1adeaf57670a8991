package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.function.UnaryOperator;
import oarlock.ClosedException;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.UnknownOutcomeException;

/**
 * A record in the cluster that ends with the session, and that the client writes again under the next one.
 *
 * <p>One loop makes all writes, one after the other, so that none can arrive after the removal.
 *
 * @param <T> the type of its value
 */
abstract class KeptRecord<T> {
    /** A call of the program that waits for its value to be written, or for a later one. */
    private record Waiter<T>(T value, Outcome<Void> written) {}

    final ClientState client;
    final String description;
    private final Monitor monitor;
    /** Raised with the reason why no more values are written. */
    private final Signal ended = new Signal();
    private final Deque<Waiter<T>> waiters = new ArrayDeque<>();
    /** Raised when there is more to do: the value, the session or the state of the client has changed. */
    private Signal interrupted = new Signal();
    /** The last value that the cluster has accepted, or null. */
    private T accepted;
    /** The session of the last step that may have written the record, or null. */
    private Session lastSession;
    private Outcome<Void> removed;

    KeptRecord(ClientState client, String description) {
        this.client = client;
        this.description = description;
        monitor = client.monitor;
    }

    /** Brings the cluster in line with the value. If it is already, and no call waits, waits for the signal or other news. */
    abstract void sync(Session session, T value, boolean isAwaited, Signal interruption);

    /** Deletes the record, unless somebody else has replaced it. */
    abstract void remove(Session session);

    final void open(T first) {
        Runnable free = client.reserve(description);
        ended.follow(client.closed);
        removed = monitor.spawn(this::run);
        removed.subscribe(free);
        removed.subscribe(client.stopping.subscribe(this::interrupt));
        try {
            // The loop begins when this thread waits, so it finds the value.
            write(latest -> first);
        } catch (OarlockException error) {
            ended.raise(error);
            boolean wasNeverSent = lastSession == null && error instanceof UnknownOutcomeException;
            throw wasNeverSent ? client.transport.connector.timeoutError() : error;
        }
    }

    public final void close() {
        monitor.run(() -> {
            ended.raise(new ClosedException(description + " is closed"));
            monitor.awaitUnlessInterrupted(removed::isKnown, client.settings.timeoutMs(), removed);
        });
    }

    /** Changes the value that the program has asked for last, and waits until it is written. */
    final void write(UnaryOperator<T> change) {
        monitor.run(() -> {
            ended.throwIfRaised();
            Outcome<Void> written = new Outcome<>();
            waiters.add(new Waiter<>(change.apply(latest()), written));
            interrupt();
            if (!monitor.await(written, client.settings.timeoutMs())) {
                throw Errors.unknown(description + " may not be written yet: the cluster did not answer in time");
            }
            written.get();
        });
    }

    /** Ends the record because somebody else has taken it away. Returns the exception to throw. */
    final RejectedException giveUp(String message, String code) {
        RejectedException error = new RejectedException(message, code);
        client.log.warn(message);
        ended.raise(error);
        return error;
    }

    private T latest() {
        return waiters.isEmpty() ? accepted : waiters.getLast().value();
    }

    private void interrupt() {
        interrupted.raise(new ClosedException("there is a later value"));
    }

    private void run() {
        while (!ended.isRaised()) {
            try {
                step(client.session(FOREVER, ended));
            } catch (OarlockException error) {
                afterFailure(error);
            }
        }
        failWaiters(ended.reason());
        if (lastSession != null && !client.closed.isRaised()) {
            lastSession.insist("remove " + description, () -> remove(lastSession));
        }
    }

    private void step(Session session) {
        ended.throwIfRaised();
        T value = latest();
        int served = waiters.size();
        lastSession = session;
        interrupted = Signal.any(session.ended, ended);
        try {
            sync(session, value, served > 0, interrupted);
        } catch (OarlockException error) {
            if (served == 0 && interrupted.isRaised()) return;
            throw error;
        } finally {
            interrupted.close();
        }

        accepted = value;
        for (int count = 0; count < served; count++) waiters.remove().written().succeed(null);
    }

    private void afterFailure(OarlockException error) {
        if (Errors.passesByItself(error)) {
            monitor.sleep(Pauses.beforeRetry(), ended);
        } else if (!waiters.isEmpty()) {
            failWaiters(error);
            // A first write that is refused ends the record.
            if (accepted == null) ended.raise(error);
        } else if (!ended.isRaised()) {
            client.log.warn("cannot write " + description + ", and will try again: " + error.getMessage());
            monitor.sleep(Pauses.AFTER_ERROR, ended);
        }
    }

    private void failWaiters(OarlockException error) {
        while (!waiters.isEmpty()) waiters.remove().written().fail(error);
    }
}
