package oarlock;

/** The write may have happened, or may still happen. Read the state, or repeat it with its idempotency key. */
public class UnknownOutcomeException extends OarlockException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public UnknownOutcomeException(String message, String code) {
        super(message, code);
    }
}
