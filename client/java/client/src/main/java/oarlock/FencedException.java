package oarlock;

/** A write was rejected because its guard is stale: the lock, lead, shard or item is lost. */
public class FencedException extends RejectedException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public FencedException(String message, String code) {
        super(message, code);
    }
}
