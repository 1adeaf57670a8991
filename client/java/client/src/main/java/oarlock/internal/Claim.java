package oarlock.internal;

import oarlock.Bytes;
import oarlock.OarlockException;

/** One request of a session for a lock, from its {@code Acquire} until the cluster has forgotten it. */
final class Claim {
    enum State { ABSENT, WAITING, HOLDING }

    final Session session;
    final long number;
    final String name;
    final Event changed = new Event();
    State state = State.ABSENT;
    long token;
    /** The revision at which {@link #state} was true. */
    long revision;
    /** Once this is false, it stays false. */
    boolean isWanted = true;
    /** True when the call of {@code Acquire} has ended. Until then, the claim's absence means nothing. */
    boolean isAnswered;
    boolean isBeingRemoved;
    /** The first loss that the stream has reported, or null. It is final, even if the claim waits or holds again. */
    String loss;
    /** The reason why the caller should stop waiting for this claim, or null. */
    OarlockException failure;

    Claim(Session session, long number, String name) {
        this.session = session;
        this.number = number;
        this.name = name;
    }

    Json fields() {
        return Json.object("name", Bytes.of(name), "claim", Json.object("session", session.id, "request", number));
    }

    boolean isGone() {
        return session.ended.isRaised() || isAnswered && state == State.ABSENT && !isBeingRemoved;
    }

    /** Records a state, unless a later one is known. */
    void note(long at, State newState, long newToken) {
        if (at < revision) return;
        revision = at;
        state = newState;
        token = newToken;
    }
}
