package oarlock;

/**
 * A key with its value.
 *
 * @param createRevision the revision that created the key
 * @param modRevision the revision of the key's last change
 * @param version the number of writes to the key since it was created
 */
public record KeyValue(Bytes key, Bytes value, long createRevision, long modRevision, long version) {
    /** Returns the value, decoded as UTF-8. */
    public String text() {
        return value.toString();
    }
}
