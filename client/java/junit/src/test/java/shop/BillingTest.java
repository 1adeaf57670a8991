package shop;

import java.util.concurrent.atomic.AtomicInteger;
import oarlock.Oarlock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import oarlock.junit.OarlockExtension;
import oarlock.junit.TestCluster;

/** The README's test. */
@ExtendWith(OarlockExtension.class)
class BillingTest {
    @Test
    void leadsAgainAfterALoss(TestCluster cluster, Oarlock client) {
        AtomicInteger terms = new AtomicInteger();
        client.lead("/app/billing", lead -> {
            terms.incrementAndGet();
            lead.awaitStop();
        });

        cluster.waitUntil(() -> terms.get() == 1);
        cluster.revoke("/app/billing");
        cluster.waitUntil(() -> terms.get() == 2);
    }
}
