package oarlock.internal.transport;

import static org.junit.jupiter.api.Assertions.assertTrue;

import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.settings.Endpoint;
import org.junit.jupiter.api.Test;

class AdviceTest {
    @Test
    void refusedCertificateMayComeFromThePeerPort() {
        String advice = Dialer.adviceFor(new Endpoint(true, "a", 2380), "Received fatal alert: certificate_required");
        assertTrue(advice.matches(".*OARLOCK_CERT_KEY.*client port.*"), advice);
    }

    @Test
    void missingLoginNamesItsSettings() {
        Json details = Json.object("certainty", "REJECTED", "message", "the request carries no token; log in first");
        String message = Errors.fromDetails(details).getMessage();
        assertTrue(message.matches(".*log in first.*OARLOCK_USER.*"), message);
    }
}
