package oarlock;

/**
 * A change of the client's cluster, after which writes may be lost.
 *
 * @param endpoint the member that the client uses now
 * @param lineage the identity of the cluster's data
 */
public record ClusterChange(Kind kind, String endpoint, String lineage) {
    /** Another site has taken over, the cluster was restored from a backup, or a new cluster has its addresses. */
    public enum Kind { FAILOVER, RECOVERY, REPLACEMENT }
}
