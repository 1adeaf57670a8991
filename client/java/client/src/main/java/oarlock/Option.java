package oarlock;

import java.time.Duration;
import java.util.Objects;
import oarlock.internal.Arguments;
import oarlock.internal.Errors;
import oarlock.internal.Setter;

/** The options of calls, for a static import. The type of each one says which calls take it. */
public final class Option {
    /** An option of reads. */
    public interface Read {}

    /** An option of {@link WorkQueue#put}. */
    public interface Enqueue {}

    /** An option of writes. */
    public interface Write extends Enqueue {}

    /** An option of {@link Oarlock#watch}. */
    public interface Watch {}

    /** An option of locks and elections. */
    public interface Acquire {}

    /** An option of {@link Oarlock#once}. */
    public interface Once {}

    /** An option of a queue's workers. */
    public interface Claim {}

    /** An option of {@link Oarlock#joinPool}. */
    public interface Join {}

    /** The type of {@link #timeout}. */
    public interface Timeout extends Read, Write {}

    /** The type of {@link #maxWait}. */
    public interface MaxWait extends Acquire, Once {}

    /** The type of {@link #priority}. */
    public interface Priority extends Acquire, Enqueue {}

    /** The type of {@link #attempts}. */
    public interface Attempts extends Once, Claim {}

    private Option() {}

    /** Limits a call with its retries, instead of the client's timeout. */
    public static Timeout timeout(Duration timeout) {
        return new Setter(options -> options.timeoutMs = Arguments.millis("timeout", timeout, 1));
    }

    /** Reads the member's own state, which may be old. That also works while the cluster has no majority. */
    public static Read stale() {
        return new Setter(options -> options.isStale = true);
    }

    /** Limits the number of keys that {@link Oarlock#range} returns. */
    public static Read limit(int limit) {
        return new Setter(options -> options.limit = Arguments.atLeast("limit", limit, 1));
    }

    /** Makes the cluster reject the write with a {@link FencedException} if the hold is lost. */
    public static Write guardedBy(Hold hold) {
        return new Setter(options -> {
            options.guard = hold.guard();
            options.hold = hold;
        });
    }

    /** Makes the cluster reject the write with a {@link FencedException} if the guard's token is stale. */
    public static Write guardedBy(Guard guard) {
        return new Setter(options -> options.guard = Objects.requireNonNull(guard));
    }

    /** In a cluster with several sites, waits until no failover can lose the write. */
    public static Write covered() {
        return new Setter(options -> options.isCovered = true);
    }

    /** Names the write. For a minute, a repetition with this name returns the first result, and has no effect. */
    public static Write idempotencyKey(String key) {
        if (key.isEmpty()) throw Errors.invalidArgument("the idempotency key is empty");
        return new Setter(options -> options.idempotencyKey = Bytes.of(key));
    }

    /** Begins after the last revision that you know, such as that of a range. By default, a watch begins when you open it. */
    public static Watch after(long revision) {
        return new Setter(options -> options.after = Arguments.atLeast("after", revision, 0));
    }

    /** Watches one key instead of a prefix. */
    public static Watch exactKey() {
        return new Setter(options -> options.isExact = true);
    }

    /** Adds the previous value to each change. */
    public static Watch withPrevious() {
        return new Setter(options -> options.wantsPrevious = true);
    }

    /** Waits at most this long for other holders, and then throws a {@link TakenException}. Zero tries once. */
    public static MaxWait maxWait(Duration wait) {
        return new Setter(options -> options.waitMs = Arguments.millis("maxWait", wait, 0));
    }

    /** Keeps others from the lock for this time after the client's session has expired. */
    public static Acquire lockDelay(Duration delay) {
        return new Setter(options -> options.lockDelayMs = Arguments.millis("lockDelay", delay, 0));
    }

    /** Sets a leader's value for observers, or a lock's note for operators, which is by default this host and process. */
    public static Acquire value(String value) {
        return new Setter(options -> options.value = value);
    }

    /**
     * Sets a priority. The candidate with the highest one leads next; the default is 0. The item with the lowest one is
     * claimed next; items have 0 to 255, and by default 100.
     */
    public static Priority priority(int priority) {
        return new Setter(options -> options.priority = Arguments.atLeast("priority", priority, 0));
    }

    /** Takes the lead from a leader with a lower priority, instead of waiting for a vacancy. */
    public static Acquire preempt() {
        return new Setter(options -> options.preempts = true);
    }

    /** Limits the attempts of all replicas together. By default a run has no limit, and an item is set aside after 3. */
    public static Attempts attempts(int attempts) {
        return new Setter(options -> options.attempts = Arguments.atLeast("attempts", attempts, 1));
    }

    /** Sets the time for which the cluster remembers a run; by default 90 days. Afterwards it can happen again. */
    public static Once keepFor(Duration time) {
        return new Setter(options -> options.keepMs = Arguments.millis("keepFor", time, 1));
    }

    /** Makes {@code oarlock doctor} report the job if no run succeeds for this long. */
    public static Once expectEvery(Duration period) {
        return new Setter(options -> options.expectEveryMs = Arguments.millis("expectEvery", period, 0));
    }

    /** Sets the time before the item can be claimed. It gets another id then. */
    public static Enqueue delay(Duration delay) {
        return new Setter(options -> options.delayMs = Arguments.millis("delay", delay, 0));
    }

    /** Sets the time before an item that has failed is tried again. */
    public static Claim retryAfter(Duration pause) {
        return new Setter(options -> options.pauseMs = Arguments.millis("retryAfter", pause, 0));
    }

    /** Sets the address that routing tables show for this instance. */
    public static Join address(String address) {
        return new Setter(options -> options.address = address);
    }

    /** Sets the failure domain, such as a rack or an availability zone. */
    public static Join zone(String zone) {
        return new Setter(options -> options.zone = zone);
    }

    /** Gets ready for a shard that will move here, while its old owner still works. It is interrupted if the move is off. */
    public static Join prepare(Work<String, ?> prepare) {
        return new Setter(options -> options.prepare = prepare);
    }
}
