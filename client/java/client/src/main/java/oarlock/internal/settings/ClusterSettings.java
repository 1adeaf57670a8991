package oarlock.internal.settings;

import static java.nio.charset.StandardCharsets.UTF_8;
import static oarlock.internal.settings.Setting.AUTH_JWT_TOKEN;
import static oarlock.internal.settings.Setting.CACERT;
import static oarlock.internal.settings.Setting.CERT;
import static oarlock.internal.settings.Setting.CERT_KEY;
import static oarlock.internal.settings.Setting.ENDPOINTS;
import static oarlock.internal.settings.Setting.INSECURE_SKIP_TLS_VERIFY;
import static oarlock.internal.settings.Setting.LINEAGE;
import static oarlock.internal.settings.Setting.PASSWORD;
import static oarlock.internal.settings.Setting.PASSWORD_FILE;
import static oarlock.internal.settings.Setting.TOKEN_FILE;
import static oarlock.internal.settings.Setting.USER;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.util.EnumMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import oarlock.internal.Errors;

/** The way to one cluster, as far as the program, the variables or a settings file give it. Errors never quote a secret. */
public final class ClusterSettings {
    private static final Set<String> FALSE_WORDS = Set.of("0", "f", "false", "n", "no", "off");
    private final Map<Setting, String> values = new EnumMap<>(Setting.class);

    static ClusterSettings inVariables(Map<String, String> environment) {
        ClusterSettings cluster = new ClusterSettings();
        for (Setting setting : Setting.values()) cluster.set(setting, environment.get(setting.variable()));
        return cluster.copy();
    }

    /** Sets a value. A blank one counts as missing, as an empty variable does. */
    public void set(Setting setting, String value) {
        boolean isMissing = value == null || value.isBlank()
            || setting == INSECURE_SKIP_TLS_VERIFY && FALSE_WORDS.contains(value.strip().toLowerCase(Locale.ROOT));
        values.compute(setting, (key, former) -> isMissing ? null : value);
    }

    public String get(Setting setting) {
        return values.get(setting);
    }

    public boolean hasAny(Setting... settings) {
        return Stream.of(settings).anyMatch(values::containsKey);
    }

    /** Returns a copy in which a user of the form {@code NAME:PASSWORD} is split. */
    ClusterSettings copy() {
        ClusterSettings copy = new ClusterSettings();
        copy.values.putAll(values);
        String[] login = values.getOrDefault(USER, "").split(":", 2);
        copy.set(USER, login[0]);
        if (login.length == 2 && !login[1].isEmpty()) {
            copy.set(PASSWORD, login[1]);
            copy.set(PASSWORD_FILE, null);
        }
        return copy;
    }

    /** Returns a copy that a source of lower rank has completed. A certificate and a login each come from one source. */
    ClusterSettings completedBy(ClusterSettings lower) {
        ClusterSettings merged = copy();
        merged.take(lower, ENDPOINTS, LINEAGE);
        if (!hasAny(CACERT)) merged.take(lower, CACERT, INSECURE_SKIP_TLS_VERIFY);
        if (!hasAny(CERT, CERT_KEY)) merged.take(lower, CERT, CERT_KEY);

        boolean isOtherUser = hasAny(USER) && lower.hasAny(USER) && !merged.get(USER).equals(lower.get(USER));
        if (hasAny(AUTH_JWT_TOKEN, TOKEN_FILE) || isOtherUser) return merged;
        if (!hasAny(USER, PASSWORD, PASSWORD_FILE)) merged.take(lower, AUTH_JWT_TOKEN, TOKEN_FILE);
        merged.take(lower, USER);
        // The command line ignores a password without a user, too.
        if (merged.hasAny(USER) && !merged.hasAny(PASSWORD, PASSWORD_FILE)) merged.take(lower, PASSWORD, PASSWORD_FILE);
        return merged;
    }

    void take(ClusterSettings source, Setting... settings) {
        for (Setting setting : settings) values.computeIfAbsent(setting, source::get);
    }

    /** Returns the distinct endpoints. Those without a scheme get TLS if any of its settings is there. */
    List<Endpoint> endpoints() {
        boolean hasTls = hasAny(CACERT, CERT, CERT_KEY, INSECURE_SKIP_TLS_VERIFY);
        List<String> words = Endpoint.split(values.getOrDefault(ENDPOINTS, "127.0.0.1:2379"));
        if (words.isEmpty()) throw Errors.invalidSetting("endpoints has no address; leave it out to use OARLOCK_ENDPOINTS");
        return words.stream().map(word -> Endpoint.parse(word, hasTls)).distinct().toList();
    }

    /** Returns the pinned lineage, or null. */
    public String lineage() {
        if (!hasAny(LINEAGE)) return null;
        String lineage = get(LINEAGE).strip().toLowerCase(Locale.ROOT);
        if (lineage.matches("[0-9a-f]{32}")) return lineage;
        throw Errors.invalidSetting("lineage must have 32 hexadecimal digits, as `oarlock status -o json` shows it");
    }

    /** Throws if settings contradict each other, or if one lacks its partner. */
    void checkCombination() {
        lineage();
        need(CERT, CERT_KEY);
        need(CERT_KEY, CERT);
        need(PASSWORD, USER);
        need(PASSWORD_FILE, USER);
        exclude(PASSWORD, PASSWORD_FILE);
        exclude(USER, AUTH_JWT_TOKEN, TOKEN_FILE);
    }

    /** Reads the file that a setting names. It is read for each use, so that it can be replaced while the program runs. */
    public String readFile(Setting setting) {
        return readText(get(setting), setting.toString());
    }

    /** Returns a secret from its file, or else from its own setting; null if there is neither. */
    public String secret(Setting direct, Setting file) {
        if (!hasAny(file)) return get(direct);
        String text = readFile(file).replaceFirst("[\\r\\n]+$", "");
        if (text.isEmpty()) throw Errors.invalidSetting("the " + file + " " + get(file) + " is empty");
        return text;
    }

    static String readText(String path, String description) {
        try (InputStream file = new FileInputStream(path)) {
            return new String(file.readAllBytes(), UTF_8).replaceFirst("^\\x{feff}", "");
        } catch (IOException error) {
            throw Errors.invalidSetting("cannot read the " + description + " " + error.getMessage());
        }
    }

    private void need(Setting setting, Setting partner) {
        if (!hasAny(setting) || hasAny(partner)) return;
        throw Errors.invalidSetting(setting + " needs " + partner + " (" + partner.variable() + "), too");
    }

    private void exclude(Setting... group) {
        List<String> present = Stream.of(group).filter(values::containsKey).map(Setting::toString).toList();
        if (present.size() > 1) throw Errors.invalidSetting(String.join(" and ", present) + " exclude each other");
    }
}
