package oarlock.internal.settings;

import java.util.List;
import java.util.function.Consumer;
import oarlock.ClusterChange;
import oarlock.internal.Log;

/**
 * The checked settings of a client.
 *
 * @param isTimeoutDefault true if the program has set no timeout, so that a lock may outlast the pause after a failover
 */
public record Settings(
    List<Endpoint> endpoints, ClusterSettings cluster, long sessionTimeoutMs, long timeoutMs, boolean isTimeoutDefault,
    boolean discovers, Log log, Consumer<ClusterChange> onClusterChange) {

    static final long DEFAULT_TIMEOUT_MS = 10_000;
}
