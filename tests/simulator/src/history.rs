//! Operations of clients with their outcomes. Most checks judge these.

use bytes::Bytes;
use oarlock_node::core::request::{
    Certainty, Consistency, MemberReply, MemberRequest, Refusal, WriteRequest,
};
use oarlock_types::command::QueryReply;
use oarlock_types::command::{Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvTxn, RangeReply};
use oarlock_types::command::{KvPut, RangeQuery, ReplyBody, TxnReply, Update};
use oarlock_types::tree::{CreateZnode, TreeOp};
use oarlock_types::{Command, CommandReply, Query, Rejection};

/// Virtual time in microseconds.
pub type Time = u64;

/// A request of a client, over all its attempts.
#[derive(Clone, Debug)]
pub struct ClientOperation {
    /// Number of the operation, unique in the history.
    pub number: u64,
    /// The client that sent the request.
    pub client: u64,
    /// The member that answered, or the last one to which the request was sent.
    pub node: u64,
    /// Beginning of the first attempt.
    pub invoked: Time,
    /// Time at which the outcome was known; `None` if it never was.
    pub returned: Option<Time>,
    /// The request.
    pub request: MemberRequest,
    /// Number of attempts.
    pub attempts: u32,
    /// Outcome of the operation.
    pub fate: SimulatedOutcome,
}

/// Outcome of an operation.
#[derive(Clone, Debug, PartialEq)]
pub enum SimulatedOutcome {
    /// The run ended while the client was still trying.
    Pending,
    /// The operation was done, with this reply.
    Done(MemberReply),
    /// The replicated state rejected the operation.
    Rejected(Rejection),
    /// The operation did not happen and never will.
    NotDone(Refusal),
    /// The operation may have happened.
    Unknown,
}

impl SimulatedOutcome {
    /// Returns the outcome that a member's reply decides.
    pub fn of(result: Result<MemberReply, Refusal>) -> Self {
        match result {
            Ok(response) => Self::Done(response),
            Err(Refusal::Rejected(rejection)) => Self::Rejected(rejection),
            Err(refusal) => match refusal.certainty() {
                Certainty::Unknown => Self::Unknown,
                Certainty::NotProposed | Certainty::Rejected => Self::NotDone(refusal),
            },
        }
    }
}

impl ClientOperation {
    /// Returns the write, if the operation is one.
    pub fn write(&self) -> Option<&WriteRequest> {
        match &self.request {
            MemberRequest::Write(write) => Some(write),
            MemberRequest::Read { .. }
            | MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
            | MemberRequest::SessionTimeLeft { .. }
            | MemberRequest::Watch(_)
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
            | MemberRequest::Znodes(_)
            | MemberRequest::Admin(_)
            | MemberRequest::Status => None,
        }
    }

    /// Returns the transaction, if the operation is one.
    pub fn txn(&self) -> Option<&KvTxn> {
        match self.write().map(|write| &write.command) {
            Some(Command::Txn(txn)) => Some(txn),
            _ => None,
        }
    }

    /// Returns the read of keys with its freshness, if the operation is one.
    pub fn range(&self) -> Option<(&RangeQuery, Consistency)> {
        match &self.request {
            MemberRequest::Read { query: Query::Range(range), consistency, .. } => {
                Some((range, *consistency))
            }
            _ => None,
        }
    }

    /// Returns the reply of the log, if there was one.
    pub fn reply(&self) -> Option<&CommandReply> {
        match &self.fate {
            SimulatedOutcome::Done(MemberReply::Written(reply)) => Some(reply),
            _ => None,
        }
    }

    /// Returns the results of the transaction, if it ran.
    pub fn results(&self) -> Option<&TxnReply> {
        match self.reply().map(|reply| &reply.body) {
            Some(ReplyBody::Txn(results)) => Some(results),
            _ => None,
        }
    }

    /// Returns the result of a read of keys, with the revision that was read.
    pub fn ranged(&self) -> Option<(&RangeReply, u64)> {
        match &self.fate {
            SimulatedOutcome::Done(MemberReply::Answer {
                answer: QueryReply::Range(reply),
                revision,
                ..
            }) => Some((reply, revision.get())),
            _ => None,
        }
    }

    /// Returns whether the operation may have had an effect that the client does not know of.
    pub fn is_uncertain(&self) -> bool {
        matches!(self.fate, SimulatedOutcome::Pending | SimulatedOutcome::Unknown)
    }
}

/// Returns the value that an operation writes: its number, which makes the value unique.
pub fn value_of(number: u64) -> Bytes {
    format!("v{number}").into()
}

/// Returns the number in a value that [`value_of`] has made.
pub fn number_in(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.strip_prefix('v')?.parse().ok()
}

/// Returns the numbers that a command would write.
pub fn numbers_written(command: &Command) -> Vec<u64> {
    fn collect(ops: &[KvOp], into: &mut Vec<u64>) {
        for op in ops {
            match op {
                KvOp::Put(KvPut { value, .. }) | KvOp::PutSequential { value, .. } => {
                    into.extend(number_in(value));
                }
                KvOp::Update { update: Update::Append(bytes), .. } => {
                    into.extend(number_in(bytes.strip_suffix(b",").unwrap_or(bytes)));
                }
                KvOp::Txn(txn) => {
                    collect(&txn.then, into);
                    collect(&txn.otherwise, into);
                }
                KvOp::Update { .. } | KvOp::Range(_) | KvOp::Delete { .. } => {}
            }
        }
    }
    let mut numbers = Vec::new();
    match command {
        Command::Txn(txn) => {
            collect(&txn.then, &mut numbers);
            collect(&txn.otherwise, &mut numbers);
        }
        Command::Tree(TreeOp::Create(CreateZnode { data, .. }) | TreeOp::SetData { data, .. }) => {
            numbers.extend(number_in(data));
        }
        _ => {}
    }
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// Builds `key := value`, which returns the previous value.
pub fn put(key: &Bytes, value: Bytes) -> KvTxn {
    let put = KvPut { key: key.clone(), value, want_previous: true, ..KvPut::default() };
    KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }
}

/// Builds `key := new` under the condition that the key holds `expected` (`None`: that it is absent).
pub fn swap(key: &Bytes, expected: Option<Bytes>, new: Bytes) -> KvTxn {
    let target = match expected {
        Some(value) => CompareTarget::Value(value),
        None => CompareTarget::Version(0),
    };
    let compare = Compare { range: KeyRange::Key(key.clone()), target, op: CompareOp::Equal };
    KvTxn { compare: vec![compare], ..put(key, new) }
}

/// Builds the removal of `key`, which returns the previous value.
pub fn delete(key: &Bytes) -> KvTxn {
    let delete = KvOp::Delete { range: KeyRange::Key(key.clone()), want_previous: true, limit: 0 };
    KvTxn { then: vec![delete], ..KvTxn::default() }
}
