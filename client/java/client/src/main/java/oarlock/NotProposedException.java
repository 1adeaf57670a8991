package oarlock;

/** The operation did not happen and will not, so it is safe to repeat. The client has retried until its timeout. */
public class NotProposedException extends OarlockException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public NotProposedException(String message, String code) {
        super(message, code);
    }
}
