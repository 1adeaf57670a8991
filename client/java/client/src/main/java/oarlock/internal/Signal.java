package oarlock.internal;

import java.util.ArrayList;
import java.util.List;
import oarlock.OarlockException;

/** An event that happens once, and ends every wait that names it. Its reason is the exception for those who waited. */
public final class Signal extends Event implements AutoCloseable {
    private final List<Runnable> subscriptions = new ArrayList<>();
    private OarlockException reason;

    /** Returns a signal that is raised with the first of several, until it is closed. */
    public static Signal any(Signal... sources) {
        Signal signal = new Signal();
        for (Signal source : sources) signal.follow(source);
        return signal;
    }

    public void follow(Signal source) {
        subscriptions.add(source.whenRaised(() -> raise(source.reason)));
    }

    public void raise(OarlockException cause) {
        if (reason != null) return;
        reason = cause;
        close();
        fire();
    }

    /** Runs a listener at the signal, or now if that has passed. Returns the action that removes it. */
    public Runnable whenRaised(Runnable listener) {
        if (reason != null) listener.run();
        return subscribe(listener);
    }

    public boolean isRaised() {
        return reason != null;
    }

    public OarlockException reason() {
        return reason;
    }

    public void throwIfRaised() {
        if (reason != null) throw reason;
    }

    /** Stops following other signals. */
    @Override
    public void close() {
        subscriptions.forEach(Runnable::run);
        subscriptions.clear();
    }
}
