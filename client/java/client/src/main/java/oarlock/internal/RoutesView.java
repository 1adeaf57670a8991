package oarlock.internal;

import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import oarlock.Bytes;
import oarlock.RejectedException;
import oarlock.Routes;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Follower;

/** A copy of the owners of a pool's shards. */
public final class RoutesView extends View implements Routes {
    /** The member sends a sign of life about every 5 s. */
    private static final long SILENCE_MS = 15_000;
    private final Map<Bytes, Json> members = new HashMap<>();
    private final Map<Bytes, Json> shards = new HashMap<>();
    private int slots;

    private RoutesView(ClientState client, String pool) {
        super(client, pool);
    }

    public static Routes open(ClientState client, String pool) {
        RoutesView view = new RoutesView(client, pool);
        view.open();
        return view;
    }

    @Override
    public int slots() {
        return read(() -> slots);
    }

    @Override
    public Optional<Owner> owner(String shard) {
        return read(() -> Optional.ofNullable(shards.get(Bytes.of(shard))).filter(route -> route.has("instance")).map(route -> {
            Json member = members.getOrDefault(route.bytes("instance"), Json.EMPTY);
            return new Owner(
                route.bytes("instance").toString(), member.text("address"), member.text("zone"), route.number("epoch"));
        }));
    }

    @Override
    void follow() {
        Json request = Json.object("pool", Bytes.of(name));
        Follower stream = new Follower(client.transport, "Pools/Route", new CallSettings().until(stopped), () -> request);
        stream.silenceMs(SILENCE_MS);
        while (true) {
            try {
                apply(stream.next());
            } catch (RejectedException error) {
                if (!hasContent() || !error.reason().equals("POOL_NOT_FOUND")) throw error;
                // The pool was deleted while the stream was disconnected. It may be created again.
                replace(Json.EMPTY);
                publish();
                client.monitor.sleep(Pauses.AFTER_ERROR, stopped);
            }
        }
    }

    private void apply(Json message) {
        Json changes = message.get("changes");
        if (message.has("table")) replace(message.get("table"));
        if (changes.has("founded")) replace(changes.get("founded"));
        for (Json change : changes.list("changes")) {
            if (change.has("member")) members.put(change.get("member").bytes("instance"), change.get("member"));
            if (change.has("member_gone")) members.remove(change.bytes("member_gone"));
            if (change.has("owner")) shards.put(change.get("owner").bytes("shard"), change.get("owner"));
            if (change.has("shard_gone")) shards.remove(change.bytes("shard_gone"));
            if (change.flag("pool_gone")) replace(Json.EMPTY);
        }
        if (message.has("table") || message.has("changes")) publish();
        else confirm();
    }

    private void replace(Json table) {
        slots = (int) table.number("slots");
        members.clear();
        shards.clear();
        for (Json member : table.list("members")) members.put(member.bytes("instance"), member);
        for (Json route : table.list("shards")) shards.put(route.bytes("shard"), route);
    }
}
