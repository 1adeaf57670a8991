package oarlock.internal.settings;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import oarlock.ClusterChange;
import oarlock.InvalidException;
import oarlock.internal.Errors;
import oarlock.internal.Log;
import oarlock.internal.transport.Login;

/** The settings that a program has given to the builder. Missing ones are null or zero. */
public final class GivenSettings {
    public final ClusterSettings cluster = new ClusterSettings();
    public String config;
    public String context;
    public long sessionTimeoutMs;
    public long timeoutMs;
    public boolean discovers = true;
    public Consumer<ClusterChange> onClusterChange = change -> { };

    /** Completes and checks the settings: first from the variables, and then from the settings file. */
    public Settings resolve(Map<String, String> environment) {
        // The variables belong to the cluster in OARLOCK_ENDPOINTS, so no password goes to other endpoints.
        ClusterSettings variables = ClusterSettings.inVariables(cluster.hasAny(Setting.ENDPOINTS) ? Map.of() : environment);
        Log log = new Log();
        ClusterSettings chosen = completeFromFile(cluster.completedBy(variables), variables, environment, log);

        chosen.checkCombination();
        if (chosen.hasAny(Setting.USER) && !chosen.hasAny(Setting.PASSWORD, Setting.PASSWORD_FILE)) {
            throw Errors.invalidSetting("user needs password or password-file (OARLOCK_PASSWORD or OARLOCK_PASSWORD_FILE)");
        }
        if (chosen.hasAny(Setting.AUTH_JWT_TOKEN)) Login.parseToken(chosen.get(Setting.AUTH_JWT_TOKEN));
        if (chosen.endpoints().stream().anyMatch(Endpoint::isSecure)) Tls.load(chosen);

        long sessionMs = sessionTimeoutMs == 0 ? Settings.DEFAULT_TIMEOUT_MS : sessionTimeoutMs;
        long callMs = timeoutMs == 0 ? Settings.DEFAULT_TIMEOUT_MS : timeoutMs;
        return new Settings(chosen.endpoints(), chosen, sessionMs, callMs, timeoutMs == 0, discovers, log, onClusterChange);
    }

    /** Returns true if the environment names the cluster, also through a program that passes its variable on. */
    public boolean isFromEnvironment(Map<String, String> environment) {
        if (!cluster.hasAny(Setting.ENDPOINTS)) return true;
        List<String> inVariable = Endpoint.split(environment.getOrDefault(Setting.ENDPOINTS.variable(), ""));
        return Endpoint.split(cluster.get(Setting.ENDPOINTS)).equals(inVariable);
    }

    /** Returns a copy for a cluster without TLS and users. */
    public GivenSettings redirectedTo(String endpoint) {
        GivenSettings copy = new GivenSettings();
        copy.cluster.set(Setting.ENDPOINTS, endpoint);
        copy.sessionTimeoutMs = sessionTimeoutMs;
        copy.timeoutMs = timeoutMs;
        copy.onClusterChange = onClusterChange;
        return copy;
    }

    private ClusterSettings completeFromFile(
        ClusterSettings given, ClusterSettings variables, Map<String, String> environment, Log log) {
        // Spring passes the variables on as settings of the program. They keep their weaker meaning.
        String pathInVariable = environment.getOrDefault("OARLOCK_CONFIG", "");
        String contextInVariable = environment.getOrDefault("OARLOCK_CONTEXT", "").strip();
        boolean hasOwnPath = config != null && !config.isBlank() && !config.equals(pathInVariable);
        boolean hasOwnContext = context != null && !context.isBlank() && !context.strip().equals(contextInVariable);
        String path = hasOwnPath ? config : pathInVariable;
        String name = hasOwnContext ? context : contextInVariable;
        if (path.isBlank() || path.equals("/dev/null")) {
            if (!hasOwnContext) return given;
            throw Errors.invalidSetting("there is no context \"" + name + "\": neither config nor OARLOCK_CONFIG is set");
        }

        String text = ClusterSettings.readText(path, "settings file");
        Optional<ClusterSettings> listed;
        try {
            listed =
                new SettingsFile(path, text).choose(given.get(Setting.ENDPOINTS), name.isEmpty() ? null : name, hasOwnContext);
        } catch (InvalidException error) {
            throw Errors.invalidSetting(path + ": " + error.getMessage());
        }
        if (listed.isEmpty()) {
            if (hasOwnPath) log.warn(path + " is not used, because the endpoints are those of another cluster");
            return given;
        }

        // A password in a variable also counts for the file's user.
        ClusterSettings password = new ClusterSettings();
        if (listed.get().hasAny(Setting.USER)) password.take(variables, Setting.PASSWORD, Setting.PASSWORD_FILE);
        ClusterSettings merged = given.completedBy(password.completedBy(listed.get()));
        merged.set(Setting.ENDPOINTS, listed.get().get(Setting.ENDPOINTS));
        return merged;
    }
}
