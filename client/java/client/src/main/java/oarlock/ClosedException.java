package oarlock;

/** The client, or the object that was used, is closed or shutting down. Nothing happened. */
public class ClosedException extends InvalidException {
    private static final long serialVersionUID = 1;

    /** Creates the exception. */
    public ClosedException(String message) {
        super(message, "");
    }
}
