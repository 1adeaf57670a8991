package oarlock;

/** No attempt of a run of {@link Oarlock#once} has succeeded, and none is left. */
public class ExhaustedException extends RejectedException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public ExhaustedException(String message, String code) {
        super(message, code);
    }
}
