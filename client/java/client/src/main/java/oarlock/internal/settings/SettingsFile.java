package oarlock.internal.settings;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import oarlock.internal.Errors;
import org.tomlj.Toml;
import org.tomlj.TomlArray;
import org.tomlj.TomlParseResult;
import org.tomlj.TomlTable;

/** The command line's settings file. Its errors name the setting, and never quote a value, which may be a secret. */
final class SettingsFile {
    private final Path folder;
    private final Map<String, ClusterSettings> contexts = new TreeMap<>();
    private final String defaultName;
    /** The settings outside of all contexts, or null. */
    private final ClusterSettings unnamed;

    SettingsFile(String path, String text) {
        folder = Path.of(path).toAbsolutePath().getParent();
        TomlParseResult file = Toml.parse(text);
        if (file.hasErrors()) {
            // The parser's own message quotes the line.
            int line = file.errors().get(0).position().line();
            throw Errors.invalidSetting("line " + line + ": this is not TOML; write each setting once, as NAME = \"TEXT\"");
        }

        Map<String, Object> outside = new HashMap<>(file.toMap());
        Object sections = Objects.requireNonNullElse(outside.remove("contexts"), Toml.parse(""));
        Object name = Objects.requireNonNullElse(outside.remove("context"), "");
        boolean isWellFormed =
            sections instanceof TomlTable all && all.toMap().values().stream().allMatch(TomlTable.class::isInstance);
        if (!isWellFormed || !(name instanceof String)) {
            throw Errors.invalidSetting("begin each context with [contexts.NAME], and name the default as context = \"NAME\"");
        }
        ((TomlTable) sections).toMap().forEach((key, table) -> contexts.put(key, parse(((TomlTable) table).toMap())));

        defaultName = (String) name;
        unnamed = outside.isEmpty() ? null : parse(outside);
        if (unnamed != null && !defaultName.isEmpty()) {
            throw Errors.invalidSetting("with a default context, the settings outside of [contexts.NAME] would never be used");
        }
    }

    /**
     * Returns the cluster that is meant, or nothing if the endpoints are those of another one.
     *
     * @param endpoints the endpoints from the program or the variables, or null
     * @param context the context from the program or the variables, or null
     * @param isBinding true if the program has named the context, so that no other one may be used
     */
    Optional<ClusterSettings> choose(String endpoints, String context, boolean isBinding) {
        String choices = contexts.isEmpty() ? "add a [contexts.NAME]" : "choose one of: " + String.join(", ", contexts.keySet());
        String name = context == null ? defaultName : context;
        ClusterSettings chosen = name.isEmpty() ? unnamed : contexts.get(name);
        if (chosen == null && !name.isEmpty()) throw Errors.invalidSetting("there is no context \"" + name + "\"; " + choices);
        if (chosen == null && endpoints == null && !contexts.isEmpty()) {
            throw Errors.invalidSetting("no context is the default; in the setting context or in OARLOCK_CONTEXT, " + choices);
        }

        Optional<ClusterSettings> cluster = Optional.ofNullable(chosen).flatMap(listed -> narrow(listed, endpoints));
        if (cluster.isPresent()) return cluster;
        if (isBinding) throw Errors.invalidSetting("the context \"" + name + "\" lacks one of the given endpoints");
        List<ClusterSettings> fitting = contexts.values().stream().flatMap(other -> narrow(other, endpoints).stream()).toList();
        return fitting.size() == 1 ? Optional.of(fitting.get(0)) : Optional.empty();
    }

    /** Returns a cluster of the file with only these endpoints, or nothing if one is not among its own. */
    private static Optional<ClusterSettings> narrow(ClusterSettings cluster, String endpoints) {
        if (endpoints == null) return Optional.of(cluster);
        List<String> matches = new ArrayList<>();
        for (String word : Endpoint.split(endpoints)) {
            // With another scheme it is another endpoint: a password that is meant for TLS must not be sent without it.
            Optional<Endpoint> match =
                cluster.endpoints().stream().filter(listed -> listed.equals(Endpoint.parse(word, listed.isSecure()))).findFirst();
            if (match.isEmpty()) return Optional.empty();
            matches.add(match.get().toString());
        }
        ClusterSettings narrowed = cluster.copy();
        narrowed.set(Setting.ENDPOINTS, String.join(",", matches));
        return Optional.of(narrowed);
    }

    private ClusterSettings parse(Map<String, Object> table) {
        ClusterSettings cluster = new ClusterSettings();
        Set<Setting> seen = new HashSet<>();
        table.forEach((key, value) -> {
            Setting setting = settingOf(key.replace('_', '-'));
            if (!seen.add(setting)) throw Errors.invalidSetting(setting + " is given twice, with - and with _");
            cluster.set(setting, textOf(setting, value));
        });
        cluster.checkCombination();
        return cluster.copy();
    }

    private static Setting settingOf(String name) {
        if (name.equals("context")) throw Errors.invalidSetting("context must come before the first [contexts.NAME]");
        return Stream.of(Setting.values()).filter(setting -> setting.toString().equals(name)).findFirst().orElseThrow(
            () -> Errors.invalidSetting("unknown setting \"" + name + "\"; the settings are " + List.of(Setting.values())));
    }

    private String textOf(Setting setting, Object value) {
        if (setting == Setting.ENDPOINTS) {
            List<Object> words = value instanceof TomlArray array ? array.toList() : List.of(value);
            String text = words.stream().map(Object::toString).collect(Collectors.joining(","));
            if (words.stream().allMatch(String.class::isInstance) && !Endpoint.split(text).isEmpty()) return text;
            throw Errors.invalidSetting("endpoints must be http:// or https:// URLs, such as [\"https://10.0.0.1:2379\"]");
        }
        if (setting == Setting.INSECURE_SKIP_TLS_VERIFY) {
            if (value instanceof Boolean) return value.toString();
            throw Errors.invalidSetting(setting + " must be true or false, without quotes");
        }
        if (!(value instanceof String text)) throw Errors.invalidSetting(setting + " must be a string in quotes");
        if (!setting.isPath() || text.isEmpty()) return text;
        return folder.resolve(text.startsWith("~/") ? System.getProperty("user.home") + text.substring(1) : text).toString();
    }
}
