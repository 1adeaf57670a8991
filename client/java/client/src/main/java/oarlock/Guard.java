package oarlock;

/**
 * A fencing token with its scope. The cluster rejects a write with this guard once the token is stale.
 *
 * @param pool the pool of a shard; otherwise empty
 * @param token the fencing token; each later holder has a higher one
 */
public record Guard(Kind kind, String pool, String name, long token) {
    /** The kind of thing that a token belongs to. The claim of a queue's item is a key. */
    public enum Kind { LOCK, ELECTION, SHARD, KEY }
}
