package oarlock.internal;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import oarlock.internal.settings.GivenSettings;

/** Keeps clients away from the cluster that the environment names, while {@code oarlock-junit} is on the class path. */
public final class TestTarget {
    public static final boolean IS_ACTIVE = TestTarget.class.getResource("/oarlock/junit/OarlockExtension.class") != null;
    /** The endpoint while no test cluster runs. No call uses it, and no DNS server resolves the domain. */
    public static final String NO_CLUSTER = "http://no-test-cluster.invalid:2379";
    /** The open test clusters, oldest first, each with the clients that were redirected to it. */
    private static final Map<String, List<ClientState>> CLUSTERS = new LinkedHashMap<>();

    private TestTarget() {}

    public static synchronized void add(String endpoint) {
        CLUSTERS.put(endpoint, new ArrayList<>());
    }

    /** Forgets a cluster, and ends the work of its clients. */
    public static void remove(String endpoint) {
        List<ClientState> clients;
        synchronized (TestTarget.class) {
            clients = Objects.requireNonNullElse(CLUSTERS.remove(endpoint), List.of());
        }
        for (ClientState client : clients) client.monitor.run(client::abandon);
    }

    /** Returns the state with which a client reaches the newest test cluster: its present one, or a new one. */
    public static synchronized ClientState redirect(ClientState present, GivenSettings given) {
        String newest = CLUSTERS.keySet().stream().reduce((earlier, later) -> later).orElseThrow(() -> Errors.invalidSetting(
            "oarlock-junit is on the class path, so this client does not use the cluster that the environment names. Add "
            + "@ExtendWith(OarlockExtension.class) to the test, give the client endpoints of its own, "
            + "or give that artifact the scope test"));
        if (CLUSTERS.get(newest).contains(present)) return present;

        present.abandon();
        ClientState redirected = new ClientState(given.redirectedTo(newest).resolve(Map.of()), present.monitor);
        CLUSTERS.get(newest).add(redirected);
        return redirected;
    }
}
