package oarlock;

/** The cluster rejected the operation. It fails again unless the state changes. */
public class RejectedException extends OarlockException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public RejectedException(String message, String code) {
        super(message, code);
    }
}
