package oarlock.internal.settings;

import java.util.Locale;

/** The settings of one cluster. Each has the same name in the variables, in the settings file and in Spring's properties. */
public enum Setting {
    ENDPOINTS, LINEAGE, CACERT, CERT, CERT_KEY, INSECURE_SKIP_TLS_VERIFY,
    USER, PASSWORD, PASSWORD_FILE, AUTH_JWT_TOKEN, TOKEN_FILE;

    String variable() {
        return "OARLOCK_" + name();
    }

    boolean isPath() {
        return this == CACERT || this == CERT || this == CERT_KEY || this == PASSWORD_FILE || this == TOKEN_FILE;
    }

    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
