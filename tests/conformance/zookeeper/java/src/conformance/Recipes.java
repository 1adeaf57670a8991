package conformance;

import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;

/** Checks Curator's recipes on an ensemble. Each check starts with an empty tree. */
public final class Recipes {
    /** Check of one recipe. */
    interface Check {
        void run(Scenario scenario) throws Exception;
    }

    private Recipes() {}

    public static void main(String[] arguments) {
        Map<String, Check> checks = new LinkedHashMap<>();
        LockRecipes.addTo(checks);
        DataRecipes.addTo(checks);
        FrameworkChecks.addTo(checks);
        checks.forEach((name, check) -> {
            try (Scenario scenario = new Scenario()) {
                Servers.reset();
                assertTimeoutPreemptively(Duration.ofSeconds(120), () -> check.run(scenario));
                Runner.report(name, null);
            } catch (Exception | AssertionError failure) {
                Runner.report(name, failure);
            }
        });
        Runner.finish();
    }
}
