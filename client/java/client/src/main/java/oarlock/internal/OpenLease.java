package oarlock.internal;

import oarlock.Lease;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Generation;

/** A session without keep-alives. */
final class OpenLease implements Lease {
    private final ClientState client;
    private final Generation generation;
    private final Json opened;

    OpenLease(ClientState client, Generation generation, Json opened) {
        this.client = client;
        this.generation = generation;
        this.opened = opened;
    }

    @Override
    public long id() {
        return opened.number("session");
    }

    @Override
    public void revoke() {
        Json request = Json.object("session", opened.text("session"), "secret", opened.text("secret"));
        CallSettings call = new CallSettings().check(used -> {
            if (!used.hasSameDataAs(generation)) {
                throw new RejectedException("the cluster was replaced", Errors.SESSION_NOT_FOUND);
            }
        });
        try {
            client.monitor.run(() -> client.transport.repeatable("Sessions/Close", request, call));
        } catch (OarlockException error) {
            if (!error.code().equals(Errors.SESSION_NOT_FOUND)) throw error;
        }
    }
}
