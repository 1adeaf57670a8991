package oarlock.internal;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/** Something that threads wait for with {@link Monitor#await}. Use it only inside the monitor, where its listeners run, too. */
public class Event {
    private final Set<Runnable> listeners = new LinkedHashSet<>();

    public final void fire() {
        for (Runnable listener : List.copyOf(listeners)) listener.run();
    }

    /** Adds a listener, and returns the action that removes it. */
    public final Runnable subscribe(Runnable listener) {
        listeners.add(listener);
        return () -> listeners.remove(listener);
    }
}
