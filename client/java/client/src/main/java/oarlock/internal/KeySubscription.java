package oarlock.internal;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Optional;
import java.util.stream.Collectors;
import oarlock.Bytes;
import oarlock.Change;
import oarlock.CompactedException;
import oarlock.KeyValue;
import oarlock.internal.transport.CallSettings;

/** A watch, whose items are the changes of one revision. */
public final class KeySubscription extends ResumingSubscription<List<Change>> {
    private final Json target;
    private final WatchPosition position = new WatchPosition();

    private KeySubscription(ClientState client, Json target, long after) {
        super(client, "Watch/Watch");
        this.target = target;
        position.nextRevision = after + 1;
    }

    public static KeySubscription open(ClientState client, Bytes prefix, CallOptions options) {
        Json range = options.isExact ? Keys.single(prefix) : Keys.prefix(prefix);
        // The stream opens when the program reads it. A write before that must not be missed.
        Json firstKey = Json.object("range", range, "limit", 1, "keys_only", true);
        long after =
            options.after != null ? options.after : client.transport.read("Kv/Range", firstKey, new CallSettings()).revision();
        return new KeySubscription(client, Json.object("range", range, "want_previous", options.wantsPrevious), after);
    }

    @Override
    Json request() {
        return position.request(target);
    }

    @Override
    void restart() {
        throw new CompactedException(
            "the cluster was restored or replaced; read the keys again, and watch from there", "COMPACTED");
    }

    @Override
    void accept(Json message) {
        Json frame = message.get("frame");
        position.advance(frame);
        pending.addAll(frame.get("events").list("events").stream()
            .map(KeySubscription::parse)
            .collect(Collectors.groupingBy(change -> change.entry().modRevision(), LinkedHashMap::new, Collectors.toList()))
            .values());
    }

    static Change parse(Json event) {
        Optional<KeyValue> previous = event.has("previous") ? Optional.of(Keys.parse(event.get("previous"))) : Optional.empty();
        return new Change(Keys.parse(event.get("record")), event.text("kind").equals("DELETE"), previous);
    }
}
