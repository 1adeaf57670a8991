package oarlock.internal;

import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import oarlock.Instance;
import oarlock.KeyValue;
import oarlock.Resolver;

/** A copy of the instances of a service. Each has one key with JSON. */
public final class ResolverView extends CacheView implements Resolver {
    private static final Pattern NAME = Pattern.compile("[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?");
    private List<Instance> parsed;

    private ResolverView(ClientState client, String service) {
        super(client, "/oarlock/services/" + service + "/");
    }

    public static Resolver resolve(ClientState client, String service) {
        if (!NAME.matcher(service).matches()) {
            throw Errors.invalidArgument(
                "service is \"" + service + "\"; it must have 1 to 63 of a-z, 0-9 and hyphens, with no hyphen at either end");
        }
        ResolverView view = new ResolverView(client, service);
        view.open();
        return view;
    }

    @Override
    public List<Instance> all() {
        return read(() -> {
            if (parsed == null) parsed = entries().stream().flatMap(entry -> parse(entry).stream()).toList();
            return parsed;
        });
    }

    @Override
    void publish() {
        parsed = null;
        super.publish();
    }

    /** Returns nothing for a record that is no instance. Anybody may write any value below the registry's prefix. */
    private Optional<Instance> parse(KeyValue entry) {
        String instance = entry.key().toString().substring(name.length());
        Json record = Json.parse(entry.value().toArray()).orElse(Json.EMPTY);
        if (!NAME.matcher(instance).matches() || !record.has("address")) return Optional.empty();
        try {
            return Optional.of(new Instance(
                instance, field(record, "address", String.class, ""), field(record, "port", Integer.class, 0),
                table(record, "ports", Integer.class), field(record, "zone", String.class, ""),
                field(record, "weight", Integer.class, 100),
                record.list("tags").stream().map(tag -> (String) tag.value()).toList(),
                table(record, "metadata", String.class),
                Instance.Status.valueOf(field(record, "health", String.class, "passing").toUpperCase(Locale.ROOT)),
                field(record, "health_reason", String.class, "")));
        } catch (RuntimeException malformed) {
            return Optional.empty();
        }
    }

    private static <T> T field(Json record, String field, Class<T> type, T fallback) {
        return record.has(field) ? type.cast(record.get(field).value()) : fallback;
    }

    private static <T> Map<String, T> table(Json record, String field, Class<T> type) {
        Map<String, T> table = new HashMap<>();
        record.get(field).fields().forEach((key, value) -> table.put(key.toString(), type.cast(value)));
        return table;
    }
}
