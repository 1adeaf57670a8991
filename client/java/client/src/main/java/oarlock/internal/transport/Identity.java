package oarlock.internal.transport;

import oarlock.internal.Json;

/** A member's answer to {@code Identify}. Its origin and its cluster id have no sign. */
record Identity(String lineage, long origin, long timeline, long clusterId, long revision, boolean hasLeader, long members) {
    static Identity parse(Json response) {
        return new Identity(
            response.text("lineage"), response.number("origin"), response.number("timeline"), response.number("cluster_id"),
            response.number("revision"), response.flag("has_leader"), response.number("members"));
    }

    Identity withLineage(String other) {
        return new Identity(other, origin, timeline, clusterId, revision, hasLeader, members);
    }

    /** A member that is behind may lack the lineage, and takes the cluster id for the origin. */
    boolean mayBeSameCluster(Identity other) {
        boolean mayHaveSameLineage = lineage.equals(other.lineage) || lineage.isEmpty() || other.lineage.isEmpty();
        return mayHaveSameLineage && (origin == other.origin || clusterId == other.clusterId);
    }

    boolean isLaterThan(Identity other) {
        // Two groups that cannot hear each other may begin the same timeline, and then the higher cluster id wins.
        // Without a leader, a member with another id may only be on its way to the next timeline.
        boolean winsTie = hasLeader && Long.compareUnsigned(clusterId, other.clusterId) > 0;
        return timeline > other.timeline || timeline == other.timeline && winsTie;
    }

    @Override
    public String toString() {
        return "lineage " + (lineage.isEmpty() ? "none" : lineage) + ", origin " + Long.toHexString(origin) + ", timeline "
            + timeline;
    }
}
