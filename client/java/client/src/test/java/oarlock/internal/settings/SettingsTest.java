package oarlock.internal.settings;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import java.util.regex.Pattern;
import oarlock.InvalidException;
import oarlock.NotProposedException;
import oarlock.Oarlock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SettingsTest {
    @TempDir
    Path folder;

    @Test
    void passwordOfTheVariablesGoesOnlyToTheirEndpoints() {
        Map<String, String> variables = Map.of("OARLOCK_ENDPOINTS", "a:1, b", "OARLOCK_USER", "anna:se:cret");
        Settings settings = new GivenSettings().resolve(variables);
        assertEquals("[http://a:1, http://b:2379]", settings.endpoints().toString());
        assertEquals("se:cret", settings.cluster().get(Setting.PASSWORD));
        assertNull(given(Setting.ENDPOINTS, "c").resolve(variables).cluster().get(Setting.PASSWORD));
    }

    @Test
    void endpointsChooseTheirContextWhosePathsAreRelativeToTheFile() throws IOException {
        GivenSettings given = file("[contexts.a]\nendpoints = 'a:1'\n[contexts.b]\nendpoints = ['b:1']\ntoken_file = 'token'");
        assertRefused(given, "no context is the default.*a, b");
        Settings settings = given.resolve(Map.of("OARLOCK_ENDPOINTS", "b:1"));
        assertEquals(folder.resolve("token").toString(), settings.cluster().get(Setting.TOKEN_FILE));
    }

    @Test
    void passwordOfTheFileNeedsItsSchemeAndYieldsToAVariable() throws IOException {
        GivenSettings given = file("endpoints = 'https://a:1'\nuser = 'anna'\npassword = 'secret'");
        assertNull(given.resolve(Map.of("OARLOCK_ENDPOINTS", "http://a:1")).cluster().get(Setting.PASSWORD));
        assertEquals("other", given.resolve(Map.of("OARLOCK_PASSWORD", "other")).cluster().get(Setting.PASSWORD));
    }

    @Test
    void wrongSettingIsNamedAndASecretIsNot() throws IOException {
        assertRefused(given(Setting.ENDPOINTS, "anna:secret@a"), "cannot contain a login");
        assertRefused(given(Setting.ENDPOINTS, "a:99999"), "is not an address");
        assertRefused(given(Setting.USER, "anna"), "needs password or password-file");
        assertRefused(given(Setting.PASSWORD, "secret"), "password needs user");
        assertRefused(given(Setting.CERT, "a"), "cert needs cert-key");
        assertRefused(given(Setting.CACERT, "missing"), "cannot read the cacert missing");
        assertRefused(given(Setting.CACERT, "pom.xml"), "no certificate in PEM format");
        assertRefused(given(Setting.LINEAGE, "x"), "32 hexadecimal digits");
        assertRefused(file("password = secret"), "line 1: this is not TOML");
        assertRefused(file("pasword = 'secret'"), "unknown setting \"pasword\"");
        assertThrows(InvalidException.class, () -> Oarlock.builder().timeout(Duration.ZERO));
        assertThrows(InvalidException.class, () -> Oarlock.builder().endpoints(""));
    }

    @Test
    void certificateThatIsMissingLaterIsATemporaryError() throws Exception {
        KeyStore trusted =
            KeyStore.getInstance(Path.of(System.getProperty("java.home"), "lib/security/cacerts").toFile(), (char[]) null);
        String encoded = Base64.getEncoder().encodeToString(trusted.getCertificate(trusted.aliases().nextElement()).getEncoded());
        String pem = "-----BEGIN CERTIFICATE-----\n" + encoded + "\n-----END CERTIFICATE-----\n";
        Path file = Files.writeString(folder.resolve("ca.crt"), pem);

        // Without the file, the client opens no connection.
        try (Oarlock client = Oarlock.builder().endpoints("a.invalid").cacert(file).timeout(Duration.ofSeconds(1)).build()) {
            Files.delete(file);
            assertThrows(NotProposedException.class, () -> client.get("/a"));
        }
    }

    private static void assertRefused(GivenSettings given, String pattern) {
        String message = assertThrows(InvalidException.class, () -> given.resolve(Map.of())).getMessage();
        assertTrue(Pattern.compile(pattern).matcher(message).find() && !message.contains("secret"), message);
    }

    private static GivenSettings given(Setting setting, String value) {
        GivenSettings given = new GivenSettings();
        given.cluster.set(setting, value);
        return given;
    }

    private GivenSettings file(String text) throws IOException {
        GivenSettings given = new GivenSettings();
        given.config = Files.writeString(folder.resolve("settings.toml"), text).toString();
        return given;
    }
}
