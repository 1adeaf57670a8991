package oarlock;

import java.util.List;
import java.util.Optional;

/** The keys with a prefix, which follow the cluster. */
public interface KeyCache extends LiveView {
    /** Returns a key. */
    Optional<KeyValue> get(String key);

    /** Returns all keys, in their order. */
    List<KeyValue> entries();
}
