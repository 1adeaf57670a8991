package oarlock;

/** A key that ends with the client's session. Under a new session the client writes it again, unless it is taken. */
public interface EphemeralKey extends AutoCloseable {
    /** Replaces the value. Throws a {@link RejectedException} if somebody else has taken the key over. */
    void set(String value);

    /** Deletes the key, if it is still this client's. After the client's timeout, that goes on in the background. */
    @Override
    void close();
}
