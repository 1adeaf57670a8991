package oarlock.internal;

/** The number of activities that the end of a client waits for. The event fires when one ends. */
final class Counter extends Event {
    private int count;

    void begin() {
        count++;
    }

    void end() {
        count--;
        fire();
    }

    boolean isZero() {
        return count == 0;
    }
}
