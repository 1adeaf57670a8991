package oarlock.internal.transport;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.stream.Stream;
import oarlock.internal.Json;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

/** The cases that all client libraries pass. */
class ClusterBindingTest {
    private Json members;

    @TestFactory
    Stream<DynamicTest> sharedVectors() throws IOException {
        Path checkout = Path.of(System.getenv().getOrDefault("CHECKOUT", "../../.."));
        Json vectors = Json.parse(Files.readAllBytes(checkout.resolve("tests/clients/binding_vectors.json"))).orElseThrow();
        members = vectors.get("members");
        return vectors.list("cases").stream()
            .filter(vector -> vector.list("steps").stream().flatMap(this::names).noneMatch(this::isOfRelease04))
            .map(vector -> DynamicTest.dynamicTest(vector.text("name"), () -> play(vector)));
    }

    private void play(Json vector) {
        ClusterBinding binding = new ClusterBinding((int) vector.number("given"), (String) vector.get("pinned").value());
        for (Json step : vector.list("steps")) {
            long time = step.get("at").value() instanceof Number seconds ? Math.round(1000 * seconds.doubleValue()) : 0;
            if (step.flag("failure")) {
                binding.noteFailure(time);
            } else if (step.has("check")) {
                assertEquals(step.text("expect"), word(binding.check(identity(step.text("check")))));
            } else {
                assertEquals(step.text("expect") + " " + step.text("member"), survey(binding, step, time), step::toString);
            }
        }
    }

    private String survey(ClusterBinding binding, Json step, long time) {
        List<String> names = names(step).toList();
        List<Candidate> answers = new ArrayList<>();
        for (String name : names) answers.add(new Candidate(null, identity(name), answers.size() < step.list("survey").size()));

        String unchanged = binding.own() == null ? "bound" : "stay";
        return binding.choose(answers, time)
            .map(choice -> (choice.change() == null ? unchanged : word(choice.change()))
                + " " + names.get(answers.indexOf(choice.candidate())))
            .orElse("none ");
    }

    private Stream<String> names(Json step) {
        return Stream.of(List.of(step.get("check")), step.list("survey"), step.list("discovered"))
            .flatMap(List::stream).map(name -> (String) name.value()).filter(Objects::nonNull);
    }

    /** Members that tell no cluster id are too old for this client. */
    private boolean isOfRelease04(String name) {
        return identity(name).clusterId() == 0;
    }

    private Identity identity(String name) {
        return Identity.parse(members.get(name));
    }

    private static String word(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }
}
