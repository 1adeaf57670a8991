package oarlock.internal.transport;

import java.util.HashMap;
import java.util.Map;
import oarlock.internal.Json;
import oarlock.internal.Signal;

/** One attempt of a call, at one member. */
public final class Attempt {
    /** The server's share of an attempt's time. The rest is for its answer, which says whether anything happened. */
    private static final double SERVER_SHARE = 0.75;

    public final Link link;
    public final long timeoutMs;
    private final CallSettings settings;
    private final Map<String, String> headers = new HashMap<>();

    public Attempt(Link link, String token, long timeoutMs, CallSettings settings) {
        this.link = link;
        this.timeoutMs = timeoutMs;
        this.settings = settings;
        // With this header, any other cluster refuses the request, for example behind a load balancer.
        headers.put(
            "grpc-metadata-oarlock-cluster", link.identity.lineage() + "/" + Long.toUnsignedString(link.identity.clusterId()));
        if (!token.isEmpty()) headers.put("authorization", token);
        if (settings.detectsReuse) headers.put("grpc-metadata-oarlock-detect-reuse", "true");
    }

    public long serverTimeoutMs() {
        return (long) Math.ceil(timeoutMs * SERVER_SHARE) + settings.pollMs;
    }

    public Json send(String method, Json request) {
        Signal signal = settings.pollMs > 0 ? settings.signal : null;
        try (Exchange exchange = link.connection.begin(method, request, headers, false, signal)) {
            return exchange.response(timeoutMs + settings.pollMs);
        }
    }

    public Exchange openStream(String method, Json request) {
        return link.connection.begin(method, request, headers, true, settings.signal);
    }
}
