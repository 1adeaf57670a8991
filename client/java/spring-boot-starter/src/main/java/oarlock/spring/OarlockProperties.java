package oarlock.spring;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import oarlock.Oarlock;
import oarlock.OarlockBuilder;
import oarlock.internal.TestTarget;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties {@code oarlock.*}, which {@link OarlockBuilder} explains. Spring also fills them from the command line's
 * variables, such as {@code OARLOCK_ENDPOINTS}.
 *
 * @param shutdownTimeout the time from the beginning of the application's shutdown until running work loses its holds
 * @param shedlockPrefix the beginning of the keys of ShedLock's locks
 */
@ConfigurationProperties("oarlock")
public record OarlockProperties(
    List<String> endpoints, String lineage, String config, String context,
    String cacert, String cert, String certKey, boolean insecureSkipTlsVerify,
    String user, String password, String passwordFile, String authJwtToken, String tokenFile,
    Duration sessionTimeout, Duration timeout, @DefaultValue("true") boolean discover,
    @DefaultValue("25s") Duration shutdownTimeout, @DefaultValue("/shedlock/") String shedlockPrefix) {

    OarlockBuilder toBuilder() {
        OarlockBuilder builder = Oarlock.builder().sessionTimeout(sessionTimeout).timeout(timeout).discover(discover);
        // In a test, the application's properties may name a real cluster.
        if (TestTarget.IS_ACTIVE) return builder;

        if (endpoints != null && !endpoints.isEmpty()) builder.endpoints(endpoints.toArray(String[]::new));
        return builder.lineage(lineage).config(path(config)).context(context)
            .cacert(path(cacert)).cert(path(cert), path(certKey)).insecureSkipTlsVerify(insecureSkipTlsVerify)
            .user(user).password(password).passwordFile(path(passwordFile)).authJwtToken(authJwtToken).tokenFile(path(tokenFile));
    }

    /** Leaves the secrets out. */
    @Override
    public String toString() {
        return "OarlockProperties[endpoints=" + endpoints + "]";
    }

    private static Path path(String text) {
        return text == null ? null : Path.of(text);
    }
}
