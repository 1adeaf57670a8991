package oarlock.internal;

import static oarlock.internal.Clock.FOREVER;
import static oarlock.internal.Clock.LONG_AGO;
import static oarlock.internal.Clock.now;

import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.BooleanSupplier;
import oarlock.OarlockException;
import oarlock.internal.transport.Attempt;
import oarlock.internal.transport.CallSettings;
import oarlock.internal.transport.Connector;
import oarlock.internal.transport.Link;
import oarlock.internal.transport.Transport;

/**
 * The keep-alives of a session.
 *
 * <p>They have a connection of their own, so that they never queue behind the program's calls. They keep it while it works,
 * because behind a load balancer each new connection may lead to a frozen member.
 */
final class KeepAlives {
    private final Session session;
    private final Transport transport;
    private final Connector connector;
    private final Monitor monitor;
    private final Event answered = new Event();
    private Link ownLink;
    /** The time at which the latest confirmed keep-alive was sent. */
    private long confirmedAt = LONG_AGO;

    KeepAlives(Session session) {
        this.session = session;
        transport = session.client.transport;
        connector = transport.connector;
        monitor = transport.monitor;
    }

    void run() {
        long timeoutMs = session.timeoutMs;
        while (!session.ended.isRaised()) {
            long startedAt = now();
            round(startedAt);

            // A lock that is granted after a pause is held back until the session is valid, so that retry comes soon.
            long retryMs = Math.min(timeoutMs / 20, connector.pausedAt() >= startedAt ? Pauses.AFTER_FAILOVER : FOREVER);
            long due = Math.max(Math.max(startedAt + retryMs, confirmedAt + timeoutMs / 3), now());
            monitor.sleep(due - now(), session.ended);
            if (now() - due > timeoutMs / 6) {
                session.client.log.warn(
                    "a keep-alive starts " + (now() - due) + " ms late: the JVM was paused, or lacks processor time");
            }
        }
        if (ownLink != null) ownLink.connection.destroy();
    }

    /** Waits only briefly, and then leaves silent members. A later response still counts, so slow ones cost no lock. */
    private void round(long startedAt) {
        if (ownLink != null && !connector.isUsable(ownLink)) dropOwnLink();
        Link own = ownLink;
        Set<Link> silent = new HashSet<>();
        List<Outcome<Void>> senders = own != null
            ? List.of(monitor.spawn(() -> send(own, silent)))
            : List.of(monitor.spawn(() -> sendOnSharedLink(silent)), monitor.spawn(() -> sendOnNewLink(silent)));
        for (Outcome<Void> sender : senders) sender.subscribe(answered::fire);

        long limitMs = Math.max(session.timeoutMs / 10, Math.min(session.timeoutMs / 6, Connector.FIRST_ATTEMPT_MS));
        BooleanSupplier isOver = () -> confirmedAt >= startedAt || senders.stream().allMatch(Outcome::isKnown);
        if (monitor.await(isOver, limitMs, answered, session.ended) || session.ended.isRaised()) return;
        for (Link link : List.copyOf(silent)) leave(link, Errors.unknown(link.endpoint + " did not answer a keep-alive"));
    }

    private void sendOnSharedLink(Set<Link> silent) {
        send(connector.link(FOREVER, session.ended), silent);
    }

    private void sendOnNewLink(Set<Link> silent) {
        // During an outage, the connector's pause limits the attempts.
        if (connector.isUnreachable() && connector.current() == null) return;
        Link link = connector.openLink(session.timeoutMs / 2);
        if (send(link, silent) && ownLink == null && !session.ended.isRaised()) ownLink = link;
        else link.connection.destroy();
    }

    /** Returns false if the member has failed. */
    private boolean send(Link link, Set<Link> silent) {
        String token = transport.login.token();
        Attempt attempt = new Attempt(link, token, session.timeoutMs, new CallSettings());
        // Validity counts from here, because the response may wait for any time on its way.
        long sentAt = now();
        silent.add(link);
        try {
            session.checkGeneration(link.generation);
            Json response = session.observe(() -> attempt.send("Sessions/KeepAlive", Json.object("session", session.id)));
            if (link == connector.current()) transport.noteSuccess(link, response);
            session.extendValidity(sentAt + response.number("valid_for_ms"));
            if (response.has("valid_for_ms")) confirmedAt = Math.max(confirmedAt, sentAt);
            answered.fire();
        } catch (OarlockException error) {
            if (Errors.isTemporary(error)) {
                leave(link, error);
                return Errors.isPaused(error);
            }
            if (Errors.needsLogin(error)) {
                transport.login.renew(token, error);
            } else if (!session.ended.isRaised()) {
                session.client.log.warn("cannot keep session " + session.id + " alive: " + error.getMessage());
            }
        } finally {
            silent.remove(link);
        }
        return true;
    }

    private void leave(Link link, OarlockException error) {
        connector.noteFailure(link, error);
        if (link == ownLink && !Errors.isPaused(error)) dropOwnLink();
    }

    private void dropOwnLink() {
        ownLink.connection.retire();
        ownLink = null;
    }
}
