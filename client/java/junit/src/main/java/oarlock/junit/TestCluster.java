package oarlock.junit;

import static java.nio.charset.StandardCharsets.UTF_8;
import static oarlock.internal.Clock.now;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import oarlock.Bytes;
import oarlock.Routes;
import oarlock.internal.CallOptions;
import oarlock.internal.ClientState;
import oarlock.internal.Elections;
import oarlock.internal.Json;
import oarlock.internal.Keys;
import oarlock.internal.Monitor;
import oarlock.internal.RoutesView;
import oarlock.internal.TestTarget;
import oarlock.internal.settings.GivenSettings;
import oarlock.internal.transport.CallSettings;

/**
 * An empty cluster of one member on a free loopback port, which can take locks, leads and shards away from your program.
 *
 * <p>While this artifact is on the class path, a client that takes its endpoints from the environment, and the client of the
 * Spring Boot starter, use the newest open test cluster, or throw. Child processes are not protected.
 */
public final class TestCluster implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final Pattern ANNOUNCEMENT = Pattern.compile("export OARLOCK_ENDPOINTS=(.*)\n");

    private final Path folder;
    private final Process member;
    private final Thread cleanUpAtExit = new Thread(this::stopMember);
    private String endpoint;
    private ClientState operator;

    private TestCluster(Path folder, Process member) {
        this.folder = folder;
        this.member = member;
    }

    /** Starts {@code oarlock dev} from the {@code PATH}, or from the system property {@code oarlock.test.program}. */
    public static TestCluster start() {
        String program = System.getProperty("oarlock.test.program", "oarlock");
        TestCluster cluster;
        try {
            Path folder = Files.createTempDirectory("oarlock-test-");
            ProcessBuilder command = new ProcessBuilder(program, "dev", "--nodes=1", "--port=0");
            command.environment().keySet().removeIf(name -> name.startsWith("OARLOCK_"));
            command.environment().putAll(Map.of("TMPDIR", folder.toString(), "OARLOCK_CONFIG", "/dev/null"));
            cluster =
                new TestCluster(folder, command.redirectErrorStream(true).redirectOutput(folder.resolve("log").toFile()).start());
        } catch (IOException error) {
            throw new UncheckedIOException("cannot start " + program + "; install Oarlock, or add it to the PATH", error);
        }

        try {
            cluster.connect();
            return cluster;
        } catch (RuntimeException | AssertionError error) {
            cluster.close();
            throw error;
        }
    }

    /** Returns the member's URL. */
    public String endpoint() {
        return endpoint;
    }

    /** Waits until a lock or an election has holders, and takes it from them. Their cause is {@code revoked}. */
    public void revoke(String name) {
        Supplier<List<Json>> holders = () -> operator.monitor.call(() -> Elections.holders(operator.transport, name));
        waitUntil("a holder of " + name, () -> !holders.get().isEmpty());
        for (Json holder : holders.get()) {
            write("Locks/Revoke", Json.object("name", Bytes.of(name), "claim", holder.get("claim")));
        }
    }

    /** Waits until a shard has an owner, and takes it away. The cause is {@code forced}, and the pool assigns it again. */
    public void revokeShard(String pool, String shard) {
        try (Routes routes = operator.monitor.call(() -> RoutesView.open(operator, pool))) {
            waitUntil("an owner of shard " + shard, () -> routes.owner(shard).isPresent());
        }
        write("Pools/Force", Json.object("pool", Bytes.of(pool), "shard", Bytes.of(shard)));
    }

    /** Waits until a condition holds. Throws an {@link AssertionError} after 60 s. */
    public void waitUntil(BooleanSupplier condition) {
        waitUntil("the condition", condition);
    }

    /** Ends the work of the clients that were redirected to this cluster, stops the member, and deletes its data. */
    @Override
    public void close() {
        TestTarget.remove(endpoint);
        if (operator != null) operator.monitor.run(operator::abandon);
        if (Runtime.getRuntime().removeShutdownHook(cleanUpAtExit)) stopMember();
    }

    private void connect() {
        Runtime.getRuntime().addShutdownHook(cleanUpAtExit);
        waitUntil("the start of `oarlock dev`", () -> {
            if (!member.isAlive()) throw new IllegalStateException("`oarlock dev` has ended: " + readLog());
            endpoint = ANNOUNCEMENT.matcher(readLog()).results().map(match -> match.group(1)).findFirst().orElse(null);
            return endpoint != null;
        });

        GivenSettings settings = new GivenSettings().redirectedTo(endpoint);
        settings.timeoutMs = TIMEOUT.toMillis();
        operator = new ClientState(settings.resolve(Map.of()), new Monitor());
        operator.monitor.run(
            () -> Keys.read(operator.transport, Json.object("range", Keys.single(Bytes.of("/"))), new CallOptions()));
        TestTarget.add(endpoint);
    }

    private void write(String method, Json request) {
        operator.monitor.run(() -> operator.transport.write(method, request, new CallSettings()));
    }

    private String readLog() {
        try {
            return new String(Files.readAllBytes(folder.resolve("log")), UTF_8);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private void stopMember() {
        member.destroyForcibly().onExit().join();
        try (Stream<Path> files = Files.walk(folder)) {
            files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete());
        } catch (IOException | UncheckedIOException error) {
            // The rest stays among the temporary files.
        }
    }

    private static void waitUntil(String description, BooleanSupplier condition) {
        long deadline = now() + TIMEOUT.toMillis();
        Monitor sleeper = new Monitor();
        while (!condition.getAsBoolean()) {
            if (now() >= deadline) throw new AssertionError("waited " + TIMEOUT.toSeconds() + " s for " + description);
            sleeper.run(() -> sleeper.sleep(20));
        }
    }
}
