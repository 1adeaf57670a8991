package oarlock;

import java.util.Objects;
import oarlock.internal.Json;
import oarlock.internal.Keys;

/** A condition of a transaction. For an absent key, the version and the revisions are 0. */
public final class Compare {
    /** The relation of the key's state to the given one. */
    public enum Is { EQUAL, NOT_EQUAL, LESS, GREATER }

    private final Json encoded;

    private Compare(Bytes key, String field, Is is, Object target) {
        encoded = Json.object("range", Keys.single(key), "op", is.name(), field, target);
    }

    /** Holds if the key does not exist. */
    public static Compare absent(String key) {
        return version(key, Is.EQUAL, 0);
    }

    /** Compares the value. */
    public static Compare value(String key, Is is, String value) {
        return value(Bytes.of(key), is, Bytes.of(value));
    }

    /** Compares the value. */
    public static Compare value(Bytes key, Is is, Bytes value) {
        return new Compare(key, "value", is, Objects.requireNonNull(value));
    }

    /** Compares the number of writes to the key since it was created. */
    public static Compare version(String key, Is is, long version) {
        return new Compare(Bytes.of(key), "version", is, version);
    }

    /** Compares the revision that created the key. */
    public static Compare createRevision(String key, Is is, long revision) {
        return new Compare(Bytes.of(key), "create_revision", is, revision);
    }

    /** Compares the revision of the key's last change. */
    public static Compare modRevision(String key, Is is, long revision) {
        return new Compare(Bytes.of(key), "mod_revision", is, revision);
    }

    Json encoded() {
        return encoded;
    }
}
