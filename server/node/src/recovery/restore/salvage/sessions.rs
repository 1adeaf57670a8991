//! Ends the large sessions that the fatal entry ends, and deletes their keys in steps.
//!
//! A lease outlives a restore, so its end would kill the restored cluster, too. The keys of all other sessions stay:
//! nothing has decided their end.

use super::SalvagedState;
use crate::storage::StorageResult;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KvOp, KvTxn, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::{Command, EntryBody, Index, LogEntry, Proposal, Query, SessionId};

/// Number of keys that one step deletes. A session with no more than that is not large.
const STEP_KEYS: usize = 100;

/// A session whose keys a salvage has deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptiedSession {
    /// Id of the session.
    pub session: u64,
    /// Number of deleted keys.
    pub keys: usize,
}

/// Empties the sessions in the state before `fatal`.
pub(super) fn empty_large_sessions(
    state: &mut SalvagedState,
    fatal: &LogEntry,
) -> StorageResult<Vec<EmptiedSession>> {
    let EntryBody::Proposals { stamp, proposals } = &fatal.body else { return Ok(Vec::new()) };
    let mut emptied = Vec::new();
    for proposal in proposals {
        // A step has the caller and the guards of the session's end, so it does nothing that they do not permit.
        let apply = |state: &mut SalvagedState, command: Command| {
            let step = Proposal { request: None, idempotency: None, command, ..proposal.clone() };
            let body = EntryBody::Proposals { stamp: *stamp, proposals: vec![step] };
            state.apply(&LogEntry { index: Index(state.machine.applied().get() + 1), term: fatal.term, body })
        };
        for session in ended_sessions(state, &proposal.command) {
            let keys = empty_if_large(state, session, &apply)?;
            if keys > 0 {
                // A client that could still renew its lease would believe that it has its keys, and so its locks.
                apply(state, Command::CloseSession { session })?;
                emptied.push(EmptiedSession { session: session.get(), keys });
            }
        }
    }
    Ok(emptied)
}

/// Returns the number of deleted keys.
fn empty_if_large(
    state: &mut SalvagedState,
    session: SessionId,
    apply: &impl Fn(&mut SalvagedState, Command) -> StorageResult<usize>,
) -> StorageResult<usize> {
    let mut page = first_keys(state, session);
    if page.len() <= STEP_KEYS {
        return Ok(0);
    }

    let mut deleted = 0;
    while !page.is_empty() {
        for keys in page.chunks(STEP_KEYS) {
            match apply(state, deletion(keys))? {
                0 => return Ok(deleted),
                count => deleted += count,
            }
        }
        page = first_keys(state, session);
    }
    Ok(deleted)
}

fn ended_sessions(state: &SalvagedState, command: &Command) -> Vec<SessionId> {
    let is_untouched = |(session, last_touch): &&(SessionId, Index)| {
        let found =
            state.machine.read(&state.store, &Query::Session { session: *session, want_attached: false });
        matches!(found, Ok(QueryReply::Session(info)) if info.last_touch == *last_touch)
    };
    match command {
        Command::CloseSession { session } => vec![*session],
        Command::ExpireSessions { sessions } => {
            sessions.iter().filter(is_untouched).map(|(session, _)| *session).collect()
        }
        _ => Vec::new(),
    }
}

/// Reads as many of a session's keys as fit into one reply.
fn first_keys(state: &SalvagedState, session: SessionId) -> Vec<Bytes> {
    let query = Query::Session { session, want_attached: true };
    let Ok(QueryReply::Session(info)) = state.machine.read(&state.store, &query) else { return Vec::new() };
    info.attached.into_iter().filter(|(keyspace, _)| *keyspace == Keyspace::Kv).map(|(_, key)| key).collect()
}

fn deletion(keys: &[Bytes]) -> Command {
    let delete =
        |key: &Bytes| KvOp::Delete { range: KeyRange::Key(key.clone()), want_previous: false, limit: 0 };
    Command::Txn(KvTxn { then: keys.iter().map(delete).collect(), ..KvTxn::default() })
}
