package oarlock.internal;

import static oarlock.internal.Clock.LONG_AGO;
import static oarlock.internal.Clock.now;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Predicate;
import java.util.function.Supplier;
import oarlock.Bytes;
import oarlock.OarlockException;
import oarlock.RejectedException;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Follower;
import oarlock.internal.transport.Generation;
import oarlock.internal.transport.Transport;

/** The session: the time for which it is certainly alive, and the calls that name it. */
final class Session {
    /** Longest sleep of the timer. It is the delay with which a loss is reported after the machine was suspended. */
    private static final long TIMER_SLICE_MS = 250;

    final ClientState client;
    final Generation generation;
    final String id;
    final long timeoutMs;
    /** The id and the secret, as fields of a request. */
    final Json credentials;
    final Set<SessionHold> holds = new HashSet<>();
    /** Fires when validity begins or returns, and at the session's end. */
    final Event changed = new Event();
    final Signal ended = new Signal();

    private final String clusterId;
    private ClaimTable claims;
    /** Only a keep-alive gives validity, because after a failover the cluster promises nothing for a while. */
    private long validUntil = LONG_AGO;
    private boolean wasValid;

    private Session(ClientState client, Generation generation, Json opened) {
        this.client = client;
        this.generation = generation;
        id = opened.text("session");
        timeoutMs = opened.number("timeout_ms");
        credentials = Json.object("session", id, "secret", opened.text("secret"));
        clusterId = opened.get("header").text("cluster_id");
    }

    static Session open(ClientState client) {
        // If a response is lost, its session owns nothing and expires.
        AtomicReference<Generation> generation = new AtomicReference<>();
        CallSettings call = new CallSettings().until(client.closed).check(generation::set);
        Json opened =
            client.transport.repeatable("Sessions/Open", Json.object("timeout_ms", client.settings.sessionTimeoutMs()), call);

        Session session = new Session(client, generation.get(), opened);
        client.monitor.spawn(session::reportLosses);
        client.monitor.spawn(new KeepAlives(session)::run);
        return session;
    }

    ClaimTable claims() {
        if (claims == null) claims = ClaimTable.start(this);
        return claims;
    }

    /** Reads the clock, and returns the time for which the session is certainly alive. */
    long validForMs() {
        long left = validUntil - now();
        if (left > 0) return left;
        if (wasValid) {
            wasValid = false;
            client.log.warn("the cluster has not confirmed session " + id + " in time; its locks and shards count as lost");
            loseHolds("unconfirmed");
        }
        return 0;
    }

    boolean isValid() {
        return validForMs() > 0;
    }

    void extendValidity(long until) {
        // If validity has run out before this response, holds are lost, even if the timer has not noticed yet.
        validForMs();
        if (ended.isRaised()) return;
        validUntil = Math.max(validUntil, until);
        if (wasValid || validUntil <= now()) return;
        wasValid = true;
        changed.fire();
    }

    void loseHolds(String cause) {
        for (SessionHold hold : List.copyOf(holds)) hold.lose(cause);
    }

    void end(String cause) {
        if (ended.isRaised()) return;
        if (cause.equals("expired")) client.log.warn("session " + id + " has expired");
        wasValid = false;
        validUntil = LONG_AGO;
        loseHolds(cause);
        ended.raise(new RejectedException("the session has ended", Errors.SESSION_NOT_FOUND));
        changed.fire();
    }

    /** Ends the session here, and then in the cluster. */
    void close(long limitMs) {
        end("closed");
        CallSettings call = new CallSettings().timeoutMs(limitMs).check(used -> {
            if (used != generation) throw ended.reason();
        });
        try {
            client.transport.repeatable("Sessions/Close", credentials, call);
        } catch (OarlockException error) {
            // The session expires by itself.
        }
    }

    /** Returns settings for a call that names this session, and ends with it. */
    CallSettings call() {
        return new CallSettings().until(ended).check(this::checkGeneration);
    }

    /** Keeps the session's id from a restored or new cluster, where it may be another client's. */
    void checkGeneration(Generation used) {
        if (used != generation) end("expired");
        ended.throwIfRaised();
    }

    /** Runs a step that names this session, and ends the session if its message or its error says so. */
    Json observe(Supplier<Json> step) {
        try {
            Json message = step.get();
            // Another site's timeline may lack the session's locks.
            Json header = message.get("header");
            if (header.has("cluster_id") && !header.text("cluster_id").equals(clusterId)) end("expired");
            return message;
        } catch (OarlockException error) {
            if (error.code().equals(Errors.SESSION_NOT_FOUND)) end("expired");
            throw error;
        }
    }

    /** Makes a write with settings from {@link #call}. */
    Json write(String method, Json request, CallSettings call) {
        return observe(() -> client.transport.write(method, request, call));
    }

    Json writeUntilDecided(String method, Json request) {
        return writeUntilDecided(method, request, Transport.randomKey());
    }

    /** Repeats a write until it succeeds, fails for good, or the session ends. With one key, no copy can take effect later. */
    Json writeUntilDecided(String method, Json request, Bytes key) {
        while (true) {
            try {
                return write(method, request, call().outlastingPause().key(key));
            } catch (OarlockException error) {
                ended.throwIfRaised();
                if (!Errors.isTemporary(error)) throw error;
            }
            client.monitor.sleep(Pauses.beforeRetry(), ended);
        }
    }

    /** Repeats a step until it succeeds or the session ends. To give up would block others as long as the client lives. */
    void insist(String description, Runnable step) {
        while (!ended.isRaised()) {
            try {
                step.run();
                return;
            } catch (OarlockException error) {
                if (error.code().equals(Errors.SESSION_NOT_FOUND)) end("expired");
                if (!ended.isRaised()) client.log.warn("cannot " + description + ", and will try again: " + error.getMessage());
            }
            client.monitor.sleep(Pauses.AFTER_ERROR, ended);
        }
    }

    /** Passes on the messages of a stream that names this session, while {@code apply} returns true. */
    void follow(String method, Json request, Signal signal, Predicate<Json> apply) {
        try (Follower stream = new Follower(client.transport, method, call().until(signal), () -> request)) {
            Json message;
            do {
                message = observe(stream::next);
                ended.throwIfRaised();
            } while (apply.test(message));
        }
    }

    private void reportLosses() {
        while (!ended.isRaised()) {
            long left = validForMs();
            client.monitor.sleep(left > 0 ? Math.min(left, TIMER_SLICE_MS) : TIMER_SLICE_MS, ended);
        }
    }
}
