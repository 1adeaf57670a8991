package oarlock.internal.transport;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.util.UUID;
import java.util.function.Function;
import oarlock.Bytes;
import oarlock.NotProposedException;
import oarlock.OarlockException;
import oarlock.UnknownOutcomeException;
import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.Monitor;
import oarlock.internal.Signal;
import oarlock.internal.settings.Endpoint;
import oarlock.internal.settings.Settings;

/** The client's way to the cluster: reads, writes that happen at most once, and the discovery of members. */
public final class Transport {
    public static final Json STALE = Json.object("consistency", "SERIALIZABLE");
    private static final long DISCOVERY_INTERVAL_MS = 30_000;
    private static final long SITE_CHECK_INTERVAL_MS = 5000;

    public final Settings settings;
    public final Monitor monitor;
    public final Signal closed = new Signal();
    public final Connector connector;
    public final Login login;
    private long nextDiscoveryAt;

    public Transport(Settings settings, Monitor monitor) {
        this.settings = settings;
        this.monitor = monitor;
        connector = new Connector(settings, monitor, closed);
        login = new Login(this);
    }

    public static Bytes randomKey() {
        return Bytes.of(UUID.randomUUID().toString());
    }

    /** Runs the attempts of a call that changes nothing, so that its outcome is never unknown. */
    public <T> T withoutEffect(CallSettings call, Function<Attempt, T> send) {
        try {
            return new Call(this, call).run(send);
        } catch (UnknownOutcomeException error) {
            throw new NotProposedException(error.getMessage(), error.code().isEmpty() ? Errors.UNAVAILABLE : error.code());
        }
    }

    public Json read(String method, Json request, CallSettings call) {
        return read(method, request, Json.EMPTY, call);
    }

    public Json read(String method, Json request, Json options, CallSettings call) {
        return withoutEffect(call, attempt ->
            exchange(attempt, method, request.with("options", options.with("timeout_ms", attempt.serverTimeoutMs()))));
    }

    /** Makes a call whose repetition does no harm. */
    public Json repeatable(String method, Json request, CallSettings call) {
        return withoutEffect(call, attempt -> exchange(attempt, method, request));
    }

    /** Makes a write that happens at most once. */
    public Json write(String method, Json request, CallSettings call) {
        return new Write(this, call).run(method, request);
    }

    /** Takes note of a message that shows that the member works. */
    public void noteSuccess(Link link, Json message) {
        connector.noteSuccess(link, message);
        if (link.generation.logTimeMs() == 0) link.generation.noteLogTime(message.get("header"));
        if (!settings.discovers() || now() < nextDiscoveryAt) return;
        nextDiscoveryAt = FOREVER;
        monitor.spawn(this::discover);
    }

    Json exchange(Attempt attempt, String method, Json request) {
        Json response = attempt.send(method, request);
        noteSuccess(attempt.link, response);
        return response;
    }

    private void discover() {
        Generation generation = connector.generation();
        try {
            Json members =
                read("Cluster/ListMembers", Json.EMPTY, STALE, new CallSettings().extraMs(CallSettings.BACKGROUND_EXTRA_MS));
            if (generation == connector.generation()) connector.members.learn(members);
            returnToOwnSite();
        } catch (OarlockException error) {
            // The client goes on with the endpoints that it knows.
        }
        nextDiscoveryAt = now() + (connector.members.nearer().isEmpty() ? DISCOVERY_INTERVAL_MS : SITE_CHECK_INTERVAL_MS);
    }

    private void returnToOwnSite() {
        for (Endpoint endpoint : connector.members.nearer()) {
            Link link = null;
            try {
                link = connector.openLink(endpoint, Connector.FIRST_ATTEMPT_MS);
                // A linearizable read shows that the member reaches its leader.
                new Attempt(link, login.token(), Connector.FIRST_ATTEMPT_MS, new CallSettings()).send(
                    "Cluster/ListMembers", Json.EMPTY);
                connector.moveTo(link);
                return;
            } catch (OarlockException error) {
                if (link != null) link.connection.destroy();
            }
        }
    }
}
