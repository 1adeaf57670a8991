package oarlock.internal.settings;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.netty.handler.ssl.ApplicationProtocolConfig;
import io.netty.handler.ssl.SslContext;
import io.netty.handler.ssl.SslContextBuilder;
import io.netty.handler.ssl.SslProvider;
import io.netty.handler.ssl.util.InsecureTrustManagerFactory;
import java.io.ByteArrayInputStream;
import java.io.InputStream;
import javax.net.ssl.SSLException;
import oarlock.internal.Errors;

/** Loads the PEM files of TLS. */
public final class Tls {
    private Tls() {}

    public static SslContext load(ClusterSettings cluster) {
        SslContextBuilder builder = SslContextBuilder.forClient()
            .sslProvider(SslProvider.JDK)
            .endpointIdentificationAlgorithm("HTTPS")
            .applicationProtocolConfig(new ApplicationProtocolConfig(
                ApplicationProtocolConfig.Protocol.ALPN,
                ApplicationProtocolConfig.SelectorFailureBehavior.NO_ADVERTISE,
                ApplicationProtocolConfig.SelectedListenerFailureBehavior.ACCEPT,
                "h2"));

        if (cluster.hasAny(Setting.INSECURE_SKIP_TLS_VERIFY)) {
            builder.trustManager(InsecureTrustManagerFactory.INSTANCE).endpointIdentificationAlgorithm(null);
        } else if (cluster.hasAny(Setting.CACERT)) {
            try {
                builder.trustManager(open(cluster, Setting.CACERT));
            } catch (IllegalArgumentException malformed) {
                throw Errors.invalidSetting(cluster.get(Setting.CACERT) + " has no certificate in PEM format");
            }
        }

        try {
            if (cluster.hasAny(Setting.CERT)) builder.keyManager(open(cluster, Setting.CERT), open(cluster, Setting.CERT_KEY));
            return builder.build();
        } catch (IllegalArgumentException | SSLException error) {
            throw Errors.invalidSetting(
                "cannot use the certificate " + cluster.get(Setting.CERT) + " with the key " + cluster.get(Setting.CERT_KEY)
                + ": " + error.getMessage()
                + " The key must begin with BEGIN PRIVATE KEY; `openssl pkcs8 -topk8 -nocrypt` converts it");
        }
    }

    private static InputStream open(ClusterSettings cluster, Setting file) {
        return new ByteArrayInputStream(cluster.readFile(file).getBytes(UTF_8));
    }
}
