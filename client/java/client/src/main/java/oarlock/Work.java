package oarlock;

/**
 * A function of your program that the client calls.
 *
 * @param <H> the thing that it works on
 * @param <E> the checked exception that it may throw
 */
@FunctionalInterface
public interface Work<H, E extends Exception> {
    /** Does the work. */
    void run(H hold) throws E;
}
