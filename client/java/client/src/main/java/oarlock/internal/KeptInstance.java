package oarlock.internal;

import java.security.SecureRandom;
import java.util.Locale;
import java.util.Objects;
import java.util.Set;
import oarlock.Bytes;
import oarlock.Instance;
import oarlock.Registration;
import oarlock.UnknownOutcomeException;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Transport;

/** The registration of an instance: a loop of {@code Registry.Register}, and {@code Deregister} at its end. */
public final class KeptInstance extends KeptRecord<Instance> implements Registration {
    /** A response, with the sequence and the session of its request. */
    private record Answer(String status, String state, long sequence, Session session) {}

    private static final String REGISTER = "Registry/Register";
    private static final String REPLACED = "REPLACED";

    private final Json names;
    private Instance sent;
    private long sequence;
    private Answer last;

    private KeptInstance(ClientState client, String service, String instance) {
        super(client, "the instance " + service + "/" + instance);
        long process = new SecureRandom().nextLong(1, Long.MAX_VALUE);
        names = Json.object("service", service, "instance", instance, "registration", process);
    }

    public static Registration register(ClientState client, String service, Instance instance) {
        client.stopping.throwIfRaised();
        if (Set.of("0.0.0.0", "::").contains(instance.address())) {
            client.log.warn("the address " + instance.address() + " is only for listening; register one that others can reach");
        }
        KeptInstance kept = new KeptInstance(client, service, instance.name());
        kept.open(instance);
        return kept;
    }

    @Override
    public void setHealth(Instance.Status health, String reason) {
        write(latest -> latest.withHealth(Objects.requireNonNull(health), Objects.requireNonNull(reason)));
    }

    @Override
    void sync(Session session, Instance value, boolean isAwaited, Signal interruption) {
        boolean isDraining = client.stopping.isRaised() && value.health().isUsable();
        Instance record = isDraining ? value.withHealth(Instance.Status.DRAINING, "shutdown") : value;
        if (!record.equals(sent)) sequence++;
        sent = record;

        // After a replacement, the state names revisions and sessions of the former cluster.
        String state = last != null && last.session().generation.hasSameDataAs(session.generation) ? last.state() : "";
        Json request = names.with("record", encode(record), "sequence", sequence, "session", session.id, "state", state);
        boolean hasNews = isAwaited || last == null || last.sequence() != sequence || last.session() != session;
        boolean wasReplaced = last != null && last.status().equals(REPLACED);
        Json response = hasNews ? session.writeUntilDecided(REGISTER, request) : poll(session, request, interruption);
        last = new Answer(response.text("status"), response.text("state"), sequence, session);

        if (last.status().equals("DEREGISTERED")) throw giveUp("an operator has deregistered " + description, "KEY_NOT_FOUND");
        if (!last.status().equals(REPLACED)) return;
        // If the program hears of it, the instance must not return later.
        if (isAwaited) throw giveUp("another process has taken over " + description, "KEY_EXISTS");
        if (!wasReplaced) {
            client.log.warn("another process has registered " + description + "; this one returns when the name is free");
        }
    }

    @Override
    void remove(Session session) {
        // A first call that was refused has written nothing.
        if (last != null) client.transport.repeatable("Registry/Deregister", names.with("session", session.id), session.call());
    }

    /** Waits for a change that an operator or another process makes. */
    private Json poll(Session session, Json request, Signal interruption) {
        Bytes key = Transport.randomKey();
        try {
            CallSettings call = session.call().outlastingPause().key(key).until(interruption).longPoll();
            return session.write(REGISTER, request.with("wait_ms", CallSettings.LONGEST_POLL_MS), call);
        } catch (UnknownOutcomeException error) {
            // The call of a replaced instance can create the record. Without an outcome, it could do so after Deregister.
            if (!last.status().equals(REPLACED)) throw error;
            return session.writeUntilDecided(REGISTER, request, key);
        }
    }

    private static String encode(Instance instance) {
        return Json.object(
            "address", instance.address(), "port", instance.port(), "ports", instance.ports(), "zone", instance.zone(),
            "weight", instance.weight(), "tags", instance.tags(), "metadata", instance.metadata(),
            "health", instance.health().name().toLowerCase(Locale.ROOT), "health_reason", instance.healthReason()).toString();
    }
}
