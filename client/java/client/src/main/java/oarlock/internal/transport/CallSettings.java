package oarlock.internal.transport;

import java.util.List;
import java.util.function.Consumer;
import oarlock.Bytes;
import oarlock.internal.Json;
import oarlock.internal.Signal;

/** The settings of one call. The layers through which it passes add to them. */
public final class CallSettings {
    public static final long LONGEST_POLL_MS = 5000;
    /** Lets a call for which nobody waits stay with a busy member, instead of moving the client. */
    static final long BACKGROUND_EXTRA_MS = 4000;

    long timeoutMs;
    Signal signal = new Signal();
    long pollMs;
    long extraMs;
    boolean outlastsPause;
    boolean isAnonymous;
    Consumer<Generation> check = generation -> { };
    Bytes idempotencyKey;
    List<Json> guards;
    boolean detectsReuse;

    /** Limits all attempts together; 0 means the client's timeout. */
    public CallSettings timeoutMs(long limit) {
        timeoutMs = limit;
        return this;
    }

    /** Sets a signal that keeps further attempts from beginning, and ends a long poll or a stream. */
    public CallSettings until(Signal end) {
        signal = end;
        return this;
    }

    /** Lets the member wait for {@link #LONGEST_POLL_MS} before it answers. */
    public CallSettings longPoll() {
        pollMs = LONGEST_POLL_MS;
        return extraMs(BACKGROUND_EXTRA_MS);
    }

    /** Gives the first attempt more time, because the request is large or nobody waits for it. */
    public CallSettings extraMs(long time) {
        extraMs = time;
        return this;
    }

    /** Makes each refusal because of the pause after a failover restart the timeout. */
    public CallSettings outlastingPause() {
        outlastsPause = true;
        return this;
    }

    /** Adds a check before each attempt, which throws if the request must not go to that generation of the cluster. */
    public CallSettings check(Consumer<Generation> further) {
        check = check.andThen(further);
        return this;
    }

    /** Sets the idempotency key of a write; by default it is random. */
    public CallSettings key(Bytes key) {
        idempotencyKey = key;
        return this;
    }

    /** Sets the program's own idempotency key, for which the member reports if it belongs to another write. */
    public CallSettings keyOfProgram(Bytes key) {
        detectsReuse = true;
        return key(key);
    }

    public CallSettings guard(Json guard) {
        guards = List.of(guard);
        return this;
    }
}
