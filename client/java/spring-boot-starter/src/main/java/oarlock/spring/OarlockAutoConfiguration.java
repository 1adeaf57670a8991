package oarlock.spring;

import java.util.Map;
import net.javacrumbs.shedlock.core.LockProvider;
import oarlock.ClientHealth;
import oarlock.Oarlock;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Provides a client with its shutdown, the health indicator {@code oarlock}, and ShedLock's {@code LockProvider}. */
@AutoConfiguration
@EnableConfigurationProperties(OarlockProperties.class)
public class OarlockAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    Oarlock oarlockClient(OarlockProperties properties) {
        return properties.toBuilder().build();
    }

    @Bean
    OarlockLifecycle oarlockLifecycle(ApplicationContext context, Oarlock client, OarlockProperties properties) {
        return new OarlockLifecycle(context, client, properties.shutdownTimeout());
    }

    private static Map<String, Object> details(ClientHealth health) {
        return Map.of("session", health.session(), "problems", health.problems());
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockProvider.class)
    static class ShedLock {
        @Bean
        @ConditionalOnMissingBean(LockProvider.class)
        OarlockLockProvider oarlockLockProvider(Oarlock client, OarlockProperties properties) {
            return new OarlockLockProvider(client, properties.shedlockPrefix());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HealthIndicator.class)
    @ConditionalOnProperty(name = "management.health.oarlock.enabled", matchIfMissing = true)
    static class HealthOfBoot4 {
        @Bean
        HealthIndicator oarlockHealthIndicator(Oarlock client) {
            return () -> {
                ClientHealth health = client.health();
                return Health.status(health.isHealthy() ? "UP" : "DOWN").withDetails(details(health)).build();
            };
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(org.springframework.boot.actuate.health.HealthIndicator.class)
    @ConditionalOnMissingClass("org.springframework.boot.health.contributor.HealthIndicator")
    @ConditionalOnProperty(name = "management.health.oarlock.enabled", matchIfMissing = true)
    static class HealthOfBoot3 {
        @Bean
        org.springframework.boot.actuate.health.HealthIndicator oarlockHealthIndicator(Oarlock client) {
            return () -> {
                ClientHealth health = client.health();
                var builder = org.springframework.boot.actuate.health.Health.status(health.isHealthy() ? "UP" : "DOWN");
                return builder.withDetails(details(health)).build();
            };
        }
    }
}
