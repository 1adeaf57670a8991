package oarlock;

/** The requested revision is no longer in the history, or the cluster was restored or replaced. */
public class CompactedException extends RejectedException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public CompactedException(String message, String code) {
        super(message, code);
    }
}
