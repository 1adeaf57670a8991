package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.time.Duration;
import java.util.function.Supplier;
import oarlock.ClosedException;
import oarlock.LiveView;
import oarlock.OarlockException;

/** A copy of the cluster's state that a stream keeps current. */
abstract class View implements LiveView {
    final ClientState client;
    final String name;
    /** Raised with the exception that reads throw from then on. */
    final Signal stopped;
    private final Event changed = new Event();
    /** The number of changes of the content. */
    private long version;
    private volatile long confirmedAt = now();

    View(ClientState client, String name) {
        this.client = client;
        this.name = name;
        stopped = Signal.any(client.closed);
    }

    /** Loads the content, and applies changes until it throws. */
    abstract void follow();

    /** Begins to follow the cluster, and waits for the first content. */
    final void open() {
        client.views.add(this);
        client.monitor.spawn(this::run);
        try {
            if (client.monitor.await(this::hasContent, client.settings.timeoutMs(), changed, stopped)) return;
            stopped.throwIfRaised();
            throw client.transport.connector.timeoutError();
        } catch (OarlockException error) {
            close();
            throw error;
        }
    }

    final boolean hasContent() {
        return version > 0;
    }

    final <T> T read(Supplier<T> question) {
        return client.monitor.call(() -> {
            stopped.throwIfRaised();
            return question.get();
        });
    }

    final void confirm() {
        confirmedAt = now();
    }

    void publish() {
        version++;
        confirm();
        changed.fire();
    }

    @Override
    public final Duration age() {
        return Duration.ofMillis(now() - confirmedAt);
    }

    @Override
    public final void onChange(Runnable listener) {
        client.monitor.spawn(() -> {
            while (!stopped.isRaised()) {
                long reported = version;
                try {
                    client.monitor.runProgram(Runnable::run, listener);
                } catch (RuntimeException error) {
                    if (!stopped.isRaised()) client.log.warn("a listener of " + name + " has failed: " + error, error);
                }
                client.monitor.await(() -> version != reported, FOREVER, changed, stopped);
            }
        });
    }

    @Override
    public final void close() {
        client.monitor.run(() -> {
            stopped.raise(new ClosedException("the view of " + name + " is closed"));
            client.views.remove(this);
        });
    }

    private void run() {
        try {
            follow();
        } catch (OarlockException error) {
            if (hasContent() && !stopped.isRaised()) client.log.warn("stopped following " + name + ": " + error.getMessage());
            stopped.raise(error);
        }
    }
}
