package oarlock;

import java.util.Optional;

/**
 * A change of one key.
 *
 * @param entry the key after the change, whose revision is its {@code modRevision}; a deleted key has an empty value
 * @param previous the key before the change, if it existed and the watch has {@link Option#withPrevious}
 */
public record Change(KeyValue entry, boolean deleted, Optional<KeyValue> previous) {}
