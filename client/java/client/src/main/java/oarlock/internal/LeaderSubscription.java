package oarlock.internal;

import java.util.Optional;
import oarlock.Bytes;
import oarlock.Leader;

/** The present leader of an election, and then each change. */
public final class LeaderSubscription extends ResumingSubscription<Optional<Leader>> {
    private final String name;
    /** The revision of the last message, or null if the stream must begin with the present leader. */
    private Long after;
    private String clusterId;
    private Leader reported;

    public LeaderSubscription(ClientState client, String name) {
        super(client, "Leaders/FollowLeader");
        this.name = name;
    }

    @Override
    Json request() {
        return Json.object("name", Bytes.of(name), "after", after);
    }

    @Override
    void restart() {
        after = null;
    }

    @Override
    void accept(Json message) {
        String sender = message.get("header").text("cluster_id");
        if (after != null && !sender.equals(clusterId)) {
            // A failover may have lost leaders that the stream has reported.
            restart();
            stream.close();
            return;
        }
        clusterId = sender;
        after = message.revision();

        for (Json state : message.list("leaders")) {
            Leader leader = new Leader(state.bytes("value").toString(), state.number("token"));
            if (!leader.equals(reported)) pending.add(leader.token() == 0 ? Optional.empty() : Optional.of(leader));
            reported = leader;
        }
    }
}
