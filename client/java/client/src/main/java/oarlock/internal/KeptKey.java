package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import oarlock.Bytes;
import oarlock.EphemeralKey;

/** A key that exists while its program runs. */
public final class KeptKey extends KeptRecord<Bytes> implements EphemeralKey {
    private final Json range;
    /** The sessions that may own the key because of this object. */
    private final Set<Session> owners = new LinkedHashSet<>();
    private Session writtenUnder;

    private KeptKey(ClientState client, String key) {
        super(client, "the ephemeral key " + key);
        range = Keys.single(Bytes.of(key));
    }

    public static EphemeralKey create(ClientState client, String key, String value) {
        KeptKey kept = new KeptKey(client, key);
        kept.open(Bytes.of(value));
        return kept;
    }

    @Override
    public void set(String value) {
        write(latest -> Bytes.of(value));
    }

    @Override
    void sync(Session session, Bytes value, boolean isAwaited, Signal interruption) {
        if (!isAwaited && session == writtenUnder) {
            client.monitor.sleep(FOREVER, interruption);
            return;
        }
        // A new cluster may give the same ids to other clients.
        owners.removeIf(earlier -> !earlier.generation.hasSameDataAs(session.generation));
        owners.add(session);

        // The first write replaces an earlier run of the program. Later ones never replace a successor.
        Json put = Json.object("put", range.with("value", value, "owner", session.id));
        boolean isWritten = false;
        while (!isWritten) isWritten = txn(session, writtenUnder == null ? List.of() : List.of(unchangedIfOwn(session)), put);
        writtenUnder = session;
        owners.retainAll(Set.of(session));
    }

    @Override
    void remove(Session session) {
        // A first write that was refused has written nothing.
        if (writtenUnder == null) return;
        Json delete = Json.object("delete", Json.object("range", range));
        for (Session owner : owners) txn(session, List.of(Json.object("range", range, "owner", owner.id)), delete);
    }

    private static boolean txn(Session session, List<Json> conditions, Json operation) {
        Json request = Json.object("txn", Json.object("compare", conditions, "then", List.of(operation)));
        return session.writeUntilDecided("Kv/Txn", request).get("result").flag("succeeded");
    }

    /** Returns the condition that the key stays as it is. Ends this object if the key is somebody else's. */
    private Json unchangedIfOwn(Session session) {
        List<Json> records = client.transport.read("Kv/Range", Json.object("range", range), session.call()).list("records");
        if (records.isEmpty()) return Json.object("range", range, "mod_revision", 0);
        Json current = records.get(0);
        if (owners.stream().noneMatch(owner -> owner.id.equals(current.text("owner")))) {
            throw giveUp("somebody else has taken over " + description, "KEY_EXISTS");
        }
        return Json.object("range", range, "mod_revision", current.number("mod_revision"));
    }
}
