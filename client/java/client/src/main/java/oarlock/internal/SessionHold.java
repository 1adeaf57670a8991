package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;

import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import oarlock.Bytes;
import oarlock.FencedException;
import oarlock.Guard;
import oarlock.Hold;
import oarlock.NotHeldException;
import oarlock.internal.transport.Generation;

/** The state of a hold. Create it while the session is valid, in the thread that gets it. */
class SessionHold implements Hold {
    final Session session;
    final Monitor monitor;
    final Signal stop;
    private final Signal lost = new Signal();
    private final Guard guard;
    private final Thread owner = Thread.currentThread();
    private final Map<Signal, CompletableFuture<Void>> futures = new HashMap<>();
    private String cause;

    SessionHold(Session session, Guard guard, Signal stopSource) {
        this.session = session;
        this.guard = guard;
        monitor = session.client.monitor;
        stop = Signal.any(stopSource);
        session.holds.add(this);
    }

    static Json encode(Guard guard) {
        Bytes name = Bytes.of(guard.name());
        Object scope = guard.kind() == Guard.Kind.SHARD ? Json.object("pool", Bytes.of(guard.pool()), "shard", name) : name;
        return Json.object(guard.kind().name().toLowerCase(Locale.ROOT), scope, "token", guard.token());
    }

    @Override
    public String name() {
        return guard.name();
    }

    @Override
    public Guard guard() {
        return guard;
    }

    @Override
    public void check() {
        Optional<String> loss = lossCause();
        if (loss.isPresent()) throw new NotHeldException(name(), loss.get());
    }

    @Override
    public long token() {
        check();
        return guard.token();
    }

    @Override
    public Duration validFor() {
        return afterReadingClock(() -> Duration.ofMillis(cause == null ? session.validForMs() : 0));
    }

    @Override
    public Optional<String> lossCause() {
        return afterReadingClock(() -> Optional.ofNullable(cause));
    }

    @Override
    public boolean shouldStop() {
        return afterReadingClock(stop::isRaised);
    }

    @Override
    public void awaitStop() {
        awaitStop(Duration.ofMillis(FOREVER));
    }

    @Override
    public boolean awaitStop(Duration timeout) {
        long timeoutMs = timeout.isNegative() ? 0 : Arguments.millis("timeout", timeout, 0);
        return monitor.call(() -> monitor.await(this::shouldStop, timeoutMs, stop));
    }

    @Override
    public CompletableFuture<Void> stopped() {
        return afterReadingClock(() -> futures.computeIfAbsent(stop, SessionHold::futureOf));
    }

    @Override
    public CompletableFuture<Void> lost() {
        return afterReadingClock(() -> futures.computeIfAbsent(lost, SessionHold::futureOf));
    }

    boolean belongsToCaller() {
        return owner == Thread.currentThread();
    }

    void lose(String newCause) {
        if (cause != null) return;
        cause = newCause;
        session.holds.remove(this);
        session.client.work.fire();

        NotHeldException error = new NotHeldException(name(), cause);
        lost.raise(error);
        stop.raise(error);
    }

    /** Keeps the guard from a new cluster. That begins with low revisions, so it may give the token to somebody else. */
    void checkGeneration(Generation used) {
        if (used.hasSameDataAs(session.generation)) return;
        throw new FencedException(name() + " was held in a cluster that has been replaced", "FENCED");
    }

    /** Answers for the present moment, even if the JVM was paused and the session's timer has not run since. */
    private <T> T afterReadingClock(Supplier<T> question) {
        return monitor.call(() -> {
            session.validForMs();
            return question.get();
        });
    }

    private static CompletableFuture<Void> futureOf(Signal signal) {
        if (signal.isRaised()) return CompletableFuture.completedFuture(null);
        CompletableFuture<Void> future = new CompletableFuture<>();
        signal.subscribe(() -> Monitor.callBack(() -> future.complete(null)));
        return future;
    }
}
