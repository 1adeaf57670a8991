package oarlock.junit;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import oarlock.Oarlock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

/** The README's programs and the example, each as a process of its own. */
@ExtendWith(OarlockExtension.class)
class ProgramsTest {
    @TempDir
    Path folder;
    private final List<Process> processes = new ArrayList<>();

    @AfterEach
    void killProcesses() {
        processes.forEach(Process::destroyForcibly);
    }

    @Test
    void jobRunsOnOneOfThreeReplicas(TestCluster cluster) throws Exception {
        Path source = Files.writeString(folder.resolve("Job.java"), readmeProgram("Job"));
        List<Process> replicas = List.of(start(cluster, source), start(cluster, source), start(cluster, source));
        assertEquals("report 1\n", outputOf(replicas.get(0)) + outputOf(replicas.get(1)) + outputOf(replicas.get(2)));
    }

    @Test
    void tourPrintsWhatItSays(TestCluster cluster) throws Exception {
        String code = readmeProgram("Tour");
        String expected = matches("// prints: (.*\n)", code).collect(Collectors.joining());
        assertEquals(expected, outputOf(start(cluster, Files.writeString(folder.resolve("Tour.java"), code))));
    }

    @Test
    void readmeShowsTheTestedCodeAndTheVersionOfTheRelease() throws IOException {
        Path shop = Path.of("../spring-boot-starter/src/test/java/shop/Shop.java");
        for (Path file : List.of(shop, Path.of("src/test/java/shop/BillingTest.java"))) {
            String code = Files.readString(file).replaceAll("/\\*\\*.*\n", "");
            assertEquals(code, readmeProgram(file.getFileName().toString().replace(".java", "")));
        }

        Path checkout = Path.of(System.getenv().getOrDefault("CHECKOUT", "../../.."));
        String version =
            matches("(?m)^version = \"(.*)\"", Files.readString(checkout.resolve("Cargo.toml"))).findFirst().orElseThrow();
        for (String file : List.of("../README.md", "../pom.xml")) {
            assertEquals(
                Optional.of(version), matches("<version>(.*)</version>", Files.readString(Path.of(file))).findFirst(), file);
        }
    }

    @Test
    void serviceWorksAndDeregistersAtSigterm(TestCluster cluster, Oarlock client) throws Exception {
        Process service = start(cluster, Path.of("../examples/Service.java"));
        cluster.waitUntil(() -> client.get("/app/invoices-sent").isPresent());
        // The status 503 would throw.
        URI.create("http://" + client.resolve("billing").instances().get(0).authority()).toURL().openStream().close();

        service.destroy();
        service.waitFor();
        assertEquals(0, client.count("/oarlock/services/billing/"));
    }

    @Test
    void jvmLivesUntilTheActionsOfALeadHaveRun(TestCluster cluster) throws Exception {
        String code = """
            public class Leads {
                public static void main(String[] arguments) {
                    var attached = new java.util.concurrent.CompletableFuture<Void>();
                    var client = oarlock.Oarlock.fromEnvironment();
                    client.lead("/leads", lead -> attached.join()).thenRun(() -> {
                        client.close();
                        System.out.println("closed");
                    });
                    attached.complete(null);
                }
            }
            """;
        assertEquals("closed\n", outputOf(start(cluster, Files.writeString(folder.resolve("Leads.java"), code))));
    }

    private Process start(TestCluster cluster, Path source) throws Exception {
        String library = Path.of(Oarlock.class.getProtectionDomain().getCodeSource().getLocation().toURI()).toString();
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        // Without the shaded jar, as under `mvn test`, the library needs its dependencies.
        String classPath = library.endsWith(".jar") ? library : Stream.of(System.getProperty("java.class.path").split(":"))
            .filter(entry -> entry.endsWith(".jar") || entry.equals(library)).collect(Collectors.joining(":"));
        ProcessBuilder command =
            new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classPath, source.toString());
        command.environment().keySet().removeIf(name -> name.startsWith("OARLOCK_"));
        command.environment().putAll(Map.of("OARLOCK_ENDPOINTS", cluster.endpoint(), "PORT", "0"));
        Process process = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        processes.add(process);
        return process;
    }

    private static String outputOf(Process process) throws Exception {
        assertEquals(0, process.waitFor());
        return new String(process.getInputStream().readAllBytes(), UTF_8);
    }

    private static String readmeProgram(String name) throws IOException {
        return matches("(?s)```java\n(.*?)```", Files.readString(Path.of("../README.md")))
            .filter(code -> code.contains("class " + name + " ")).findFirst().orElseThrow();
    }

    private static Stream<String> matches(String pattern, String text) {
        return Pattern.compile(pattern).matcher(text).results().map(match -> match.group(1));
    }
}
