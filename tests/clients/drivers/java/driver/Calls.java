package driver;

import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.function.IntFunction;
import java.util.stream.Stream;
import oarlock.Bytes;
import oarlock.CallInterruptedException;
import oarlock.Change;
import oarlock.Compare;
import oarlock.Hold;
import oarlock.Instance;
import oarlock.KeyCache;
import oarlock.KeyValue;
import oarlock.Leader;
import oarlock.LiveView;
import oarlock.Lock;
import oarlock.Oarlock;
import oarlock.OarlockException;
import oarlock.Op;
import oarlock.Option;
import oarlock.PoolMember;
import oarlock.Registration;
import oarlock.Resolver;
import oarlock.Routes;
import oarlock.Subscription;
import oarlock.Txn;
import oarlock.internal.Json;

/** The calls of the drivers' protocol, made through the library's public API. */
final class Calls {
    private final Oarlock client;
    /** The results that calls have named with {@code as}. */
    private final Map<String, Object> named = new ConcurrentHashMap<>();

    Calls(Oarlock client) {
        this.client = client;
    }

    <T> T find(Json request, String field, Class<T> type) {
        return type.cast(Objects.requireNonNull(named.get(request.text(field)), request.text(field)));
    }

    Json run(Json r) throws Exception {
        String name = r.text("name");
        return switch (r.text("call")) {
            case "get" -> Protocol.nullable(
                "value", client.get(bytes(r, "key")).map(KeyValue::value).map(Protocol::fromBytes).orElse(null));
            case "range" -> records(client.range(bytes(r, "prefix")).entries());
            case "put" -> Json.object("revision", client.put(bytes(r, "key"), bytes(r, "value"), writeOptions(r)));
            case "delete" -> Json.object("deleted", client.delete(bytes(r, "key"), writeOptions(r)));
            case "add" -> Json.object("value", client.add(r.text("key"), Long.parseLong(r.text("delta")), writeOptions(r)));
            case "cas" -> txn(r, Txn.when(expected(r)).then(Op.put(bytes(r, "key"), bytes(r, "value"))));
            case "txn" -> txn(r, Txn.when(conditions(r)).then(puts(r, "then")).otherwise(puts(r, "otherwise")));
            case "ephemeral" -> keep(r, client.ephemeral(r.text("key"), r.text("value")));

            case "lock" -> granted(r, client.lock(name, lockOptions(r)));
            case "read_lock" -> granted(r, client.readLock(name, lockOptions(r)));
            case "write_lock" -> granted(r, client.writeLock(name, lockOptions(r)));
            case "semaphore" -> granted(r, client.semaphore(name, integer(r, "capacity"), integer(r, "weight"), lockOptions(r)));
            case "campaign" -> granted(r, client.campaign(name, lockOptions(r)));
            case "release" -> Json.object("confirmed", find(r, "hold", Lock.class).release());
            case "check_token" -> Json.object("valid", client.checkToken(find(r, "hold", Hold.class)));
            case "leader" -> leader(client.leader(name));

            case "watch" -> keep(r, client.watch(bytes(r, "prefix"), Option.after(r.number("after"))));
            case "observe" -> keep(r, client.observe(name));
            case "next" -> next(find(r, "stream", Subscription.class).next());
            case "cache" -> keep(r, client.cache(r.text("prefix")));
            case "resolve" -> keep(r, client.resolve(r.text("service")));
            case "routes" -> keep(r, client.routes(r.text("pool")));
            case "read" -> read(r, find(r, "view", LiveView.class));

            case "join_pool" -> keep(r, joinPool(r));
            case "register" -> keep(
                r, client.register(r.text("service"), Instance.of(r.text("instance"), r.text("address"), integer(r, "port"))));
            case "once" -> {
                Option.Once[] options = options(Option.Once[]::new, attempts(r));
                yield Json.object(
                    "ran", client.once(name, r.text("slot"), run -> work(r, r.text("as"), run, run.attempt()), options));
            }
            default -> {
                runWithoutResult(r);
                yield Json.EMPTY;
            }
        };
    }

    private void runWithoutResult(Json r) throws Exception {
        String as = r.text("as");
        switch (r.text("call")) {
            case "check" -> find(r, "hold", Hold.class).check();
            case "proclaim" -> find(r, "hold", Lock.class).proclaim(r.text("value"));
            case "create_pool" -> client.createPool(r.text("name"), integer(r, "slots"));
            case "leave" -> find(r, "handle", AutoCloseable.class).close();
            case "set_health" ->
                find(r, "handle", Registration.class)
                    .setHealth(Instance.Status.valueOf(r.text("health").toUpperCase(Locale.ROOT)), "");
            case "lead" -> await(client.lead(r.text("name"), lead -> work(r, as, lead, null), Option.value(as)));
            case "enqueue" -> client.queue(r.text("queue")).put(
                r.text("payload"), options(Option.Enqueue[]::new, priority(r), Protocol.duration(r, "delay").map(Option::delay)));
            case "work" -> await(client.queue(r.text("queue")).work(
                item -> work(r, as + "/" + item.text(), item, item.attempt()),
                options(Option.Claim[]::new, attempts(r), Protocol.duration(r, "pause").map(Option::retryAfter))));
            default -> throw new IllegalArgumentException("unknown call " + r.text("call"));
        }
    }

    private PoolMember joinPool(Json r) {
        Function<String, String> holdName = shard -> r.text("as") + "/" + shard;
        Option.Join prepare = Option.prepare(shard -> Protocol.print(Holds.notice("prepared", holdName.apply(shard))));
        return client.joinPool(r.text("pool"), r.text("instance"), shard -> {
            try {
                work(r, holdName.apply(shard.name()), shard, null);
            } catch (OarlockException | Protocol.FailedException reported) {
                // The work on a shard always returns normally.
            }
        }, options(Option.Join[]::new, given(r, "prepare").map(field -> prepare)));
    }

    private void work(Json r, String name, Hold hold, Integer attempt) {
        named.put(name, hold);
        Holds.work(client, r, name, hold, attempt);
    }

    private static void await(CompletableFuture<Void> loop) throws Exception {
        try {
            loop.get();
        } catch (InterruptedException interrupt) {
            loop.cancel(true);
            throw new CallInterruptedException();
        } catch (ExecutionException failure) {
            throw failure.getCause() instanceof Exception cause ? cause : failure;
        }
    }

    private Json keep(Json r, Object result) {
        named.put(r.text("as"), result);
        return Json.EMPTY;
    }

    private Json granted(Json r, Lock lock) {
        return keep(r, lock).with("token", lock.guard().token());
    }

    private Json txn(Json r, Txn txn) {
        return Json.object("succeeded", client.txn(txn, writeOptions(r)).succeeded());
    }

    private static Compare expected(Json r) {
        return r.has("expected")
            ? Compare.value(bytes(r, "key"), Compare.Is.EQUAL, bytes(r, "expected")) : Compare.absent(r.text("key"));
    }

    private static Compare[] conditions(Json r) {
        return pairs(r, "when").map(pair -> Compare.value(pair.get(0), Compare.Is.EQUAL, pair.get(1))).toArray(Compare[]::new);
    }

    private static Op[] puts(Json r, String field) {
        return pairs(r, field).map(pair -> Op.put(pair.get(0), pair.get(1))).toArray(Op[]::new);
    }

    private static Stream<List<Bytes>> pairs(Json r, String field) {
        return r.list(field).stream().map(
            pair -> ((List<?>) pair.value()).stream().map(Json::new).map(Protocol::toBytes).toList());
    }

    private static Json records(List<KeyValue> entries) {
        return Json.object("records", entries.stream().map(entry -> pair(entry, false)).toList());
    }

    private static List<String> pair(KeyValue entry, boolean isDeleted) {
        return Arrays.asList(Protocol.fromBytes(entry.key()), isDeleted ? null : Protocol.fromBytes(entry.value()));
    }

    private static Json leader(Optional<?> leader) {
        return Protocol.nullable("value", leader.map(Leader.class::cast).map(Leader::value).orElse(null));
    }

    private static Json next(Object item) {
        if (item instanceof Optional<?> leader) return leader(leader);
        List<Change> changes = ((List<?>) item).stream().map(Change.class::cast).toList();
        List<?> events = changes.stream().map(change -> pair(change.entry(), change.deleted())).toList();
        return Json.object("revision", changes.get(0).entry().modRevision(), "events", events);
    }

    private static Json read(Json r, LiveView view) {
        if (view instanceof Routes routes) {
            return Protocol.nullable("owner", routes.owner(r.text("shard")).map(Routes.Owner::instance).orElse(null));
        }
        if (view instanceof Resolver resolver) {
            return Json.object("instances", resolver.instances().stream().map(Instance::authority).sorted().toList());
        }
        return records(((KeyCache) view).entries());
    }

    private Option.Write[] writeOptions(Json r) {
        return options(
            Option.Write[]::new,
            given(r, "guard").map(field -> Option.guardedBy(find(r, field, Hold.class))),
            given(r, "covered").map(field -> Option.covered()),
            given(r, "idempotency_key").map(r::text).map(Option::idempotencyKey));
    }

    private static Option.Acquire[] lockOptions(Json r) {
        return options(
            Option.Acquire[]::new,
            Protocol.duration(r, "wait").map(Option::maxWait),
            Protocol.duration(r, "lock_delay").map(Option::lockDelay),
            given(r, "value").map(r::text).map(Option::value),
            priority(r),
            given(r, "preempt").map(field -> Option.preempt()));
    }

    private static Optional<?> priority(Json r) {
        return given(r, "priority").map(field -> Option.priority(integer(r, field)));
    }

    private static Optional<?> attempts(Json r) {
        return given(r, "attempts").map(field -> Option.attempts(integer(r, field)));
    }

    /** Returns the field's name, unless it is missing or false. */
    private static Optional<String> given(Json r, String field) {
        return Optional.of(field).filter(name -> r.has(name) && !Boolean.FALSE.equals(r.get(name).value()));
    }

    private static <T> T[] options(IntFunction<T[]> newArray, Optional<?>... options) {
        return Stream.of(options).flatMap(Optional::stream).toArray(newArray);
    }

    private static Bytes bytes(Json r, String field) {
        return Protocol.toBytes(r.get(field));
    }

    private static int integer(Json r, String field) {
        return (Integer) r.get(field).value();
    }
}
