package oarlock.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import oarlock.Change;
import oarlock.ClosedException;
import oarlock.Hold;
import oarlock.Instance;
import oarlock.InvalidException;
import oarlock.Lease;
import oarlock.Oarlock;
import oarlock.Op;
import oarlock.Option;
import oarlock.QueueItem;
import oarlock.RejectedException;
import oarlock.Resolver;
import oarlock.Subscription;
import oarlock.Txn;
import oarlock.TxnResult;
import oarlock.WorkQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The parts of the API that the shared scenarios do not reach. */
@ExtendWith(OarlockExtension.class)
class ClientTest {
    @Test
    void transactionReturnsItsResults(Oarlock client) {
        TxnResult result =
            client.txn(Txn.when().then(Op.put("/txn/a", "1"), Op.get("/txn/a"), Op.add("/txn/b", -2), Op.delete("/txn/c")));
        assertEquals("1", result.entry(1).orElseThrow().text());
        assertEquals(-2, result.sum(2));
        assertEquals(0, result.deleted(3));
        assertFalse(client.cas("/txn/a", 0, "2"));
        assertEquals(1, client.range("/txn/", Option.limit(1), Option.stale()).entries().size());
        assertEquals(2, client.deletePrefix("/txn/"));
        assertThrows(InvalidException.class, () -> client.deletePrefix(""));
    }

    @Test
    void writeWithALeaseThatHasEndedIsRejected(Oarlock client) {
        Lease lease = client.lease(Duration.ofDays(30));
        lease.revoke();
        Txn late = Txn.when().then(Op.put("/leased", "1", lease));
        assertEquals("SESSION_NOT_FOUND", assertThrows(RejectedException.class, () -> client.txn(late)).code());
    }

    @Test
    void loopOverAWatchEndsWithItsClose(Oarlock client) {
        client.put("/watched", "old");
        Subscription<List<Change>> watch = client.watch("/watched", Option.exactKey(), Option.withPrevious());
        client.delete("/watched");
        List<String> seen = new ArrayList<>();
        for (List<Change> changes : watch) {
            seen.add(changes.get(0).deleted() + " " + changes.get(0).previous().orElseThrow().text());
            watch.close();
        }
        assertEquals(List.of("true old"), seen);
    }

    @Test
    void listenerHearsOfAnInstanceWithAllItsFields(TestCluster cluster, Oarlock client) {
        Resolver resolver = client.resolve("web");
        AtomicReference<List<Instance>> seen = new AtomicReference<>();
        resolver.onChange(() -> seen.set(resolver.all()));
        Instance instance = new Instance(
            "a", "::1", 80, Map.of("metrics", 81), "east", 7, List.of("new"), Map.of("b", "c"), Instance.Status.WARNING, "slow");
        client.register("web", instance);
        cluster.waitUntil(() -> List.of(instance).equals(seen.get()));
    }

    @Test
    void closedItemCostsNoAttemptAndAFailedOneDoes(Oarlock client) {
        WorkQueue queue = client.queue("/items");
        queue.put("a");
        queue.claim().close();
        try (QueueItem item = queue.claim()) {
            assertEquals(1, item.attempt());
            item.fail("broken \ud800");
        }
        try (QueueItem item = queue.claim()) {
            assertEquals(2, item.attempt());
            item.complete(Op.add("/sent", 1));
            item.complete(Op.add("/sent", 1));
        }
        assertEquals("1", client.get("/sent").orElseThrow().text());
    }

    @Test
    void runPassesACheckedExceptionOnAndIsRecordedAfterAnInterrupt(Oarlock client) {
        assertThrows(IOException.class, () -> client.once("job", "1", run -> Files.size(Path.of("missing"))));
        assertTrue(client.once("job", "1", run -> Thread.currentThread().interrupt()));
        assertTrue(Thread.interrupted());
        assertFalse(client.once("job", "1", run -> { }));
    }

    @Test
    void cancelledLeadResignsEvenIfItsThreadIsInterrupted(TestCluster cluster, Oarlock client) {
        CompletableFuture<Void> lead = client.lead("/cancelled", term -> {
            term.awaitStop();
            Thread.currentThread().interrupt();
        });
        cluster.waitUntil(() -> client.leader("/cancelled").isPresent());
        lead.cancel(true);
        cluster.waitUntil(() -> client.leader("/cancelled").isEmpty());
    }

    @Test
    void revokedShardIsForced(TestCluster cluster, Oarlock client) {
        CompletableFuture<Hold> first = new CompletableFuture<>();
        client.createPool("pool", List.of("only"));
        client.joinPool("pool", "a", shard -> {
            first.complete(shard);
            shard.awaitStop();
        }, Option.address("a:1"));
        CompletableFuture<Void> lost = first.join().lost();
        assertEquals("a:1", client.routes("pool").owner("only").orElseThrow().address());
        cluster.revokeShard("pool", "only");
        lost.join();
        assertEquals(Optional.of("forced"), first.join().lossCause());
    }

    @Test
    void beginningOfAShutdownLeavesOrdinaryCallsWorking(Oarlock client) {
        client.beginShutdown(Duration.ofMinutes(1));
        assertFalse(client.isReady());
        assertThrows(ClosedException.class, () -> client.lock("/late"));
        client.put("/late", "1");
        client.close();
        assertThrows(ClosedException.class, () -> client.get("/late"));
    }
}
