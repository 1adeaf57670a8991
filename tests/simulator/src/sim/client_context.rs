//! Interface between a simulated client and the rest of the simulated world.

use super::coverage::FeatureCoverage;
use super::queue::Time;
use super::report::Stats;
use super::workload::WriteMix;
use crate::checks::lock_exclusive::ObservedHold;
use crate::checks::session_not_early::Promise;
use crate::history::ClientOperation;
use crate::watch_record::WatchRecord;
use oarlock_node::core::request::{MemberReply, MemberRequest, Refusal, RequestResult as Answered};
use oarlock_types::ReleaseLevel;
use std::collections::BTreeMap;

/// Part of the simulated world that a client may use while it acts.
pub struct ClientContext<'w> {
    /// Current time.
    pub now: Time,
    /// Estimate of the log time, once every running member has one.
    pub log_time_ms: Option<u64>,
    /// Release level of the cluster.
    pub level: ReleaseLevel,
    /// Members that the client knows.
    pub nodes: &'w [u64],
    /// Kinds of writes in this run.
    pub write_mix: &'w WriteMix,
    /// Requests of all clients, with their results.
    pub history: &'w mut Vec<ClientOperation>,
    /// Watches of all clients.
    pub watches: &'w mut Vec<WatchRecord>,
    /// Promises about the lifetime of sessions.
    pub promises: &'w mut Vec<Promise>,
    /// Holds of locks, as their holders saw them.
    pub tenures: &'w mut Vec<ObservedHold>,
    /// Time of the last request or keep-alive in each session, by the user that opened the session.
    pub signs: &'w mut BTreeMap<String, Time>,
    /// Counters.
    pub stats: &'w mut Stats,
    /// Features that were used under each fault.
    pub coverage: &'w mut FeatureCoverage,
    /// Current leaders with their terms, for counting answers of the leader.
    pub leaders: &'w BTreeMap<u64, u64>,
    /// Number of the next connection.
    pub next_conn: &'w mut u64,
    /// Requests to send: member, connection, tag.
    pub sends: Vec<(u64, u64, u64, MemberRequest)>,
    /// Connections that the client closes.
    pub closes: Vec<u64>,
}

/// Returns the name under which an answer is counted.
pub(super) fn outcome_name(result: &Answered) -> &'static str {
    match result {
        Ok(MemberReply::Written(reply)) if reply.repeated => "answer: written, remembered",
        Ok(MemberReply::Written(_)) => "answer: written",
        Ok(MemberReply::Answer { .. }) => "answer: read",
        Ok(MemberReply::Alive { .. } | MemberReply::TimeLeft { .. }) => "answer: alive",
        Ok(MemberReply::Members { .. } | MemberReply::Done | MemberReply::Status(_)) => "answer: done",
        Err(Refusal::Rejected(_)) => "answer: rejected",
        Err(Refusal::NoLeader) => "answer: no leader",
        Err(Refusal::Busy { .. } | Refusal::OverShare { .. } | Refusal::OverRate { .. }) => "answer: busy",
        Err(Refusal::NotProposed { .. } | Refusal::TakenOver { .. }) => "answer: not proposed",
        Err(Refusal::Unknown { .. }) => "answer: unknown",
        Err(Refusal::TimedOut { .. }) => "answer: timed out",
        Err(
            Refusal::ShuttingDown
            | Refusal::NoSpace { .. }
            | Refusal::OverQuota { .. }
            | Refusal::MajorityFull
            | Refusal::Alarmed { .. },
        ) => "answer: unwilling",
        Err(Refusal::Lagging { .. } | Refusal::TooEarly { .. } | Refusal::Invalid { .. }) => "answer: other",
    }
}
