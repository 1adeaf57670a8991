//! Expiry of sessions: the leader keeps the deadlines of all sessions, and every member is ready to take over.
//!
//! # Rules, and proof that no session ends early
//!
//! Times are on the leader's monotonic clock unless another member is named. `T` is the timeout of a session.
//!
//! 1. A keep-alive that arrives at time `a` moves the deadline to at least `a + T`.
//! 2. It is acknowledged only when four conditions hold. The acknowledgement contains `T`, and the client counts it
//!    from when it *sent* the keep-alive. So the client considers its session alive until some `e ≤ a + T`.
//!    * (a) This member still leads. The proof is a round of quorum confirmation that *began* after the arrival, or the
//!      commit of an own entry that was *proposed* after it.
//!    * (b) A touch of the session, which this leader proposed at some `p ≥ a − T/8`, was *committed* in its term.
//!    * (c) The session exists in the applied state. Either the leader has applied an entry of its own term and the
//!      session has no *mark*, or the touch and the commit index of (a) are applied, too. An entry marks each session
//!      that it may end or reattach, from its proposal until it is applied.
//!    * (d) The leader has not decided to expire the session since it applied the last touch.
//! 3. A leader proposes `ExpireSessions` only after it has applied an entry of its own term, and only for sessions
//!    whose deadline has passed. It first applies the entries that its log had at the deadline, because a write among
//!    them may extend it. The state ignores an expiry that does not name the session's last touch.
//! 4. The deadline of a new leader is the time of the last touch (or of the opening of the session), plus `9/8 T`. It
//!    knows two times that are not before the touch, and takes the earlier one: when it applied the touch, and the age
//!    of the touch in log time. It also waits for a quarter of `T`, at most 10 s, after it is ready to serve, so that
//!    clients can find it.
//!
//! *The touch finds its session.* If it is applied, 2(c) says so. Otherwise this leader has proposed all unapplied
//! entries. Their marks reach the tracker before any later commit or confirmation, in one ordered channel. So no entry
//! in the log ends the session, and no client can have been told of its end.
//!
//! *The same leader:* by rule 1, its deadline is `≥ a + T ≥ e`, so any later decision is in time. By 2(d), an earlier
//! one names an outdated touch. Marks cannot replace 2(d): a decided expiry may wait for its entry, and a touch that was
//! proposed late may satisfy 2(b) even after the deadline.
//!
//! *Another leader L2:* the touch of rule 2(b) was committed. So L2, having applied an entry of its own term, has
//! applied the touch, too, and not before it was proposed: at `≥ p` in real time. Log time is never faster than real
//! time, so the other time of rule 4 is `≥ p` as well. Its deadline is `≥ p + 9/8 T ≥ a −
//! T/8 + 9/8 T = a + T ≥ e`. An acknowledgement by the old leader *after* the election of L2 is impossible by 2(a):
//! when its round began (after `a`), a quorum still followed the old leader. L2 proposes expiries later than that, in
//! a log that contains the touch.
//!
//! *Stalls:* deadlines use a [`clock`] that stops while this member is stalled or has no contact with a quorum. The
//! clock never runs faster than real time, so it can only delay an expiry. The age of a touch in rule 2(b) is
//! measured in real time, because it is a promise towards another member.
//!
//! A session ends after a time `T` without keep-alives, or at most `9/8 T` plus the quarter after a change of the
//! leader, plus the duration of stalls and of the waits for applying.
//!
//! | file | contents |
//! | --- | --- |
//! | [`tracker`] | all sessions, and the leader's proposals about them |
//! | `tracked_session` | the times of one session |
//! | `replies` | rule 2 |
//! | [`unapplied`] | marks and touches in entries that are not applied |
//! | [`acks`] | keep-alives that wait for a confirmation |
//! | [`deadlines`] | a heap that finds expired sessions |
//! | [`clock`] | a clock that ignores stalls |

pub mod acks;
pub mod clock;
pub mod deadlines;
mod replies;
mod tracked_session;
pub mod tracker;
pub mod unapplied;

#[cfg(test)]
mod tests;
