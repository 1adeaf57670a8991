package oarlock.junit;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.File;
import java.util.List;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import oarlock.Oarlock;
import org.junit.jupiter.api.Test;

/** The client's shaded jar, which does not exist yet while the tests of its own module run. */
class JarTest {
    /** The name of a contained library, in the path of its classes or of its POM. */
    private static final Pattern LIBRARY = Pattern.compile("(?<=^META-INF/maven/|^oarlock/shaded/)(?!test)[^/]+|antlr");

    @Test
    void licensesNameEveryContainedLibrary() throws Exception {
        File library = new File(Oarlock.class.getProtectionDomain().getCodeSource().getLocation().toURI());
        assumeTrue(library.isFile(), "`mvn test` builds no jar");

        try (JarFile jar = new JarFile(library)) {
            JarEntry entry = jar.getJarEntry("META-INF/THIRD-PARTY-LICENSES");
            assertNotNull(entry, "the jar lacks THIRD-PARTY-LICENSES");
            String licenses = new String(jar.getInputStream(entry).readAllBytes(), UTF_8);
            List<String> missing = jar.stream().flatMap(file -> LIBRARY.matcher(file.getName()).results())
                .map(MatchResult::group).distinct().filter(name -> !licenses.contains(name)).toList();
            assertEquals(List.of(), missing);
        }
    }
}
