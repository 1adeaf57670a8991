package oarlock;

import java.util.List;

/**
 * The keys with a prefix, in their order.
 *
 * @param revision the revision that was read; a watch {@link Option#after} it misses nothing
 */
public record KeyValues(List<KeyValue> entries, long revision) {}
