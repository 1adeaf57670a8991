package oarlock.internal;

import java.util.Set;
import java.util.regex.Pattern;
import oarlock.CompactedException;
import oarlock.FencedException;
import oarlock.InvalidException;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.TakenException;
import oarlock.UnknownOutcomeException;

/** Converts the server's errors, and tells which of them pass by themselves. */
public final class Errors {
    public static final String WRONG_CLUSTER = "WRONG_CLUSTER";
    public static final String SESSION_NOT_FOUND = "SESSION_NOT_FOUND";
    public static final String UNAVAILABLE = "UNAVAILABLE";

    private static final Pattern PAUSE_LEFT = Pattern.compile("^paused for \\d+ ms: ");
    private static final Set<String> INVALID = Set.of("INVALID_ARGUMENT", "TOO_LARGE", "UNIMPLEMENTED", "PERMISSION_DENIED");

    /** The cause of an exception that a member has sent. */
    private static final class ServerError extends Exception {
        private static final long serialVersionUID = 1;
        private final transient Json details;

        ServerError(Json details) {
            super(details.toString(), null, false, false);
            this.details = details;
        }
    }

    private Errors() {}

    /** Converts an {@code oarlock.v1.Error}. */
    public static OarlockException fromDetails(Json details) {
        // Without the changing number, repeated refusals are equal, and are logged once.
        String message = PAUSE_LEFT.matcher(details.text("message")).replaceFirst("");
        if (message.endsWith("; log in first")) message += " (user and password-file, or OARLOCK_USER and OARLOCK_PASSWORD_FILE)";
        boolean isWrongCluster = details.text("code").equals(UNAVAILABLE) && message.startsWith("wrong cluster: ");
        String code = isWrongCluster ? WRONG_CLUSTER : details.text("code");

        OarlockException error = switch (details.text("certainty")) {
            case "NOT_PROPOSED" ->
                INVALID.contains(code) ? new InvalidException(message, code) : new NotProposedException(message, code);
            case "REJECTED" -> rejection(message, code, details.get("object").text("reason"));
            default -> new UnknownOutcomeException(message, code);
        };
        error.initCause(new ServerError(details));
        return error;
    }

    private static RejectedException rejection(String message, String code, String reason) {
        if (reason.equals("TAKEN")) return new TakenException(message, code);
        if (code.equals("FENCED")) return new FencedException(message, code);
        return code.equals("COMPACTED") ? new CompactedException(message, code) : new RejectedException(message, code);
    }

    /** Returns the {@code oarlock.v1.Error} from which an exception was made, or an empty object. */
    public static Json detailsOf(OarlockException error) {
        return error.getCause() instanceof ServerError sent && sent.details != null ? sent.details : Json.EMPTY;
    }

    public static boolean isFromMember(OarlockException error) {
        return error.getCause() instanceof ServerError;
    }

    public static boolean needsLogin(OarlockException error) {
        return detailsOf(error).flag("needs_login");
    }

    /** Returns true if the same request may succeed a moment later, at this member or another. */
    public static boolean isTemporary(OarlockException error) {
        // Space becomes free only when an operator frees some.
        return error instanceof UnknownOutcomeException
            || error instanceof NotProposedException && !error.code().equals("NO_SPACE");
    }

    /** Returns true if a loop should simply try again, if need be under a new session. */
    public static boolean passesByItself(OarlockException error) {
        return isTemporary(error) || error.code().equals(SESSION_NOT_FOUND);
    }

    /** Returns true if the pause after a failover or a recovery is the reason. Every member would refuse the request. */
    public static boolean isPaused(OarlockException error) {
        return error.code().equals(UNAVAILABLE) && PAUSE_LEFT.matcher(detailsOf(error).text("message")).find();
    }

    /** Returns true if only a change of the program helps. An operator can repair a login, a permission or a release. */
    public static boolean isMistake(OarlockException error) {
        return error.code().equals("INVALID_ARGUMENT") || error.code().equals("TOO_LARGE")
            || error.reason().equals("BAD_REQUEST");
    }

    public static InvalidException invalidArgument(String message) {
        return new InvalidException(message, "INVALID_ARGUMENT");
    }

    public static InvalidException invalidSetting(String message) {
        return new InvalidException(message, "");
    }

    public static UnknownOutcomeException unknown(String message) {
        return new UnknownOutcomeException(message, "");
    }

    public static NotProposedException unavailable(String message) {
        return new NotProposedException(message, UNAVAILABLE);
    }
}
