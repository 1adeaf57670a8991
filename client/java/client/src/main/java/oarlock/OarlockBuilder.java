package oarlock;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import java.util.function.Consumer;
import oarlock.internal.Arguments;
import oarlock.internal.Errors;
import oarlock.internal.settings.GivenSettings;
import oarlock.internal.settings.Setting;

/**
 * The settings of a client. Without endpoints, it reads {@code OARLOCK_ENDPOINTS} and the command line's other variables.
 *
 * <p>Null means that a setting is not given. Files are read again for each new connection or login.
 */
public final class OarlockBuilder {
    private final GivenSettings given = new GivenSettings();

    OarlockBuilder() {}

    /** Sets the members' addresses, such as {@code 10.0.0.1:2379} or {@code https://a:2379,https://b:2379}. */
    public OarlockBuilder endpoints(String... endpoints) {
        String joined = endpoints == null ? null : String.join(",", endpoints);
        // A list that is empty by mistake must not lead to the cluster of the environment.
        if (joined != null && joined.isBlank()) {
            throw Errors.invalidSetting("endpoints is empty; leave it out to use OARLOCK_ENDPOINTS");
        }
        return set(Setting.ENDPOINTS, joined);
    }

    /** Sets the cluster's identity. Do so in production, or the client follows a new cluster at the same addresses. */
    public OarlockBuilder lineage(String lineage) {
        return set(Setting.LINEAGE, lineage);
    }

    /** Sets the PEM file with the certificate of the members' CA. By default the JVM's trust store counts. */
    public OarlockBuilder cacert(Path file) {
        return set(Setting.CACERT, file);
    }

    /** Sets the PEM files with the client's certificate and its unencrypted key in the format PKCS #8. */
    public OarlockBuilder cert(Path certificateFile, Path keyFile) {
        return set(Setting.CERT, certificateFile).set(Setting.CERT_KEY, keyFile);
    }

    /** Accepts any certificate of a member. Only for experiments. */
    public OarlockBuilder insecureSkipTlsVerify(boolean skips) {
        return set(Setting.INSECURE_SKIP_TLS_VERIFY, skips);
    }

    /** Sets the name for the login. It needs {@link #password} or {@link #passwordFile}. */
    public OarlockBuilder user(String name) {
        return set(Setting.USER, name);
    }

    /** Sets the user's password. */
    public OarlockBuilder password(String password) {
        return set(Setting.PASSWORD, password);
    }

    /** Sets the file with the user's password. */
    public OarlockBuilder passwordFile(Path file) {
        return set(Setting.PASSWORD_FILE, file);
    }

    /** Sets a JSON web token for the login. */
    public OarlockBuilder authJwtToken(String token) {
        return set(Setting.AUTH_JWT_TOKEN, token);
    }

    /** Sets the file with a token for the login. It is read again when the cluster refuses the token. */
    public OarlockBuilder tokenFile(Path file) {
        return set(Setting.TOKEN_FILE, file);
    }

    /** Sets the command line's settings file. By default {@code OARLOCK_CONFIG}; without that, the client reads no file. */
    public OarlockBuilder config(Path file) {
        given.config = Objects.toString(file, null);
        return this;
    }

    /** Chooses a cluster in the settings file. By default {@code OARLOCK_CONTEXT}, or the file's default. */
    public OarlockBuilder context(String name) {
        given.context = name;
        return this;
    }

    /** Sets the time until a dead or paused client loses its locks; by default 10 s. */
    public OarlockBuilder sessionTimeout(Duration timeout) {
        given.sessionTimeoutMs = timeout == null ? 0 : Arguments.millis("sessionTimeout", timeout, 1);
        return this;
    }

    /** Sets the limit for a call with its retries; by default 10 s. */
    public OarlockBuilder timeout(Duration timeout) {
        given.timeoutMs = timeout == null ? 0 : Arguments.millis("timeout", timeout, 1);
        return this;
    }

    /** With false, the client uses only the given endpoints, and not the addresses that the members advertise. */
    public OarlockBuilder discover(boolean discovers) {
        given.discovers = discovers;
        return this;
    }

    /** Sets a listener that is called when the client follows a change of its cluster. */
    public OarlockBuilder onClusterChange(Consumer<ClusterChange> listener) {
        given.onClusterChange = Objects.requireNonNull(listener);
        return this;
    }

    /**
     * Returns a client, which connects at its first call.
     *
     * @throws InvalidException if a setting is wrong
     */
    public Oarlock build() {
        return new Oarlock(given);
    }

    private OarlockBuilder set(Setting setting, Object value) {
        given.cluster.set(setting, Objects.toString(value, null));
        return this;
    }
}
