package oarlock.internal;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import oarlock.Bytes;
import oarlock.Change;
import oarlock.KeyCache;
import oarlock.KeyValue;
import oarlock.KeyValues;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Follower;

/** A copy of the keys with a prefix. */
public class CacheView extends View implements KeyCache {
    private final Map<Bytes, KeyValue> content = new TreeMap<>();
    private final WatchPosition position = new WatchPosition();
    /** The records of a resync that is not complete yet. */
    private final List<KeyValue> resynced = new ArrayList<>();

    CacheView(ClientState client, String prefix) {
        super(client, prefix);
    }

    public static KeyCache open(ClientState client, String prefix) {
        CacheView view = new CacheView(client, prefix);
        view.open();
        return view;
    }

    @Override
    public Optional<KeyValue> get(String key) {
        return read(() -> Optional.ofNullable(content.get(Bytes.of(key))));
    }

    @Override
    public List<KeyValue> entries() {
        return read(() -> List.copyOf(content.values()));
    }

    @Override
    void follow() {
        try (Follower stream = new Follower(client.transport, "Watch/Watch", new CallSettings().until(stopped), this::request)) {
            stream.onNewGeneration(() -> position.nextRevision = 0);
            while (true) apply(stream.next().get("frame"));
        }
    }

    private Json request() {
        resynced.clear();
        if (position.nextRevision == 0) {
            KeyValues present = Keys.readPrefix(client.transport, Bytes.of(name), new CallOptions());
            position.nextRevision = present.revision() + 1;
            replace(present.entries());
        }
        return position.request(Json.object("range", Keys.prefix(Bytes.of(name)), "resync", true));
    }

    private void apply(Json frame) {
        position.advance(frame);
        if (frame.has("resync")) {
            for (Json record : frame.get("resync").list("records")) resynced.add(Keys.parse(record));
            if (!frame.get("resync").flag("last")) return;
            replace(resynced);
            resynced.clear();
        } else if (frame.has("events")) {
            for (Json event : frame.get("events").list("events")) {
                Change change = KeySubscription.parse(event);
                if (change.deleted()) content.remove(change.entry().key());
                else content.put(change.entry().key(), change.entry());
            }
            publish();
        } else if (!frame.has("created")) {
            // A member without a majority accepts a watch, but sends no heartbeats.
            confirm();
        }
    }

    private void replace(List<KeyValue> entries) {
        content.clear();
        for (KeyValue entry : entries) content.put(entry.key(), entry);
        publish();
    }
}
