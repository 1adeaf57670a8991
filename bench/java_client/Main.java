import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import oarlock.Oarlock;

/** Compares Oarlock's Java client on Oarlock with jetcd on etcd. bench/java-client starts both clusters. */
public final class Main {
    private interface Operation {
        void run(String name) throws Exception;
    }

    private static final String VALUE = "x".repeat(256);
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();
    /** Rounds in which the JVM compiles the code. */
    private static final int WARM_UP_ROUNDS = 3;

    private Main() {}

    public static void main(String[] arguments) throws Exception {
        int rounds = Integer.parseInt(arguments[2]);
        double seconds = Double.parseDouble(arguments[3]);
        try (Oarlock oarlock = Oarlock.builder().endpoints(arguments[0]).build();
            Client etcd = Client.builder().endpoints(arguments[1].split(",")).build()) {
            // As Oarlock's client has one session, all locks of jetcd share one lease.
            long lease = etcd.getLeaseClient().grant(3600).get().getID();
            Operation etcdPut = name -> etcd.getKVClient().put(bytes(name), bytes(VALUE)).get();
            Operation etcdCycle =
                name -> etcd.getLockClient().unlock(etcd.getLockClient().lock(bytes(name), lease).get().getKey()).get();

            System.out.println("| per second | callers | Oarlock | jetcd on etcd |\n| --- | --- | --- | --- |");
            compare("puts", name -> oarlock.put(name, VALUE), etcdPut, rounds, seconds);
            compare("lock cycles", name -> oarlock.lock(name).release(), etcdCycle, rounds, seconds);
            System.out.println("\nMedians of " + rounds + " rounds of " + seconds + " s, with the least and the greatest.");
        } finally {
            THREADS.shutdown();
        }
    }

    private static void compare(String title, Operation ours, Operation theirs, int rounds, double seconds) throws Exception {
        for (int callers : List.of(1, 32)) {
            List<Long> ourRates = new ArrayList<>();
            List<Long> theirRates = new ArrayList<>();
            // The sides take turns, so that other load on the machine strikes both.
            for (int round = 0; round < WARM_UP_ROUNDS + rounds; round++) {
                ourRates.add(rate(ours, callers, seconds));
                theirRates.add(rate(theirs, callers, seconds));
            }
            System.out.println("| " + title + " | " + callers + " | " + summary(ourRates) + " | " + summary(theirRates) + " |");
        }
    }

    private static long rate(Operation operation, int callers, double seconds) throws Exception {
        long began = System.nanoTime();
        List<Callable<Long>> loops = new ArrayList<>();
        for (int caller = 0; caller < callers; caller++) {
            String name = "/bench/" + caller;
            loops.add(() -> {
                long count = 0;
                for (; System.nanoTime() - began < seconds * 1e9; count++) operation.run(name);
                return count;
            });
        }

        long total = 0;
        for (Future<Long> count : THREADS.invokeAll(loops)) total += count.get();
        return Math.round(1e9 * total / (System.nanoTime() - began));
    }

    private static String summary(List<Long> rates) {
        List<Long> sorted = new ArrayList<>(rates.subList(WARM_UP_ROUNDS, rates.size()));
        Collections.sort(sorted);
        return sorted.get(sorted.size() / 2) + " (" + sorted.get(0) + " to " + sorted.get(sorted.size() - 1) + ")";
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }
}
