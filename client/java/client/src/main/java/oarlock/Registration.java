package oarlock;

/**
 * A registered instance. It returns after its session has expired, drains at shutdown, and ends if an operator deregisters
 * it.
 */
public interface Registration extends AutoCloseable {
    /** Reports the health. Throws a {@link RejectedException} if it was deregistered, or another process has its name. */
    void setHealth(Instance.Status health, String reason);

    /** Deregisters the instance. After the client's timeout, that goes on in the background. */
    @Override
    void close();
}
