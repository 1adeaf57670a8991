package driver;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.AbstractQueuedSynchronizer;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import oarlock.Hold;
import oarlock.Oarlock;
import oarlock.OarlockBuilder;
import oarlock.internal.Json;

/** The scenarios' driver for the Java client. tests/clients/README.md describes its protocol. */
public final class Main {
    private static final Map<Long, Thread> CANCELLABLE = new ConcurrentHashMap<>();
    private static volatile Oarlock client;
    private static volatile Calls calls;

    private Main() {}

    public static void main(String[] arguments) throws IOException, InterruptedException {
        // A halt gives the exit code 0 instead of that of the signal.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            if (client != null) client.close();
            Runtime.getRuntime().halt(0);
        }));

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Json request = Json.parse(line.getBytes(UTF_8)).orElseThrow();
            // A thread that has a lock counts as work, so no thread makes two calls.
            Thread thread = new Thread(() -> answer(request));
            if (request.flag("cancellable")) CANCELLABLE.put(request.number("id"), thread);
            thread.start();
            awaitFirstWait(thread);
        }
        Runtime.getRuntime().halt(0);
    }

    /** Makes calls begin in their order. A thread that still loads classes, or queues for a lock, would be overtaken. */
    private static void awaitFirstWait(Thread thread) throws InterruptedException {
        while (thread.isAlive()) {
            Thread.State state = thread.getState();
            boolean isWaiting = state == Thread.State.WAITING || state == Thread.State.TIMED_WAITING;
            if (isWaiting && !(LockSupport.getBlocker(thread) instanceof AbstractQueuedSynchronizer)) return;
            thread.join(1);
        }
    }

    private static void answer(Json request) {
        try {
            Json result = call(request);
            Protocol.print(Json.object("id", request.number("id"), "ok", result));
            // The notices follow the answer with the token.
            if (result.has("token")) Holds.monitor(request, calls.find(request, "as", Hold.class));
        } catch (Exception | Error error) {
            Protocol.print(Protocol.describe(error).with("id", request.number("id")));
        }
    }

    private static Json call(Json request) throws Exception {
        switch (request.text("call")) {
            case "connect" -> connect(request);
            case "cancel" -> CANCELLABLE.get(request.number("target")).interrupt();
            case "close" -> client.closeNow();
            case "shutdown" -> {
                Duration limit = Protocol.duration(request, "limit").orElse(Oarlock.DEFAULT_SHUTDOWN_TIMEOUT);
                return Json.object("finished", client.shutdown(limit));
            }
            case "health" -> {
                return Json.object("ready", client.isReady(), "healthy", client.health().isHealthy());
            }
            default -> {
                return calls.run(request);
            }
        }
        return Json.EMPTY;
    }

    private static void connect(Json request) {
        Function<String, Path> path = field -> request.has(field) ? Path.of(request.text(field)) : null;
        OarlockBuilder builder = Oarlock.builder()
            .sessionTimeout(Protocol.duration(request, "session_timeout").orElse(null))
            .timeout(Protocol.duration(request, "timeout").orElse(null))
            .discover(!request.has("discover") || request.flag("discover"))
            .cacert(path.apply("cacert"))
            .cert(path.apply("cert"), path.apply("cert_key"))
            .tokenFile(path.apply("token_file"))
            .config(path.apply("config_file"))
            .user(request.text("user"))
            .password(request.text("password"))
            .lineage(request.text("lineage"))
            .onClusterChange(change -> Protocol.print(
                Json.object("notice", "cluster_changed", "kind", change.kind().name().toLowerCase(Locale.ROOT))));
        if (request.has("endpoints")) {
            builder.endpoints(request.list("endpoints").stream().map(Json::value).toArray(String[]::new));
        }
        client = builder.build();
        calls = new Calls(client);
    }
}
