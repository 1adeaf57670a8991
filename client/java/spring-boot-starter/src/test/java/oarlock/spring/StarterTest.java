package oarlock.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Instant;
import java.util.List;
import java.util.stream.Stream;
import oarlock.Oarlock;
import oarlock.Option;
import oarlock.junit.OarlockExtension;
import oarlock.junit.TestCluster;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.contributor.Status;
import org.springframework.context.ConfigurableApplicationContext;
import shop.Shop;

@ExtendWith(OarlockExtension.class)
class StarterTest {
    @Test
    void jobsOfTheReadmeRunOnOneOfThreeReplicas(TestCluster cluster, Oarlock client) {
        List<ConfigurableApplicationContext> replicas =
            Stream.generate(() -> start("--report.cron=* * * * * *", "--mail.cron=* * * * * *")).limit(3).toList();
        // Each replica gets several turns at both jobs.
        Instant end = Instant.now().plusSeconds(2);
        cluster.waitUntil(() -> Instant.now().isAfter(end) && client.count("/app/") == 2);
        replicas.forEach(ConfigurableApplicationContext::close);

        assertEquals("1", client.get("/app/mails").orElseThrow().text());
        // The day may have changed meanwhile.
        assertEquals(Long.toString(client.count("/oarlock/once/report/")), client.get("/app/reports").orElseThrow().text());
    }

    @Test
    void closeLetsALeaderFinishAndAPauseDoesNotStopIt(TestCluster cluster, Oarlock observer) {
        ConfigurableApplicationContext context = start("--report.cron=-", "--mail.cron=-");
        Oarlock client = context.getBean(Oarlock.class);
        client.lead("/leader", lead -> {
            lead.awaitStop();
            client.put("/finished", "1", Option.guardedBy(lead));
        });
        cluster.waitUntil(() -> client.isReady() && observer.leader("/leader").isPresent());
        HealthIndicator indicator = context.getBean("oarlockHealthIndicator", HealthIndicator.class);
        cluster.waitUntil(() -> indicator.health().getStatus().equals(Status.UP));
        client.lock("/valid").release();

        context.stop();
        context.start();
        assertTrue(client.isReady());
        context.close();
        assertTrue(observer.get("/finished").isPresent() && observer.leader("/leader").isEmpty());
        assertEquals(Status.DOWN, indicator.health().getStatus());
    }

    private static ConfigurableApplicationContext start(String... jobs) {
        // The extension overrides the endpoints, which no DNS server resolves.
        Stream<String> common = Stream.of("--oarlock.endpoints=production.invalid", "--spring.main.banner-mode=off");
        return SpringApplication.run(Shop.class, Stream.concat(common, Stream.of(jobs)).toArray(String[]::new));
    }
}
