package oarlock;

import static oarlock.internal.Clock.FOREVER;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import oarlock.internal.Acquisition;
import oarlock.internal.Arguments;
import oarlock.internal.CacheView;
import oarlock.internal.CallOptions;
import oarlock.internal.ClientState;
import oarlock.internal.Elections;
import oarlock.internal.JobRun;
import oarlock.internal.Json;
import oarlock.internal.KeptInstance;
import oarlock.internal.KeptKey;
import oarlock.internal.KeySubscription;
import oarlock.internal.Keys;
import oarlock.internal.LeaderSubscription;
import oarlock.internal.LockRequest;
import oarlock.internal.Membership;
import oarlock.internal.Monitor;
import oarlock.internal.Outcome;
import oarlock.internal.ResolverView;
import oarlock.internal.RoutesView;
import oarlock.internal.TestTarget;
import oarlock.internal.settings.GivenSettings;

/**
 * A client of one Oarlock cluster. Create one for your process, and share it between threads.
 *
 * <p>It retries a failed call at other members until its timeout, and never applies a write twice. It opens a session when it
 * needs one, and another when that has expired. Calls block, and throw an {@link OarlockException}, also after an interrupt.
 */
public final class Oarlock implements AutoCloseable {
    /** The limit of {@link #close}. It is below the 30 s after which Kubernetes kills a pod. */
    public static final Duration DEFAULT_SHUTDOWN_TIMEOUT = Duration.ofSeconds(25);

    private final Monitor monitor = new Monitor();
    /** The settings for test clusters, while the client follows these; otherwise null. */
    private GivenSettings underTest;
    private ClientState state;

    Oarlock(GivenSettings given) {
        if (TestTarget.IS_ACTIVE && given.isFromEnvironment(System.getenv())) {
            underTest = given.redirectedTo(TestTarget.NO_CLUSTER);
        }
        state = new ClientState(underTest == null ? given.resolve(System.getenv()) : underTest.resolve(Map.of()), monitor);
    }

    /** Returns a client for {@code OARLOCK_ENDPOINTS} or {@code 127.0.0.1:2379}, with the command line's other variables. */
    public static Oarlock fromEnvironment() {
        return builder().build();
    }

    /** Returns a builder for a client with settings of its own. */
    public static OarlockBuilder builder() {
        return new OarlockBuilder();
    }

    // Scheduled jobs

    /**
     * Runs {@code work} in this thread, unless it has succeeded for this slot in any process. Call it in every replica, with the
     * scheduled time as the slot. While another replica runs it, the call waits, and takes over if that one throws or dies.
     *
     * @return true if this call has run the work, and false if it was done before
     * @throws E if the work has thrown it
     */
    public <E extends Exception> boolean once(String name, String slot, Work<Run, E> work, Option.Once... options) throws E {
        return monitor.call(() -> new JobRun(enter(), name, slot, CallOptions.of(options)).run(Objects.requireNonNull(work)));
    }

    // Keys

    /** Returns a key. */
    public Optional<KeyValue> get(String key, Option.Read... options) {
        return get(Bytes.of(key), options);
    }

    /** Returns a key. */
    public Optional<KeyValue> get(Bytes key, Option.Read... options) {
        return read(Json.object("range", Keys.single(key)), options).list("records").stream().findFirst().map(Keys::parse);
    }

    /** Returns all keys with a prefix, at one revision. */
    public KeyValues range(String prefix, Option.Read... options) {
        return range(Bytes.of(prefix), options);
    }

    /** Returns all keys with a prefix, at one revision. */
    public KeyValues range(Bytes prefix, Option.Read... options) {
        return call(client -> Keys.readPrefix(client.transport, prefix, CallOptions.of(options)));
    }

    /** Returns the number of keys with a prefix. */
    public long count(String prefix, Option.Read... options) {
        return read(Json.object("range", Keys.prefix(Bytes.of(prefix)), "count_only", true), options).number("count");
    }

    /** Writes a key, and returns the revision of the write. */
    public long put(String key, String value, Option.Write... options) {
        return put(Bytes.of(key), Bytes.of(value), options);
    }

    /** Writes a key, and returns the revision of the write. */
    public long put(Bytes key, Bytes value, Option.Write... options) {
        return write("Kv/Put", Keys.pair(key, value), options).revision();
    }

    /** Deletes a key. Returns false if it was absent. */
    public boolean delete(String key, Option.Write... options) {
        return delete(Bytes.of(key), options);
    }

    /** Deletes a key. Returns false if it was absent. */
    public boolean delete(Bytes key, Option.Write... options) {
        return write("Kv/Delete", Json.object("range", Keys.single(key)), options).number("deleted") > 0;
    }

    /** Deletes all keys with a prefix, which must not be empty. Returns their number. */
    public long deletePrefix(String prefix, Option.Write... options) {
        return write("Kv/Delete", Json.object("range", Keys.prefixToDelete(prefix)), options).number("deleted");
    }

    /** Adds to the decimal number in a key, and returns the sum. An absent key counts as 0. */
    public long add(String key, long delta, Option.Write... options) {
        TxnResult result = txn(Txn.when().then(Op.add(key, delta)), options);
        try {
            return result.sum(0);
        } catch (NoSuchElementException otherResult) {
            throw new InvalidException("the idempotency key names another write, at revision " + result.revision(), "");
        }
    }

    /** Writes a key if its last change has this revision; 0 means that it is absent. Returns false if not. */
    public boolean cas(String key, long modRevision, String value, Option.Write... options) {
        return txn(Txn.when(Compare.modRevision(key, Compare.Is.EQUAL, modRevision)).then(Op.put(key, value)), options)
            .succeeded();
    }

    /** Runs a transaction. */
    public TxnResult txn(Txn txn, Option.Write... options) {
        return new TxnResult(write("Kv/Txn", Json.object("txn", txn.encoded()), options));
    }

    /** Writes a key that exists while this client does. */
    public EphemeralKey ephemeral(String key, String value) {
        return call(client -> KeptKey.create(client, key, value));
    }

    /** Begins a time to live, of at least 0.5 s, for the keys that {@link Op#put(String, String, Lease)} writes. */
    public Lease lease(Duration timeToLive) {
        return call(client -> Keys.openLease(client, Arguments.millis("timeToLive", timeToLive, 1)));
    }

    /**
     * Returns the changes of the keys with a prefix, those of one revision at a time. It resumes after outages without gaps or
     * repeats, and throws a {@link CompactedException} if it cannot.
     */
    public Subscription<List<Change>> watch(String prefix, Option.Watch... options) {
        return watch(Bytes.of(prefix), options);
    }

    /** Returns the changes of the keys with a prefix, as {@link #watch(String, Option.Watch...)} does. */
    public Subscription<List<Change>> watch(Bytes prefix, Option.Watch... options) {
        return call(client -> KeySubscription.open(client, prefix, CallOptions.of(options)));
    }

    /** Loads the keys with a prefix, and keeps them current. */
    public KeyCache cache(String prefix) {
        return call(client -> CacheView.open(client, Objects.requireNonNull(prefix)));
    }

    // Locks and elections

    /**
     * Waits for a lock, also through outages. Locks are not reentrant: two calls of one client exclude each other.
     *
     * <p>A shutdown refuses new locks, except to a thread that has a hold, and may need them to finish its work.
     */
    public Lock lock(String name, Option.Acquire... options) {
        return acquire(LockRequest.mutex(name, CallOptions.of(options)));
    }

    /** Waits for a read/write lock, which it shares with other readers. */
    public Lock readLock(String name, Option.Acquire... options) {
        return acquire(LockRequest.readWrite(name, "SHARED", CallOptions.of(options)));
    }

    /** Waits for the whole of a read/write lock. */
    public Lock writeLock(String name, Option.Acquire... options) {
        return acquire(LockRequest.readWrite(name, "EXCLUSIVE", CallOptions.of(options)));
    }

    /** Waits for a share of a semaphore. The capacity is the largest sum of the holders' weights, and all must give the same. */
    public Lock semaphore(String name, int capacity, int weight, Option.Acquire... options) {
        return acquire(LockRequest.semaphore(name, capacity, weight, CallOptions.of(options)));
    }

    /**
     * Runs {@code work} in a thread of its own whenever this process is the leader. After a loss or an exception, it waits for
     * the work, resigns, logs, and campaigns again after a pause that grows from 0.5 to 30 s.
     *
     * @return a future that completes at shutdown, or when the work returns while it still leads; it fails for an invalid
     *     argument or an {@link Error}; cancel it to stop the work and resign
     */
    public CompletableFuture<Void> lead(String name, Work<Lock, ?> work, Option.Acquire... options) {
        return call(client -> Elections.lead(client, name, Objects.requireNonNull(work), CallOptions.of(options)));
    }

    /** Waits until this process leads an election, for one term. Most programs want {@link #lead}. */
    public Lock campaign(String name, Option.Acquire... options) {
        return acquire(LockRequest.election(name, CallOptions.of(options)));
    }

    /** Returns the leader of an election, or nothing during a vacancy. */
    public Optional<Leader> leader(String name) {
        return call(client -> Elections.leader(client, name));
    }

    /** Returns the present leader of an election, and then each change. A vacancy is empty. */
    public Subscription<Optional<Leader>> observe(String name) {
        return call(client -> new LeaderSubscription(client, name));
    }

    /** Asks the cluster whether a hold's fencing token is current. */
    public boolean checkToken(Hold hold) {
        return call(client -> Elections.checkToken(client, hold.guard(), hold));
    }

    /** Asks the cluster whether a fencing token is current. */
    public boolean checkToken(Guard guard) {
        return call(client -> Elections.checkToken(client, guard, null));
    }

    // Queues, pools and services

    /** Returns the queue whose keys begin with this path. It need not be created. */
    public WorkQueue queue(String path) {
        return new WorkQueue(this, path);
    }

    /** Creates a pool with the shards "0", "1" and so on, unless an equal one exists. {@code oarlock pool} sets its policy. */
    public void createPool(String name, int slots) {
        Json shards = Json.object("slots", Arguments.atLeast("slots", slots, 1));
        write("Pools/Create", Json.object("pool", Bytes.of(name), "shards", shards));
    }

    /** Creates a pool of named shards unless it exists, and adds these. */
    public void createPool(String name, Collection<String> shards) {
        write("Pools/Create", Json.object("pool", Bytes.of(name), "shards", Json.object("named", true)));
        List<Json> added = shards.stream().map(shard -> Json.object("shard", Bytes.of(shard))).toList();
        if (!added.isEmpty()) write("Pools/AddShards", Json.object("pool", Bytes.of(name), "shards", added));
    }

    /**
     * Joins a pool, also through an outage, and calls {@code work} in a thread of its own for each shard that this instance gets.
     * The work should run until the shard's stop. If it ends earlier, it is called again after a second.
     *
     * @param instance a name that stays the same after a restart
     */
    public PoolMember joinPool(String pool, String instance, Work<Hold, ?> work, Option.Join... options) {
        return call(
            client -> new Membership(client, pool, instance, Objects.requireNonNull(work), CallOptions.of(options)).open());
    }

    /** Loads the owners of a pool's shards, and keeps them current. */
    public Routes routes(String pool) {
        return call(client -> RoutesView.open(client, Objects.requireNonNull(pool)));
    }

    /** Registers an instance of a service, whose name has 1 to 63 of a-z, 0-9 and hyphens. */
    public Registration register(String service, Instance instance) {
        return call(client -> KeptInstance.register(client, service, instance));
    }

    /** Loads the instances of a service, and keeps them current. */
    public Resolver resolve(String service) {
        return call(client -> ResolverView.resolve(client, service));
    }

    // Health and shutdown

    /** Returns the answer for a readiness probe: true from when every open view has content until shutdown, also in an outage. */
    public boolean isReady() {
        return monitor.call(() -> state.isReady());
    }

    /** Returns the client's state for alerts, without a request. */
    public ClientHealth health() {
        return monitor.call(() -> state.health());
    }

    /**
     * Shuts down gracefully. It refuses new work, sets registrations to draining, hands shards over, and asks every hold to stop.
     * It waits until work has returned and locks are released, and then closes the client. So do not call it in work.
     *
     * <p>After the timeout, every hold is lost, and the session is left to expire. An interrupt ends only the wait.
     *
     * @return false if work was still running then
     */
    public boolean shutdown(Duration timeout) {
        long timeoutMs = Arguments.millis("timeout", timeout, 0);
        return monitor.call(() -> {
            underTest = null;
            Outcome<Boolean> finished = state.shutdown(timeoutMs);
            return monitor.awaitUnlessInterrupted(finished::isKnown, FOREVER, finished) && finished.get();
        });
    }

    /**
     * Begins a {@link #shutdown}, and returns at once. The client stays open until you call {@code shutdown} or {@code close}, or
     * until the timeout, which counts from here. Use it if requests that are under way still need the client.
     */
    public void beginShutdown(Duration timeout) {
        long timeoutMs = Arguments.millis("timeout", timeout, 0);
        monitor.run(() -> {
            underTest = null;
            state.beginShutdown(timeoutMs);
        });
    }

    /** Ends all holds and calls at once. When running work has returned, it closes the session, which frees its locks. */
    public void closeNow() {
        monitor.run(() -> {
            underTest = null;
            Outcome<Void> closed = state.close();
            monitor.awaitUnlessInterrupted(closed::isKnown, FOREVER, closed);
        });
    }

    /** Calls {@link #shutdown} with 25 s. */
    @Override
    public void close() {
        shutdown(DEFAULT_SHUTDOWN_TIMEOUT);
    }

    <T> T call(Function<ClientState, T> step) {
        return monitor.call(() -> step.apply(enter()));
    }

    private ClientState enter() {
        if (Thread.currentThread().isInterrupted()) throw new CallInterruptedException();
        if (underTest != null) state = TestTarget.redirect(state, underTest);
        // A new exception has the stack trace of this call.
        if (state.closed.isRaised()) throw new ClosedException(state.closed.reason().getMessage());
        return state;
    }

    private Json read(Json request, Option.Read[] options) {
        return call(client -> Keys.read(client.transport, request, CallOptions.of(options)));
    }

    private Json write(String method, Json request, Option.Write... options) {
        return call(client -> Keys.write(client.transport, method, request, CallOptions.of(options)));
    }

    private Lock acquire(LockRequest request) {
        return call(client -> Acquisition.acquire(client, request));
    }
}
