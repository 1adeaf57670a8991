package oarlock.internal;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import oarlock.Bytes;
import oarlock.ClosedException;
import oarlock.OarlockException;
import oarlock.internal.transport.CallSettings;

/**
 * The claims of one session, and their cleanup.
 *
 * <p>Two sources report a claim's state, the response to {@code Acquire} and the session's stream, and the higher revision
 * counts. The client releases or cancels every claim that exists and that nobody wants. That one rule handles all races, such
 * as an {@code Acquire} that arrives after its caller has given up.
 */
final class ClaimTable {
    private final Session session;
    private final Monitor monitor;
    private final Map<Long, Claim> claims = new HashMap<>();
    /** Removed claims that the stream may still report as present, which would cause needless releases. */
    private final Set<Claim> removed = new LinkedHashSet<>();
    private final Set<Claim> unwanted = new HashSet<>();
    private long lastNumber;
    private long streamRevision;

    private ClaimTable(Session session) {
        this.session = session;
        monitor = session.client.monitor;
    }

    static ClaimTable start(Session session) {
        ClaimTable table = new ClaimTable(session);
        session.changed.subscribe(() -> List.copyOf(table.claims.values()).forEach(claim -> claim.changed.fire()));
        table.monitor.spawn(table::follow);
        return table;
    }

    /** Makes a claim, and sends its {@code Acquire} in the background. */
    Claim acquire(String name, Json request) {
        Claim claim = new Claim(session, ++lastNumber, name);
        claims.put(claim.number, claim);
        monitor.spawn(() -> send(claim, request));
        return claim;
    }

    void giveUp(Claim claim) {
        if (!claim.isWanted) return;
        claim.isWanted = false;
        judge(claim);
    }

    /** Returns a claim on this lock that the client has given up, and that may still exist. */
    Optional<Claim> pendingRemoval(String name) {
        return unwanted.stream().filter(claim -> claim.name.equals(name) && !claim.isGone()).findAny();
    }

    private void send(Claim claim, Json request) {
        CallSettings call = session.call().outlastingPause().check(generation -> {
            if (!claim.isWanted) throw new ClosedException("the caller has given up");
        });
        try {
            Json result = session.write("Locks/Acquire", request.with("claim", claim.fields().get("claim")), call).get("result");
            // A token and a ticket are the revisions at which the claim got its state, also in a repeated response.
            long token = result.get("granted").number("token");
            long revision = token > 0 ? token : result.get("queued").number("ticket");
            if (revision > claim.revision) claim.note(revision, token > 0 ? Claim.State.HOLDING : Claim.State.WAITING, token);
        } catch (OarlockException error) {
            claim.failure = error;
        }
        claim.isAnswered = true;
        judge(claim);
    }

    /** Acts on the claim's current state. */
    private void judge(Claim claim) {
        if (!claim.isWanted && claim.isGone()) {
            // If a delayed Acquire still creates the claim, the stream reports one that the table lacks.
            unwanted.remove(claim);
            removed.add(claim);
            forgetRemoved();
        } else if (!claim.isWanted) {
            unwanted.add(claim);
            removed.remove(claim);
            if (claim.state != Claim.State.ABSENT && !claim.isBeingRemoved) {
                claim.isBeingRemoved = true;
                monitor.spawn(() -> remove(claim));
            }
        }
        claim.changed.fire();
    }

    private void forgetRemoved() {
        for (Iterator<Claim> oldestFirst = removed.iterator(); oldestFirst.hasNext();) {
            Claim claim = oldestFirst.next();
            if (claim.revision > streamRevision) return;
            oldestFirst.remove();
            claims.remove(claim.number, claim);
        }
    }

    private void follow() {
        while (!session.ended.isRaised()) {
            try {
                session.follow("Locks/FollowSession", session.credentials, session.ended, message -> {
                    apply(message);
                    return true;
                });
            } catch (OarlockException error) {
                if (session.ended.isRaised()) return;
                session.client.log.warn("cannot follow the locks of session " + session.id + ": " + error.getMessage());
                // Without the stream, no waiter would learn of its grant.
                for (Claim claim : List.copyOf(claims.values())) {
                    if (claim.state == Claim.State.WAITING) claim.failure = error;
                    claim.changed.fire();
                }
                monitor.sleep(Pauses.AFTER_ERROR, session.ended);
            }
        }
    }

    private void apply(Json message) {
        long revision = message.revision();
        Set<Claim> changed = new LinkedHashSet<>(message.flag("whole") ? claims.values() : List.of());
        for (Claim claim : changed) claim.note(revision, Claim.State.ABSENT, 0);

        for (Json report : message.list("claims")) {
            Claim claim = claims.computeIfAbsent(report.number("request"), number -> adopt(number, report.bytes("name")));
            if (report.has("lost")) {
                claim.note(revision, Claim.State.ABSENT, 0);
                if (claim.loss == null) claim.loss = report.text("lost").toLowerCase(Locale.ROOT);
            } else {
                claim.note(revision, report.has("token") ? Claim.State.HOLDING : Claim.State.WAITING, report.number("token"));
            }
            changed.add(claim);
        }

        if (!changed.isEmpty()) streamRevision = Math.max(streamRevision, revision);
        changed.forEach(this::judge);
        forgetRemoved();
    }

    private Claim adopt(long number, Bytes name) {
        Claim claim = new Claim(session, number, name.toString());
        claim.isWanted = false;
        claim.isAnswered = true;
        return claim;
    }

    private void remove(Claim claim) {
        session.insist("release " + claim.name, () -> claim.note(releaseOrCancel(claim), Claim.State.ABSENT, 0));
        claim.isBeingRemoved = false;
        judge(claim);
    }

    /** Returns a revision from which the claim is absent, unless a later one says otherwise. */
    private long releaseOrCancel(Claim claim) {
        long knownRevision = claim.revision;
        long token = claim.token;
        while (true) {
            try {
                if (token == 0) return session.writeUntilDecided("Locks/Cancel", claim.fields()).revision();
                Json request = Json.object("holds", List.of(claim.fields().with("token", token)));
                return session.writeUntilDecided("Locks/Release", request).revision();
            } catch (OarlockException error) {
                if (!error.code().equals("OBJECT")) throw error;
                if (error.reason().equals("ALREADY_GRANTED")) {
                    token = Errors.detailsOf(error).get("object").number("token");
                } else if (token != 0) {
                    // A leader that was preempted waits in the queue again.
                    token = 0;
                } else {
                    return knownRevision;
                }
            }
        }
    }
}
