package oarlock.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import oarlock.InvalidException;
import oarlock.Oarlock;
import org.junit.jupiter.api.Test;

class TestClusterTest {
    @Test
    void clientOfTheEnvironmentReachesOnlyTheNewestTestCluster() {
        try (Oarlock client = Oarlock.fromEnvironment()) {
            for (int round = 0; round < 2; round++) {
                assertTrue(
                    assertThrows(InvalidException.class, () -> client.get("/a")).getMessage().contains("OarlockExtension"));
                try (TestCluster cluster = TestCluster.start();
                    Oarlock other = Oarlock.builder().endpoints(cluster.endpoint()).build()) {
                    assertEquals(1, client.add("/a", 1));
                    assertEquals(2, other.add("/a", 1));
                }
            }
        }
    }
}
