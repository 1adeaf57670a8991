package oarlock.internal.transport;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import oarlock.InvalidException;
import oarlock.OarlockException;
import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.Outcome;
import oarlock.internal.Pauses;
import oarlock.internal.settings.ClusterSettings;
import oarlock.internal.settings.Setting;

/** The login token that all calls and streams of a client share. */
public final class Login {
    /** The token of a client that has not logged in yet. It keeps the member from using the name in its certificate. */
    private static final String PENDING = "login-pending";
    /** Time for which a refused password is not sent again. Checking one costs a member much processor time. */
    private static final long REFUSED_FOR_MS = 1000;

    private final Transport transport;
    private final ClusterSettings cluster;
    private final Set<OarlockException> awaitingNewFile = Collections.newSetFromMap(new WeakHashMap<>());
    private String current;
    private Outcome<Void> renewal;
    private long refusedUntil;
    private long lifetimeMs = FOREVER;
    private long renewAt = FOREVER;

    Login(Transport transport) {
        this.transport = transport;
        cluster = transport.settings.cluster();
        try {
            current = cluster.hasAny(Setting.USER) ? PENDING : readToken();
        } catch (InvalidException unreadable) {
            // The file may still be created before a token is needed.
            current = PENDING;
        }
    }

    public static String parseToken(String text) {
        String token = text.strip().replaceFirst("^Bearer ", "");
        if (token.matches("[!-~]+")) return token;
        throw Errors.invalidSetting("the login token is empty, or has characters that no token has");
    }

    /** Returns the token at once. One that is near its end is replaced in the background. */
    public String token() {
        if (now() >= renewAt) {
            renewAt = now() + lifetimeMs / 16;
            // A failure matters only once the token is refused, and that call then reports its own.
            transport.monitor.spawn(this::sendPassword);
        }
        return current;
    }

    /** Replaces a refused token. Callers share a renewal that is under way. */
    public Outcome<Void> renew(String refused, OarlockException refusal) {
        if (!current.equals(refused)) return Outcome.done();
        if (renewal == null || renewal.isKnown() && now() >= refusedUntil) {
            renewAt = FOREVER;
            renewal = transport.monitor.spawn(() -> replaceToken(refusal));
        }
        return renewal;
    }

    /** Returns true if a login has failed that can succeed once its password file or token file is replaced. */
    public boolean awaitsNewFile(OarlockException error) {
        return awaitingNewFile.contains(error);
    }

    private void replaceToken(OarlockException refusal) {
        try {
            if (cluster.hasAny(Setting.USER)) {
                sendPassword();
                return;
            }
            // Without a token, the call is just repeated. A member checks a certificate anew for each request, and refuses
            // one that coincides with a change of users or roles.
            String token = readToken();
            if (!token.isEmpty() && token.equals(current)) throw refusal;
            current = token;
        } catch (OarlockException error) {
            if (cluster.hasAny(Setting.USER) && !Errors.isTemporary(error)) refusedUntil = now() + REFUSED_FOR_MS;
            if (cluster.hasAny(Setting.PASSWORD_FILE, Setting.TOKEN_FILE)) awaitingNewFile.add(error);
            throw error;
        }
    }

    private String readToken() {
        String text = cluster.secret(Setting.AUTH_JWT_TOKEN, Setting.TOKEN_FILE);
        return text == null ? "" : parseToken(text);
    }

    private void sendPassword() {
        String password = transport.monitor.outside(() -> cluster.secret(Setting.PASSWORD, Setting.PASSWORD_FILE));
        CallSettings call = new CallSettings().extraMs(Connector.FIRST_ATTEMPT_MS);
        call.isAnonymous = true;
        Json response =
            transport.repeatable("Auth/Login", Json.object("name", cluster.get(Setting.USER), "password", password), call);

        // The token is empty while authentication is off.
        current = response.has("token") ? parseToken(response.text("token")) : PENDING;
        lifetimeMs = response.number("token_lifetime_ms") > 0 ? response.number("token_lifetime_ms") : FOREVER;
        // The moment is random, so that clients that have started together do not log in together again.
        renewAt = now() + Pauses.between(0.5 * lifetimeMs, 0.75 * lifetimeMs);
    }
}
