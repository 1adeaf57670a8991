package oarlock;

import java.util.Map;

/** A lock, lead, shard or item is lost, or may be lost. Stop all work that needs it. */
public class NotHeldException extends OarlockException {
    private static final long serialVersionUID = 1;
    private static final Map<String, String> EXPLANATIONS = Map.of(
        "released", "it was released",
        "expired", "its session expired",
        "closed", "its session was closed",
        "revoked", "an operator revoked it",
        "preempted", "a candidate with a higher priority took the lead",
        "handed_off", "the lead was handed to another candidate",
        "forced", "an operator took it away",
        "moved", "it moved to another member",
        "unconfirmed", "the cluster did not confirm its session in time",
        "unobserved", "it was lost while the client was disconnected");
    private final String lossCause;

    /** Creates the exception for the hold with this name. */
    public NotHeldException(String name, String lossCause) {
        super(name + " is not held: " + EXPLANATIONS.getOrDefault(lossCause, lossCause), "");
        this.lossCause = lossCause;
    }

    /** Returns a word such as {@code expired}, {@code revoked} or {@code unconfirmed}. Later releases may add causes. */
    public String lossCause() {
        return lossCause;
    }
}
