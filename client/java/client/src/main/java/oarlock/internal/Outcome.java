package oarlock.internal;

/**
 * The result of a step in another thread. The event fires when it is known.
 *
 * @param <T> the type of the result
 */
public final class Outcome<T> extends Event {
    private boolean isKnown;
    private T value;
    private RuntimeException failure;

    public static Outcome<Void> done() {
        Outcome<Void> outcome = new Outcome<>();
        outcome.succeed(null);
        return outcome;
    }

    public void succeed(T result) {
        settle(result, null);
    }

    public void fail(RuntimeException error) {
        settle(null, error);
    }

    public boolean isKnown() {
        return isKnown;
    }

    public T get() {
        assert isKnown;
        if (failure != null) throw failure;
        return value;
    }

    private void settle(T result, RuntimeException error) {
        if (isKnown) return;
        isKnown = true;
        value = result;
        failure = error;
        fire();
    }
}
