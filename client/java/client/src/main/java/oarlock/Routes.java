package oarlock;

import java.util.Optional;

/** The owners of a pool's shards, which follow the cluster. */
public interface Routes extends LiveView {
    /** The instance that owns a shard, with the address and the zone of its join, and the fencing token of its ownership. */
    record Owner(String instance, String address, String zone, long epoch) {}

    /** Returns the number of slots; 0 if the shards have names. The other libraries map a key to {@code XXH3_64(key) % slots}. */
    int slots();

    /** Returns the owner of a shard, if it has one now. The name of a slot is its decimal number. */
    Optional<Owner> owner(String shard);
}
