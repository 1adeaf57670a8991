//! Refusals of a member, and what is certain about the outcome of a refused request.

use super::UpgradeBlocker;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::{Alarm, AlarmKind};
use oarlock_types::{MemberId, Rejection, Revision};
use thiserror::Error;

/// Reason why a request was refused, or why its outcome is unknown. [`Refusal::certainty`] tells these cases apart.
#[derive(Clone, Debug, Error, PartialEq)]
pub enum Refusal {
    /// The state rejected the command or the query.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The member knows no leader; the request was not proposed.
    #[error(
        "no leader is known to this member at the moment; nothing was done. Retry, or ask another member"
    )]
    NoLeader,
    /// A queue is full; the request was not proposed.
    #[error("member is busy ({queue} is full); nothing was done. Retry after a pause")]
    Busy {
        /// Name of the queue.
        queue: &'static str,
    },
    /// The tenant has used up its share of a queue that others need, too; the request was not proposed.
    /// [`QueueBudget`](crate::core::fairness::queue_budget::QueueBudget) has the rule.
    #[error("{who} has {percent} % of this member's queue; retry in {retry_ms} ms. Nothing was done")]
    OverShare {
        /// The user; without login, the address.
        who: String,
        /// The tenant's part of the queue.
        percent: usize,
        /// Milliseconds after which there may be room.
        retry_ms: u64,
    },
    /// The tenant makes more requests a second than `--request-rate-limit` allows; the request was not proposed.
    #[error(
        "{who} may make {limit} requests a second to this member; retry in {retry_ms} ms. Nothing was done"
    )]
    OverRate {
        /// The user; without login, the address.
        who: String,
        /// Requests a second.
        limit: u32,
        /// Milliseconds after which the next request is allowed.
        retry_ms: u64,
    },
    /// The request was not proposed, for a temporary reason.
    #[error("not proposed: {reason}. Nothing was done; retry")]
    NotProposed {
        /// The reason.
        reason: String,
    },
    /// Another site has taken over, so this member will serve no such request again.
    #[error(
        "another site has taken over with timeline {by}; nothing was done. Use that site's members: see `oarlock site status`"
    )]
    TakenOver {
        /// The other site's timeline.
        by: u64,
    },
    /// The command was proposed, and its outcome was not known in time.
    #[error(
        "no outcome within {after_ms} ms; it may have happened or may yet. Ask for the outcome, or repeat it under the same session and sequence"
    )]
    Unknown {
        /// Time that has passed, in milliseconds.
        after_ms: u64,
    },
    /// A read, a keep-alive or an administrative request was not confirmed in time, or this member was late to apply
    /// the entries that a read must see. A read has no effect, so it can be repeated.
    #[error("not confirmed by a quorum, or this node did not catch up, within {after_ms} ms; retry")]
    TimedOut {
        /// Time that has passed, in milliseconds.
        after_ms: u64,
    },
    /// The member is stopping; the request was not proposed.
    #[error("member is shutting down; nothing was done. Ask another member")]
    ShuttingDown,
    /// The state is over its quota: only deletes, sessions and compaction are accepted.
    #[error(
        "the state takes {used_mib} MiB, over the quota of {} MiB; delete keys and compact, or raise --quota-backend-bytes. Nothing was done",
        quota_text(*.quota_mib)
    )]
    OverQuota {
        /// MiB of state, rounded up.
        used_mib: u64,
        /// MiB allowed.
        quota_mib: u64,
    },
    /// This member has room, but a majority of the voters has none.
    #[error(
        "a majority of the members has reached --reserve-disk-bytes or --quota-backend-bytes; delete keys and compact, or add space where `oarlock doctor` says. Nothing was done"
    )]
    MajorityFull,
    /// A raised alarm forbids the request.
    #[error("{}. Nothing was done", describe_alarm(Alarm { node: *node, kind: *kind }))]
    Alarmed {
        /// Member that the alarm concerns.
        node: MemberId,
        /// The kind of alarm.
        kind: AlarmKind,
    },
    /// Free disk space is below the hard limit, or the log has no room.
    #[error(
        "member {member}'s disk has {left_mib} MiB left, and --reserve-disk-bytes keeps {reserve_mib} MiB free; delete keys and compact, add space, or lower that limit. Nothing was done"
    )]
    NoSpace {
        /// Name of the member.
        member: String,
        /// MiB left, rounded down.
        left_mib: u64,
        /// MiB that are kept free, rounded up.
        reserve_mib: u64,
    },
    /// The client reads events too slowly. Its watch was ended to protect other clients, and can be resumed.
    #[error("watch fell behind; resume it from revision {resume}")]
    Lagging {
        /// First revision that was not delivered.
        resume: Revision,
    },
    /// The programs of some members do not understand the request yet; it was not proposed.
    #[error("{what} needs a later release on all members, and {}. Nothing was done", listed(blockers))]
    TooEarly {
        /// Name of the feature.
        what: &'static str,
        /// Reasons why the release level cannot rise.
        blockers: Vec<UpgradeBlocker>,
    },
    /// The request is invalid, whatever the state is.
    #[error("{what}")]
    Invalid {
        /// The mistake, and how to correct it.
        what: String,
    },
}

/// Certainty about the outcome of a refused request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    /// The request was not executed and will not be.
    NotProposed,
    /// The state rejected the request.
    Rejected,
    /// The request may have been executed, or may yet be.
    Unknown,
}

/// Returns the text for a number of MiB that was rounded down.
fn quota_text(mib: u64) -> String {
    if mib == 0 { "less than 1".to_owned() } else { mib.to_string() }
}

fn describe_alarm(alarm: Alarm) -> String {
    if alarm == Alarm::FREEZE || Alarm::is_of_export(alarm.node.get()) {
        return "the cluster is frozen for a move to etcd or ZooKeeper; `oarlock doctor` says how to end that"
            .to_owned();
    }
    format!("alarm {:?} of member {} is raised; disarm it when its cause is gone", alarm.kind, alarm.node)
}

impl Refusal {
    /// Refuses a read that has met a damaged table. Clients repeat it, also at other members.
    pub fn damaged_table() -> Self {
        Self::NotProposed { reason: "a table of this member is damaged (see `oarlock doctor`)".to_owned() }
    }

    /// Refuses a request that its client has given up before it was executed.
    pub fn cancelled() -> Self {
        Self::Invalid { what: "the client has cancelled the request; nothing was done".to_owned() }
    }

    /// Returns whether the refused request may have been executed.
    pub fn certainty(&self) -> Certainty {
        match self {
            // The request was refused before its exactly-once id was looked up, so an earlier attempt may have been
            // executed.
            Self::Rejected(
                Rejection::Auth(AuthRejection::NoToken | AuthRejection::Stale)
                | Rejection::Paused
                | Rejection::Frozen(_)
                | Rejection::DeadlinePassed { .. }
                | Rejection::Succeeded { .. },
            ) => Certainty::NotProposed,
            // Another member may have admitted an earlier attempt.
            Self::Rejected(rejection) if rejection.exceeds_memory() => Certainty::NotProposed,
            Self::Rejected(_) => Certainty::Rejected,
            Self::Unknown { .. } => Certainty::Unknown,
            Self::NoLeader
            | Self::Busy { .. }
            | Self::OverShare { .. }
            | Self::OverRate { .. }
            | Self::NotProposed { .. }
            | Self::TakenOver { .. }
            | Self::TimedOut { .. }
            | Self::ShuttingDown
            | Self::NoSpace { .. }
            | Self::OverQuota { .. }
            | Self::MajorityFull
            | Self::Alarmed { .. }
            | Self::Lagging { .. }
            | Self::TooEarly { .. }
            | Self::Invalid { .. } => Certainty::NotProposed,
        }
    }
}

fn listed(blockers: &[UpgradeBlocker]) -> String {
    if blockers.is_empty() {
        return "they have it: retry in a moment".to_owned();
    }
    blockers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", and ")
}
