package oarlock.internal.transport;

import static oarlock.internal.Clock.LONG_AGO;
import static oarlock.internal.Clock.now;

import io.netty.handler.ssl.SslContext;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import oarlock.InvalidException;
import oarlock.OarlockException;
import oarlock.UnknownOutcomeException;
import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.Monitor;
import oarlock.internal.Signal;
import oarlock.internal.settings.Endpoint;
import oarlock.internal.settings.Settings;
import oarlock.internal.settings.Tls;

/** Opens connections, and asks each member for its cluster before it gets any other request. */
final class Dialer {
    private static final int RELEASE_LEVEL = 6;

    private final Settings settings;
    private final Monitor monitor;
    private final Signal closed;
    private final Set<Connection> connections = new HashSet<>();
    private final Map<InetAddress, Long> failedAt = new ConcurrentHashMap<>();

    Dialer(Settings settings, Monitor monitor, Signal closed) {
        this.settings = settings;
        this.monitor = monitor;
        this.closed = closed;
        closed.subscribe(() -> connections.forEach(Connection::destroy));
    }

    Candidate dial(Endpoint endpoint, long timeoutMs) {
        closed.throwIfRaised();
        Connection connection = monitor.outside(() -> {
            SslContext tls = endpoint.isSecure() ? reloadTls() : null;
            return new Connection(endpoint, chooseAddress(endpoint), tls, monitor);
        });
        connections.removeIf(Connection::isUnused);
        connections.add(connection);
        if (closed.isRaised()) connection.destroy();

        Identity identity = Identity.parse(greet(connection, "Identity/Identify", timeoutMs));
        return new Candidate(connection, identity, settings.endpoints().contains(endpoint));
    }

    /** Throws if the cluster lacks calls that this client needs. Otherwise returns the header of the member's response. */
    Json checkReleaseLevel(Connection connection, long timeoutMs) {
        Json features = greet(connection, "Features/Get", timeoutMs);
        long level = features.number("release_level");
        if (level >= RELEASE_LEVEL) return features.get("header");

        // The error is temporary, because the level of a new cluster rises only after its first election.
        connection.destroy();
        throw Errors.unavailable("this client needs release level " + RELEASE_LEVEL + ", but " + connection.endpoint
            + " has level " + level + ". Upgrade all members to Oarlock 0.6 or later, and check with `oarlock status` "
            + "that they have a leader and nothing holds the upgrade");
    }

    /** Makes the next connection to the same name prefer another address. */
    void noteFailure(Connection connection) {
        failedAt.put(connection.address, now());
    }

    /** Loads files that were valid when the client was built. A failure may pass, so it must not end views and watches. */
    private SslContext reloadTls() {
        try {
            return Tls.load(settings.cluster());
        } catch (InvalidException beingReplaced) {
            throw Errors.unavailable(beingReplaced.getMessage());
        }
    }

    private InetAddress chooseAddress(Endpoint endpoint) {
        try {
            List<InetAddress> addresses = List.of(InetAddress.getAllByName(endpoint.host()));
            return Collections.min(addresses, Comparator.comparing(address -> failedAt.getOrDefault(address, LONG_AGO)));
        } catch (UnknownHostException error) {
            throw Errors.unavailable("cannot resolve " + error.getMessage() + ". Check the endpoints (OARLOCK_ENDPOINTS)");
        }
    }

    /** Makes a request without credentials, because the member may be a stranger's. Closes a connection that fails. */
    private Json greet(Connection connection, String method, long timeoutMs) {
        try (Exchange exchange = connection.begin(method, Json.EMPTY, Map.of(), false, null)) {
            return exchange.response(timeoutMs);
        } catch (OarlockException error) {
            noteFailure(connection);
            connection.destroy();
            if (Errors.isFromMember(error) && !(error instanceof UnknownOutcomeException)) throw error;
            if (error.code().equals(Responses.NO_API)) throw error;
            throw Errors.unavailable(error.getMessage().strip() + adviceFor(connection.endpoint, error.getMessage()));
        }
    }

    static String adviceFor(Endpoint endpoint, String failure) {
        if (failure.contains("refused")) return ". Check the endpoints (OARLOCK_ENDPOINTS)";
        if (failure.contains("not an SSL/TLS record")) return ". If the member has no TLS, use http://";
        if (failure.contains("Received fatal alert")) {
            // A member's peer port also refuses a client's certificate.
            return ". Check cert and cert-key (OARLOCK_CERT and OARLOCK_CERT_KEY), and that the endpoint is a client port";
        }
        if (failure.contains("PKIX") || failure.contains("matching")) return ". Check cacert (OARLOCK_CACERT), and the host name";
        if (endpoint.isSecure() || failure.contains("in time")) return "";
        return ". If the member expects TLS, use https:// and cacert. A proxy must pass TCP or HTTP/2";
    }
}
