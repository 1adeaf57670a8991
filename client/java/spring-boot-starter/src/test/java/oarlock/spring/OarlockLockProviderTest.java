package oarlock.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import oarlock.Oarlock;
import oarlock.junit.OarlockExtension;
import oarlock.junit.TestCluster;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The promises of ShedLock's documentation. Its own tests for providers are not published as a package. */
@ExtendWith(OarlockExtension.class)
class OarlockLockProviderTest {
    private static final Duration LONG = Duration.ofMinutes(10);
    private static final Duration SHORT = Duration.ofSeconds(1);
    private final String name = UUID.randomUUID().toString();
    private LockProvider provider;

    @BeforeEach
    void createProvider(Oarlock client) {
        provider = new OarlockLockProvider(client, "/shedlock/");
    }

    @Test
    void takenLockIsSkippedAndAnUnlockFreesItAtOnce() {
        SimpleLock first = lock(LONG, Duration.ZERO).orElseThrow();
        assertTrue(isTaken());
        assertTrue(provider.lock(new LockConfiguration(Instant.now(), name + "-other", LONG, Duration.ZERO)).isPresent());
        first.unlock();
        assertThrows(IllegalStateException.class, first::unlock);
        assertFalse(isTaken());
    }

    @Test
    void taskRunsAtMostOnceAtATime() {
        AtomicInteger running = new AtomicInteger();
        Runnable compete = () -> {
            for (int runs = 0; runs < 5;) {
                Optional<SimpleLock> lock = lock(LONG, Duration.ZERO);
                if (lock.isEmpty()) continue;
                assertEquals(1, running.incrementAndGet());
                assertTrue(isTaken());
                running.decrementAndGet();
                lock.get().unlock();
                runs++;
            }
        };
        Stream.generate(() -> CompletableFuture.runAsync(compete, task -> new Thread(task).start()))
            .limit(4).toList().forEach(CompletableFuture::join);
    }

    @Test
    void lockEndsAfterLockAtMostForAndItsHolderCannotTouchTheSuccessor(TestCluster cluster) {
        for (Consumer<SimpleLock> late : List.<Consumer<SimpleLock>>of(SimpleLock::unlock, this::assertCannotExtend)) {
            Instant began = Instant.now();
            SimpleLock first = lock(SHORT, Duration.ZERO).orElseThrow();
            cluster.waitUntil(() -> !isTaken());
            assertTrue(Instant.now().isAfter(began.plus(SHORT)));

            SimpleLock second = lock(LONG, Duration.ZERO).orElseThrow();
            late.accept(first);
            assertTrue(isTaken());
            second.unlock();
        }
    }

    @Test
    void lockAtLeastForOutlivesTheUnlockAndTheProcess(TestCluster cluster) {
        Instant began = Instant.now();
        Duration least = SHORT.multipliedBy(3);
        try (Oarlock other = Oarlock.builder().endpoints(cluster.endpoint()).build()) {
            new OarlockLockProvider(other, "/shedlock/").lock(new LockConfiguration(began, name, LONG, least)).orElseThrow()
                .unlock();
        }
        cluster.waitUntil(() -> !isTaken());
        assertTrue(Instant.now().isAfter(began.plus(least)));
    }

    @Test
    void extensionReplacesBothTimesAndTheFormerLock(TestCluster cluster) {
        SimpleLock first = lock(LONG, Duration.ZERO).orElseThrow();
        first.extend(SHORT, Duration.ZERO).orElseThrow();
        assertThrows(IllegalStateException.class, first::unlock);
        cluster.waitUntil(() -> !isTaken());

        lock(LONG, Duration.ZERO).orElseThrow().extend(LONG, LONG).orElseThrow().unlock();
        assertTrue(isTaken());
    }

    private void assertCannotExtend(SimpleLock lock) {
        assertEquals(Optional.empty(), lock.extend(LONG, Duration.ZERO));
    }

    private Optional<SimpleLock> lock(Duration atMost, Duration atLeast) {
        return provider.lock(new LockConfiguration(Instant.now(), name, atMost, atLeast));
    }

    private boolean isTaken() {
        Optional<SimpleLock> probe = lock(LONG, Duration.ZERO);
        probe.ifPresent(SimpleLock::unlock);
        return probe.isEmpty();
    }
}
