package oarlock.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import oarlock.Bytes;

/**
 * An immutable JSON value. The schemas in {@code proto/oarlock/v1} explain the server's fields.
 *
 * <p>The server writes bytes as base64 and 64-bit numbers as strings, and leaves out fields that have their default value. So
 * a missing field reads as an empty string, zero, false or an empty list.
 *
 * @param value a map, a list, a string, a number, a boolean or null; for writing also {@link Bytes} and {@code Json}
 */
public record Json(Object value) {
    public static final Json EMPTY = new Json(Map.of());
    private static final JsonFactory FACTORY = new JsonFactory();

    /** Returns an object with these names and values. Null values are left out. */
    public static Json object(Object... namesAndValues) {
        return EMPTY.with(namesAndValues);
    }

    /** Returns nothing unless the bytes are a JSON object. */
    public static Optional<Json> parse(byte[] text) {
        try (JsonParser parser = FACTORY.createParser(text)) {
            return parser.nextToken() == JsonToken.START_OBJECT ? Optional.of(new Json(read(parser))) : Optional.empty();
        } catch (IOException malformed) {
            return Optional.empty();
        }
    }

    public Json with(Object... namesAndValues) {
        Map<Object, Object> fields = new LinkedHashMap<>(fields());
        for (int index = 0; index < namesAndValues.length; index += 2) {
            if (namesAndValues[index + 1] != null) fields.put(namesAndValues[index], namesAndValues[index + 1]);
        }
        return new Json(fields);
    }

    public Map<?, ?> fields() {
        return value instanceof Map<?, ?> map ? map : Map.of();
    }

    public boolean has(String name) {
        return fields().get(name) != null;
    }

    public Json get(String name) {
        Object field = fields().get(name);
        return field instanceof Json json ? json : new Json(field);
    }

    public String text(String name) {
        return Objects.toString(fields().get(name), "");
    }

    /** Reads a number that has no sign. */
    public long number(String name) {
        return has(name) ? Long.parseUnsignedLong(text(name)) : 0;
    }

    public boolean flag(String name) {
        return Boolean.TRUE.equals(fields().get(name));
    }

    public Bytes bytes(String name) {
        return Bytes.of(Base64.getDecoder().decode(text(name)));
    }

    public List<Json> list(String name) {
        return fields().get(name) instanceof List<?> items ? items.stream().map(Json::new).toList() : List.of();
    }

    /** Returns the revision in a response's header. */
    public long revision() {
        return get("header").number("revision");
    }

    /** Returns the size of all keys, values and payloads in it. */
    public long contentLength() {
        if (value instanceof Json json) return json.contentLength();
        if (value instanceof Bytes bytes) return bytes.length();
        long length = 0;
        for (Object part : value instanceof List<?> items ? items : fields().values()) length += new Json(part).contentLength();
        return length;
    }

    public byte[] toBytes() {
        ByteArrayOutputStream text = new ByteArrayOutputStream(256);
        try (JsonGenerator generator = FACTORY.createGenerator(text)) {
            write(generator, value);
        } catch (IOException impossible) {
            throw new UncheckedIOException(impossible);
        }
        return text.toByteArray();
    }

    @Override
    public String toString() {
        return new String(toBytes(), UTF_8);
    }

    private static Object read(JsonParser parser) throws IOException {
        return switch (parser.currentToken()) {
            case START_OBJECT -> {
                Map<String, Object> fields = new HashMap<>();
                for (String name = parser.nextFieldName(); name != null; name = parser.nextFieldName()) {
                    parser.nextToken();
                    fields.put(name, read(parser));
                }
                yield fields;
            }
            case START_ARRAY -> {
                List<Object> items = new ArrayList<>();
                while (parser.nextToken() != JsonToken.END_ARRAY) items.add(read(parser));
                yield items;
            }
            case VALUE_NUMBER_INT, VALUE_NUMBER_FLOAT -> parser.getNumberValue();
            case VALUE_TRUE, VALUE_FALSE -> parser.getBooleanValue();
            case VALUE_NULL -> null;
            default -> parser.getText();
        };
    }

    private static void write(JsonGenerator generator, Object value) throws IOException {
        if (value instanceof Json json) {
            write(generator, json.value);
        } else if (value instanceof Bytes bytes) {
            generator.writeBinary(bytes.toArray());
        } else if (value instanceof Map<?, ?> fields) {
            generator.writeStartObject();
            for (Map.Entry<?, ?> field : fields.entrySet()) {
                generator.writeFieldName(field.getKey().toString());
                write(generator, field.getValue());
            }
            generator.writeEndObject();
        } else if (value instanceof List<?> items) {
            generator.writeStartArray();
            for (Object item : items) write(generator, item);
            generator.writeEndArray();
        } else {
            generator.writeObject(value);
        }
    }
}
