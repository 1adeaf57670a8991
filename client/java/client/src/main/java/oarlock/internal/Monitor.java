package oarlock.internal;

import static oarlock.internal.Clock.now;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import oarlock.CallInterruptedException;
import oarlock.OarlockException;
import oarlock.Work;

/**
 * The one lock that guards all state of a client.
 *
 * <p>The library's code runs inside the monitor, and leaves it only while it waits, or while it runs the program's code. So
 * state changes only at these calls, and no order of locks can deadlock.
 */
public final class Monitor {
    /**
     * A step that may throw a checked exception.
     *
     * @param <T> its result
     * @param <E> its exception
     */
    public interface Step<T, E extends Exception> {
        T run() throws E;
    }

    private static final ExecutorService THREADS = Executors.newCachedThreadPool(task -> newThread(task, "oarlock", true));
    /** True while a thread of the library runs the library's code. An interrupt that was meant for work must not end that. */
    private static final ThreadLocal<Boolean> IGNORES_INTERRUPTS = ThreadLocal.withInitial(() -> false);

    private final ReentrantLock lock = new ReentrantLock();

    public <T, E extends Exception> T call(Step<T, E> step) throws E {
        lock.lock();
        try {
            return step.run();
        } finally {
            lock.unlock();
        }
    }

    public void run(Runnable step) {
        call(() -> {
            step.run();
            return null;
        });
    }

    /** Runs a slow step outside of the monitor. */
    public <T, E extends Exception> T outside(Step<T, E> step) throws E {
        int depth = lock.getHoldCount();
        for (int level = 0; level < depth; level++) lock.unlock();
        try {
            return step.run();
        } finally {
            for (int level = 0; level < depth; level++) lock.lock();
        }
    }

    /** Runs a function of the program outside of the monitor. */
    public <H, E extends Exception> void runProgram(Work<H, E> work, H argument) throws E {
        boolean isOwnThread = IGNORES_INTERRUPTS.get();
        if (isOwnThread) Thread.interrupted();
        IGNORES_INTERRUPTS.set(false);
        try {
            outside(() -> {
                work.run(argument);
                return null;
            });
        } finally {
            IGNORES_INTERRUPTS.set(isOwnThread);
        }
    }

    /** Runs a callback of the program in another thread, because it may block or call the client. */
    public static void callBack(Runnable callback) {
        THREADS.execute(callback);
    }

    /** Runs a step inside the monitor in a background thread. It begins only after the caller has left the monitor. */
    public <T> Outcome<T> submit(Supplier<T> step) {
        Outcome<T> outcome = new Outcome<>();
        THREADS.execute(() -> runInBackground(step, outcome));
        return outcome;
    }

    public Outcome<Void> spawn(Runnable step) {
        return submit(withoutResult(step));
    }

    /** Runs a step as {@link #spawn} does, in a thread that keeps the JVM alive. */
    public Outcome<Void> spawnNonDaemon(String name, Runnable step) {
        Outcome<Void> outcome = new Outcome<>();
        newThread(() -> runInBackground(withoutResult(step), outcome), "oarlock: " + name, false).start();
        return outcome;
    }

    /** Returns true as soon as a condition holds, which it tests after each event. Returns false after the time or a signal. */
    public boolean await(BooleanSupplier condition, long timeoutMs, Event... events) {
        assert lock.isHeldByCurrentThread();
        long deadline = now() + timeoutMs;
        while (!condition.getAsBoolean()) {
            if (now() >= deadline || isAnyRaised(events)) return false;
            awaitAny(deadline - now(), events);
        }
        return true;
    }

    /** Returns true as soon as an outcome is known, and false after the time or a signal. */
    public boolean await(Outcome<?> outcome, long timeoutMs, Signal... signals) {
        Event[] events = Arrays.copyOf(signals, signals.length + 1, Event[].class);
        events[signals.length] = outcome;
        return await(outcome::isKnown, timeoutMs, events);
    }

    /** Waits as {@link #await} does, but returns false after an interrupt. For steps that go on in the background. */
    public boolean awaitUnlessInterrupted(BooleanSupplier condition, long timeoutMs, Event event) {
        try {
            return await(condition, timeoutMs, event);
        } catch (CallInterruptedException interrupt) {
            return false;
        }
    }

    public void sleep(long timeMs, Signal... signals) {
        await(() -> false, timeMs, signals);
    }

    /** Waits for one of the events, or until the time is over. It may return earlier, so call it in a loop. */
    public void awaitAny(long timeoutMs, Event... events) {
        Condition wakeUp = lock.newCondition();
        List<Runnable> subscriptions = new ArrayList<>();
        for (Event event : events) subscriptions.add(event.subscribe(wakeUp::signal));
        try {
            wakeUp.await(timeoutMs, TimeUnit.MILLISECONDS);
        } catch (InterruptedException interrupt) {
            if (IGNORES_INTERRUPTS.get()) return;
            Thread.currentThread().interrupt();
            throw new CallInterruptedException();
        } finally {
            subscriptions.forEach(Runnable::run);
        }
    }

    private <T> void runInBackground(Supplier<T> step, Outcome<T> outcome) {
        IGNORES_INTERRUPTS.set(true);
        lock.lock();
        try {
            outcome.succeed(step.get());
        } catch (OarlockException error) {
            outcome.fail(error);
        } catch (RuntimeException | Error bug) {
            // The thread's handler reports it, and nobody waits forever.
            outcome.fail(new IllegalStateException("a thread of the client has failed", bug));
            throw bug;
        } finally {
            lock.unlock();
            IGNORES_INTERRUPTS.set(false);
        }
    }

    private static boolean isAnyRaised(Event[] events) {
        for (Event event : events) {
            if (event instanceof Signal signal && signal.isRaised()) return true;
        }
        return false;
    }

    private static Supplier<Void> withoutResult(Runnable step) {
        return () -> {
            step.run();
            return null;
        };
    }

    private static Thread newThread(Runnable task, String name, boolean isDaemon) {
        Thread thread = new Thread(task, name);
        thread.setDaemon(isDaemon);
        return thread;
    }
}
