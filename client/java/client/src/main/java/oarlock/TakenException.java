package oarlock;

/** A lock was not granted within {@link Option#maxWait}. */
public class TakenException extends RejectedException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public TakenException(String message, String code) {
        super(message, code);
    }
}
