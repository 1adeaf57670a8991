package oarlock.internal;

import static java.nio.charset.StandardCharsets.UTF_8;
import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.now;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import oarlock.ClientHealth;
import oarlock.ClosedException;
import oarlock.InvalidException;
import oarlock.Work;
import oarlock.internal.settings.Settings;
import oarlock.internal.transport.Connector;
import oarlock.internal.transport.Transport;

/** The state that the parts of a client share: its transport, its session, its running work, and their end. */
public final class ClientState {
    /** The name by which operators recognize the holder of a lock or an item. */
    static final String PROCESS_NAME = hostName() + " pid " + ProcessHandle.current().pid();
    private static final long OLDEST_VIEW_MS = 15_000;

    public final Monitor monitor;
    public final Transport transport;
    /** Raised when a shutdown begins, and at the latest with {@link #closed}. */
    public final Signal stopping = new Signal();
    public final Signal closed = new Signal();
    final Settings settings;
    final Log log;
    /** The functions of the program that run. Its event also fires when a hold is lost. */
    final Counter work = new Counter();
    /** Background steps that should reach the cluster before the session is closed. */
    final Counter cleanups = new Counter();
    /** The views that the program has not closed. */
    final Set<View> views = new LinkedHashSet<>();
    /** The end of the shutdown's time. */
    long shutdownDeadline = FOREVER;

    /** The errors that have ended a {@code lead} or a queue's worker, until the program begins these again. */
    private final Map<String, String> failures = new LinkedHashMap<>();
    private final Set<String> reserved = new HashSet<>();
    private Session current;
    private Outcome<Session> opening;
    private Outcome<Boolean> shuttingDown;
    private Outcome<Void> closing;
    private boolean mayClose;
    private boolean wasReady;

    public ClientState(Settings settings, Monitor monitor) {
        this.settings = settings;
        this.monitor = monitor;
        log = settings.log();
        transport = new Transport(settings, monitor);
        transport.connector.generationChanged.subscribe(() -> endSession("expired"));
    }

    public boolean isReady() {
        wasReady |= views.stream().allMatch(View::hasContent);
        return wasReady && !stopping.isRaised();
    }

    public ClientHealth health() {
        ClientHealth.SessionState session = sessionState();
        List<String> problems = new ArrayList<>(failures.values());
        if (session != ClientHealth.SessionState.NONE && session != ClientHealth.SessionState.VALID) {
            problems.add("the session is " + session.name().toLowerCase(Locale.ROOT));
        }
        for (View view : views) {
            if (view.stopped.isRaised()) {
                problems.add("the view of " + view.name + " has stopped: " + view.stopped.reason().getMessage());
            } else if (view.age().toMillis() > OLDEST_VIEW_MS) {
                problems.add("the view of " + view.name + " is " + view.age().toSeconds() + " s old");
            }
        }
        if (!problems.isEmpty() && transport.connector.isUnreachable()) {
            problems.add("the cluster cannot be reached: " + transport.connector.timeoutError().getMessage());
        }
        return new ClientHealth(session, List.copyOf(problems));
    }

    public void beginShutdown(long timeoutMs) {
        if (shuttingDown != null) return;
        shutdownDeadline = now() + timeoutMs;
        stopping.raise(new ClosedException("the client is shutting down"));
        shuttingDown = monitor.submit(this::awaitWorkAndClose);
    }

    /** Lets the shutdown close the client once work has ended. Its outcome is false if that did not happen in time. */
    public Outcome<Boolean> shutdown(long timeoutMs) {
        beginShutdown(timeoutMs);
        mayClose = true;
        work.fire();
        return shuttingDown;
    }

    public Outcome<Void> close() {
        return close(now() + settings.timeoutMs());
    }

    /** Ends everything at once, without a word to the cluster. */
    public void abandon() {
        refuseCalls();
        endSession("closed");
        transport.closed.raise(closed.reason());
    }

    /** Returns the session, and opens one if there is none. */
    Session session(long timeoutMs, Signal signal) {
        closed.throwIfRaised();
        if (hasSession()) return current;
        if (opening == null || opening.isKnown()) opening = monitor.submit(this::openSession);

        Outcome<Session> shared = opening;
        if (monitor.await(shared, timeoutMs, signal)) return shared.get();
        signal.throwIfRaised();
        throw transport.connector.timeoutError();
    }

    /** Runs a function of the program, for which a shutdown waits. */
    <H, E extends Exception> void runWork(Work<H, E> function, H argument) throws E {
        work.begin();
        try {
            monitor.runProgram(function, argument);
        } finally {
            work.end();
        }
    }

    Outcome<Void> spawnCleanup(Runnable step) {
        cleanups.begin();
        Outcome<Void> outcome = monitor.spawn(step);
        outcome.subscribe(cleanups::end);
        return outcome;
    }

    /**
     * Runs the loop of a leader or a worker in a thread of its own. The loop's signal is raised at shutdown, or by the
     * future.
     */
    CompletableFuture<Void> startLoop(String title, Consumer<Signal> loop) {
        failures.remove(title);
        Signal end = Signal.any(stopping);
        CompletableFuture<Void> future = new CompletableFuture<>();
        future.whenComplete((result, error) -> monitor.run(() -> end.raise(new ClosedException(title + " was cancelled"))));

        monitor.spawnNonDaemon(title, () -> {
            try {
                loop.accept(end);
                // The future's actions run in this thread, or the JVM could exit before them.
                monitor.runProgram(future::complete, null);
            } catch (RuntimeException | Error error) {
                failures.put(title, title + " has ended: " + error.getMessage());
                log.warn(failures.get(title), error);
                monitor.runProgram(future::completeExceptionally, error);
            }
        });
        return future;
    }

    /** Returns true if the calling thread has a hold that is not lost, so that a shutdown waits for it. */
    boolean isCallerWorking() {
        return current != null && current.holds.stream().anyMatch(SessionHold::belongsToCaller);
    }

    /** Refuses a second object for one thing, which the cluster could not tell apart. Returns the action that frees it. */
    Runnable reserve(String description) {
        if (!reserved.add(description)) {
            throw new InvalidException("this client already has " + description + "; close that first", "");
        }
        return () -> reserved.remove(description);
    }

    private boolean hasSession() {
        return current != null && !current.ended.isRaised();
    }

    private void endSession(String cause) {
        if (current != null) current.end(cause);
    }

    private ClientHealth.SessionState sessionState() {
        if (closed.isRaised()) return ClientHealth.SessionState.CLOSED;
        if (hasSession()) return current.isValid() ? ClientHealth.SessionState.VALID : ClientHealth.SessionState.UNCONFIRMED;
        boolean isNeeded = opening != null && !opening.isKnown() || !reserved.isEmpty();
        return isNeeded ? ClientHealth.SessionState.OPENING : ClientHealth.SessionState.NONE;
    }

    private Session openSession() {
        current = Session.open(this);
        if (closed.isRaised()) current.end("closed");
        if (current.generation != transport.connector.generation()) current.end("expired");
        return current;
    }

    private boolean awaitWorkAndClose() {
        // A lock without a function counts as work until it is released or lost.
        BooleanSupplier isIdle = () -> work.isZero() && (current == null || current.holds.isEmpty());
        monitor.await(() -> mayClose && isIdle.getAsBoolean(), shutdownDeadline - now(), work);
        if (isIdle.getAsBoolean()) return monitor.await(close(shutdownDeadline), FOREVER);

        // Closing the session would hand its locks and shards to others at once.
        log.warn("work is still running at the end of shutdown, so the session is left to expire");
        abandon();
        return false;
    }

    private Outcome<Void> close(long deadline) {
        refuseCalls();
        if (closing == null) closing = monitor.spawn(() -> closeSession(deadline));
        return closing;
    }

    private void closeSession(long deadline) {
        try {
            if (!monitor.await(work::isZero, deadline - now(), work, transport.closed)) {
                log.warn("work is still running at the end of close, so the session is left to expire");
            } else if (hasSession()) {
                // An outage must not use up the whole time: soon after its validity, the session expires anyway.
                long usefulMs = Math.min(current.validForMs() + Connector.FIRST_ATTEMPT_MS, settings.timeoutMs());
                long end = Math.min(deadline, now() + usefulMs);
                monitor.await(cleanups::isZero, end - now(), cleanups);
                current.close(Math.max(end - now(), Connector.FIRST_ATTEMPT_MS));
            }
        } finally {
            abandon();
        }
    }

    private void refuseCalls() {
        closed.raise(new ClosedException("the client is closed"));
        // Holds are lost before they are asked to stop, or work would take the close for a shutdown, and go on writing.
        if (current != null) current.loseHolds("closed");
        stopping.raise(closed.reason());
    }

    private static String hostName() {
        // InetAddress.getLocalHost would ask DNS, which can take seconds.
        try (InputStream file = new FileInputStream("/proc/sys/kernel/hostname")) {
            return new String(file.readAllBytes(), UTF_8).strip();
        } catch (IOException otherSystem) {
            return System.getenv().getOrDefault("HOSTNAME", "a JVM with");
        }
    }
}
