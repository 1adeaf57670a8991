package oarlock.internal.settings;

import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import oarlock.internal.Errors;

/** A member's URL in its canonical form. An IPv6 address has no brackets. */
public record Endpoint(boolean isSecure, String host, int port) {
    private static final Pattern FORM = Pattern.compile("(?:(https?)://)?(?:\\[([0-9a-f:.]+)]|([\\w.-]+))(?::(\\d{1,5}))?/*");

    public static Endpoint parse(String text, boolean isSecureByDefault) {
        Matcher parts = FORM.matcher(text.toLowerCase(Locale.ROOT));
        if (parts.matches()) {
            String scheme = parts.group(1);
            boolean isSecure = scheme == null ? isSecureByDefault : scheme.equals("https");
            int portOfScheme = isSecure ? 443 : 80;
            int defaultPort = scheme == null ? 2379 : portOfScheme;
            int port = parts.group(4) == null ? defaultPort : Integer.parseInt(parts.group(4));
            String host = parts.group(2) == null ? parts.group(3) : parts.group(2);
            if (port > 0 && port < 65_536) return new Endpoint(isSecure, host, port);
        }
        throw Errors.invalidSetting(
            "endpoint \"" + text + "\" is not an address such as 10.0.0.1:2379, [::1]:2379 or https://host:2379");
    }

    static List<String> split(String text) {
        // A password may contain a comma, and a later error would show its first part.
        if (text.contains("@")) throw Errors.invalidSetting("an endpoint cannot contain a login; set user and password");
        return Stream.of(text.split("[\\s,]+")).filter(word -> !word.isEmpty()).toList();
    }

    public String scheme() {
        return isSecure ? "https" : "http";
    }

    public String authority() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }

    @Override
    public String toString() {
        return scheme() + "://" + authority();
    }
}
