package oarlock;

import java.util.List;
import oarlock.internal.Json;
import oarlock.internal.Keys;

/** An operation of a transaction. */
public final class Op {
    private final Json encoded;

    private Op(String kind, Json fields) {
        encoded = Json.object(kind, fields);
    }

    /** Reads a key. */
    public static Op get(String key) {
        return new Op("range", Json.object("range", Keys.single(Bytes.of(key))));
    }

    /** Writes a key. */
    public static Op put(String key, String value) {
        return put(Bytes.of(key), Bytes.of(value));
    }

    /** Writes a key. */
    public static Op put(Bytes key, Bytes value) {
        return new Op("put", Keys.pair(key, value));
    }

    /** Writes a key that ends with a lease. */
    public static Op put(String key, String value, Lease lease) {
        return new Op("put", Keys.pair(Bytes.of(key), Bytes.of(value)).with("owner", Long.toUnsignedString(lease.id())));
    }

    /** Deletes a key. */
    public static Op delete(String key) {
        return new Op("delete", Json.object("range", Keys.single(Bytes.of(key))));
    }

    /** Deletes all keys with a prefix, which must not be empty. */
    public static Op deletePrefix(String prefix) {
        return new Op("delete", Json.object("range", Keys.prefixToDelete(prefix)));
    }

    /** Adds to the decimal number in a key. An absent key counts as 0. */
    public static Op add(String key, long delta) {
        return new Op("update", Json.object("key", Bytes.of(key), "add", delta));
    }

    static List<Json> encode(List<Op> operations) {
        return operations.stream().map(operation -> operation.encoded).toList();
    }
}
