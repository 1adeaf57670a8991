package oarlock;

/** The request or a setting is invalid. Nothing happened. */
public class InvalidException extends OarlockException {
    private static final long serialVersionUID = 1;

    /** Creates the exception with the server's error code, or with an empty string. */
    public InvalidException(String message, String code) {
        super(message, code);
    }
}
