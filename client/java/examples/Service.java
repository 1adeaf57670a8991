import static oarlock.Option.guardedBy;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import oarlock.Instance;
import oarlock.Oarlock;
import oarlock.Op;
import oarlock.WorkQueue;

/** A replica of a service with a leader, a queue's worker, a registration, a readiness probe and a graceful shutdown. */
public final class Service {
    private Service() {}

    public static void main(String[] arguments) throws IOException {
        Map<String, String> environment = System.getenv();
        String address = environment.getOrDefault("HOST", "127.0.0.1");
        int port = Integer.parseInt(environment.getOrDefault("PORT", "8080"));
        Oarlock client = Oarlock.fromEnvironment();
        Runtime.getRuntime().addShutdownHook(new Thread(client::close));

        HttpServer server = HttpServer.create(new InetSocketAddress(address, port), 0);
        server.createContext("/", request -> {
            request.sendResponseHeaders(client.isReady() ? 200 : 503, -1);
            request.close();
        });
        server.start();
        String name = environment.getOrDefault("INSTANCE", "billing-1");
        client.register("billing", Instance.of(name, address, server.getAddress().getPort()));

        WorkQueue invoices = client.queue("/app/invoices");
        client.lead("/app/billing", lead -> {
            while (!lead.awaitStop(Duration.ofMillis(500))) invoices.put(Instant.now().toString(), guardedBy(lead));
        });
        invoices.work(item -> item.complete(Op.add("/app/invoices-sent", 1)));
    }
}
