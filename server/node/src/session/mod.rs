//! Expiry of sessions: the leader keeps the deadlines of all sessions, and every member is ready to take over.
//!
//! # Rules, and proof that no session ends early
//!
//! Times are on the leader's monotonic clock unless another member is named. `T` is the timeout of a session.
//!
//! 1. A keep-alive that arrives at time `a` moves the deadline to at least `a + T`.
//! 2. It is acknowledged only when two conditions hold. (a) This member still leads. The proof is a round of quorum
//!    confirmation that *began* after the arrival, or the commit of an own entry that was *proposed* after it. (b) A
//!    touch of the session, which this leader proposed at some `p ≥ a − T/8`, has been applied. The acknowledgement
//!    contains `T`, and the client counts it from when it *sent* the keep-alive. So the client considers its session
//!    alive until some `e ≤ a + T`.
//! 3. A leader proposes `ExpireSessions` only after it has applied an entry of its own term, and only for sessions
//!    whose deadline has passed.
//! 4. The deadline of a new leader is the time of the last touch (or of the opening of the session), plus `9/8 T`. It
//!    knows two times that are not before the touch, and takes the earlier one: when it applied the touch, and the age
//!    of the touch in log time. It also waits for a quarter of `T`, at most 10 s, after it is ready to serve, so that
//!    clients can find it.
//!
//! *The same leader:* by rule 1, its deadline is `≥ a + T ≥ e`.
//!
//! *Another leader L2:* the touch of rule 2(b) was committed. So L2, having applied an entry of its own term, has
//! applied the touch, too, and not before it was proposed: at `≥ p` in real time. Log time is never faster than real
//! time, so the other time of rule 4 is `≥ p` as well. Its deadline is `≥ p + 9/8 T ≥ a −
//! T/8 + 9/8 T = a + T ≥ e`. An acknowledgement by the old leader *after* the election of L2 is impossible by 2(a):
//! when its round began (after `a`), a quorum still followed the old leader. L2 proposes expiries later than that, in
//! a log that contains the touch.
//!
//! *A keep-alive after the expiry was proposed* cannot be acknowledged because of an old touch. The deadline has
//! passed, so the last keep-alive was at least `T` ago, and its touch is older than `T/8`. A new touch comes after
//! the expiry in the log and finds no session, so the reply is "no such session".
//!
//! *Stalls:* deadlines use a [`clock`] that stops while this member is stalled or has no contact with a quorum. The
//! clock never runs faster than real time, so it can only delay an expiry. The age of a touch in rule 2(b) is
//! measured in real time, because it is a promise towards another member.
//!
//! A session ends after a time `T` without keep-alives, or at most `9/8 T` plus the quarter after a change of the
//! leader, plus the duration of stalls.
//!
//! | file | contents |
//! | --- | --- |
//! | [`tracker`] | all sessions, and the leader's proposals about them |
//! | `tracked_session` | the times of one session |
//! | [`acks`] | keep-alives that wait for a confirmation |
//! | [`deadlines`] | a heap that finds expired sessions |
//! | [`clock`] | a clock that ignores stalls |

pub mod acks;
pub mod clock;
pub mod deadlines;
mod tracked_session;
pub mod tracker;

#[cfg(test)]
mod tests;
