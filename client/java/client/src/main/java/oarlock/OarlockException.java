package oarlock;

import oarlock.internal.Errors;
import oarlock.internal.Json;

/** Base class of the client's exceptions. The class of each one says whether the operation happened. */
public class OarlockException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final String code;

    /** Creates the exception with the server's error code, or with an empty string. */
    public OarlockException(String message, String code) {
        super(message);
        this.code = code;
    }

    /** Returns the server's error code, such as {@code FENCED}, or an empty string. */
    public String code() {
        return code;
    }

    /** Returns the reason why a lock or a pool refused, such as {@code POOL_NOT_FOUND}, or an empty string. */
    public String reason() {
        Json details = Errors.detailsOf(this);
        return details.get(details.has("pool") ? "pool" : "object").text("reason");
    }
}
