package oarlock.internal.transport;

import java.util.function.Supplier;
import oarlock.OarlockException;
import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.Pauses;

/** A stream from the cluster, which resumes at another member after a failure or silence. */
public final class Follower implements AutoCloseable {
    /** A member that reaches a majority sends a heartbeat every 2 s. */
    public static final long SILENCE_MS = 5000;

    private final Transport transport;
    private final String method;
    private final CallSettings call;
    private final Supplier<Json> request;
    private Runnable restart = () -> { };
    private long silenceMs = SILENCE_MS;
    /** The generation to which the stream's position belongs, also before the first attempt. */
    private Generation generation;
    /** The link of the last attempt. */
    private Link link;
    /** The open stream, or null. */
    private Exchange exchange;

    /** Takes the request with which the stream begins, or resumes after the last message. */
    public Follower(Transport transport, String method, CallSettings call, Supplier<Json> request) {
        this.transport = transport;
        this.method = method;
        this.call = call;
        this.request = request;
        generation = transport.connector.generation();
    }

    /** Sets a step that forgets the position after a recovery or a replacement, or throws if the stream cannot go on. */
    public Follower onNewGeneration(Runnable step) {
        restart = step;
        return this;
    }

    public Follower silenceMs(long limit) {
        silenceMs = limit;
        return this;
    }

    /** Waits for a message, and throws the first error that is not temporary. */
    public Json next() {
        while (true) {
            boolean wasOpen = exchange != null;
            try {
                Json message = wasOpen ? receive(silenceMs) : transport.withoutEffect(call, this::open);
                call.signal.throwIfRaised();
                if (wasOpen) transport.noteSuccess(link, message);
                return message;
            } catch (OarlockException error) {
                close();
                call.signal.throwIfRaised();
                transport.closed.throwIfRaised();
                transport.monitor.sleep(pauseAfter(error, wasOpen), call.signal);
            }
        }
    }

    /** Closes the connection's stream. A further {@link #next} resumes it. */
    @Override
    public void close() {
        if (exchange != null) exchange.close();
        exchange = null;
    }

    private Json open(Attempt attempt) {
        if (generation != attempt.link.generation) restart.run();
        generation = attempt.link.generation;
        link = attempt.link;
        close();
        exchange = attempt.openStream(method, request.get());
        return receive(attempt.timeoutMs);
    }

    private Json receive(long timeoutMs) {
        Json message = exchange.nextMessage(timeoutMs);
        if (message == null) throw Errors.unknown(link.endpoint + " has ended a stream");
        return message;
    }

    private long pauseAfter(OarlockException error, boolean wasOpen) {
        if (Errors.isTemporary(error)) {
            if (wasOpen) transport.connector.noteFailure(link, error);
        } else if (transport.login.awaitsNewFile(error)) {
            // A password or token changes in the cluster first, and in its file a little later.
            transport.settings.log().warn("cannot log in, and will try again: " + error.getMessage());
            return Pauses.AFTER_ERROR;
        } else if (!wasOpen || !Errors.needsLogin(error)) {
            // If only the token of an open stream has ended, the next attempt logs in.
            throw error;
        }
        return Pauses.beforeRetry();
    }
}
