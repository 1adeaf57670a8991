//! Queries about locks. Each reply is bounded.

use crate::entry::attachments::attached_keys;
use crate::entry::counters::Counters;
use crate::keys;
use crate::keys::StoredSpan;
use crate::lock::execute::check_name;
use crate::lock::records::{ClaimPosition, ClaimRecord, LockRecord};
use crate::lock::{layout, session_end, store, wait_for};
use crate::read_ahead::{READ_AHEAD_NAMES_MIN, ReadAheadView};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::Rejection;
use oarlock_types::event::Keyspace;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::limits::RANGE_BYTES_MAX;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState, LockInfo};
use oarlock_types::lock::{LockClaim, LockKind, LockQuery, LockRejection, LockReply};
use std::ops::ControlFlow;

/// Approximate size of a claim in a reply, without its metadata and names.
const CLAIM_BYTES: u64 = 96;

/// The kinds of lock to which a token may belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockTokenScope {
    Lock,
    Election,
}

/// Answers a query.
pub(crate) fn read(view: &dyn View, counters: &Counters, query: &LockQuery) -> Result<LockReply, Rejection> {
    let mut reply = read_in_log_time(view, query)?;
    // Only withheld claims have a deadline, and their sessions have ended.
    let states: Vec<&mut ClaimState> = match &mut reply {
        LockReply::Described(info) => info.withheld.iter_mut().map(|claim| &mut claim.state).collect(),
        LockReply::WaitForGraph(graph) => graph.edges.iter_mut().map(|edge| &mut edge.state).collect(),
        _ => Vec::new(),
    };
    for state in states {
        if let ClaimState::Withheld { until_ms } = state {
            counters.show_deadline(until_ms);
        }
    }
    Ok(reply)
}

fn read_in_log_time(view: &dyn View, query: &LockQuery) -> Result<LockReply, Rejection> {
    match query {
        LockQuery::Describe { name, skip, limit } => Ok(describe(view, name, *skip, *limit)?),
        LockQuery::List { prefix, after, limit } => Ok(list(view, prefix, after, *limit)),
        LockQuery::OfSession { session, request } => of_session(view, *session, *request),
        LockQuery::WaitForGraph { name } => {
            check_name(name).map_err(LockRejection::from)?;
            Ok(LockReply::WaitForGraph(wait_for::wait_for_graph(view, name)))
        }
        LockQuery::NextDue => Ok(LockReply::NextDue(next_due(view))),
    }
}

/// Log time at which the next lock-delay ends; `None` if there is none.
pub(crate) fn next_due(view: &dyn View) -> Option<u64> {
    let first = session_end::due_notes(view, u64::MAX, 1).into_iter().next();
    first.map(|(until_ms, _, _)| until_ms)
}

/// The kind of the lock with this name, if it exists.
pub(crate) fn kind(view: &dyn View, name: &[u8]) -> Option<LockKind> {
    // An impossible name could lead to records of other locks.
    check_name(name).ok().and_then(|_| store::lock(view, name)).map(|lock| lock.kind)
}

/// Returns true if the lock is held under this token.
pub(crate) fn is_current(view: &dyn View, scope: LockTokenScope, name: &[u8], token: Revision) -> bool {
    // An impossible name could lead to records of other locks.
    if check_name(name).is_err() {
        return false;
    }
    let Some(lock) = store::lock(view, name) else {
        return false;
    };
    let is_election = lock.kind == LockKind::Election;
    is_election == (scope == LockTokenScope::Election)
        && store::first(view, &layout::holders_under(name, token)).is_some()
}

/// Collects claims until their size or number is too large.
struct ClaimCollector {
    bytes: u64,
    more: bool,
}

impl ClaimCollector {
    fn takes(&mut self, record: &ClaimRecord) -> bool {
        let names: usize = record.together.iter().map(Bytes::len).sum();
        self.bytes += CLAIM_BYTES + (record.metadata.len() + names) as u64;
        self.more |= self.bytes > RANGE_BYTES_MAX;
        !self.more
    }

    fn all(&mut self, view: &dyn View, span: &StoredSpan, skip: u64, limit: u64) -> Vec<ClaimInfo> {
        let (mut found, mut position) = (Vec::new(), 0);
        view.scan(&span.0, &span.1, false, &mut |_, record| {
            if position < skip {
                position += 1;
                return ControlFlow::Continue(());
            }
            let record = ClaimRecord::decode(record);
            if found.len() as u64 >= limit {
                self.more = true;
            }
            if self.more || !self.takes(&record) {
                return ControlFlow::Break(());
            }
            found.push(record.info(position));
            position += 1;
            ControlFlow::Continue(())
        });
        found
    }
}

fn describe(view: &dyn View, name: &Bytes, skip: u64, limit: u64) -> Result<LockReply, LockRejection> {
    check_name(name)?;
    let Some(lock) = store::lock(view, name) else {
        return Err(LockRejection::NotFound { name: name.clone() });
    };
    let mut collector = ClaimCollector { bytes: 0, more: false };
    let holders = collector.all(view, &layout::holders(name), 0, u64::MAX);
    let withheld = collector.all(view, &layout::all_withheld(name), 0, u64::MAX);
    let queue = collector.all(view, &layout::queue(name), skip, limit);
    let summary = lock.summary(name.clone());
    Ok(LockReply::Described(LockInfo { summary, holders, withheld, queue, more: collector.more }))
}

fn list(view: &dyn View, prefix: &[u8], after: &[u8], limit: u64) -> LockReply {
    let (from, to) = layout::locks(prefix, after);
    let (mut locks, mut bytes, mut more) = (Vec::new(), 0, false);
    view.scan(&from, &to, false, &mut |key, record| {
        if locks.len() as u64 >= limit || bytes >= RANGE_BYTES_MAX {
            more = true;
            return ControlFlow::Break(());
        }
        let name = layout::parse_lock(key).unwrap_or_default();
        bytes += name.len() as u64 + CLAIM_BYTES;
        locks.push(LockRecord::decode(record).summary(name));
        ControlFlow::Continue(())
    });
    LockReply::Listed { locks, more }
}

fn of_session(view: &dyn View, session: SessionId, request: Option<u64>) -> Result<LockReply, Rejection> {
    if view.get(&keys::session(session)).is_none() {
        return Err(Rejection::SessionNotFound { session });
    }

    // Each lock needs a scan and a lookup, which would both search every table on disk.
    let names = attached_keys(view, session, Keyspace::Lock);
    let read_ahead = ReadAheadView::new(view);
    let view = if names.len() >= READ_AHEAD_NAMES_MIN { &read_ahead } else { view };

    let mut collector = ClaimCollector { bytes: 0, more: false };
    let (mut holds, mut waits) = (Vec::new(), Vec::new());
    for name in names {
        if collector.more {
            break;
        }
        let positions: Vec<ClaimPosition> = match request {
            Some(request) => {
                store::position(view, &name, LockClaim { session, request }).into_iter().collect()
            }
            None => {
                let any = LockClaim { session, request: 0 };
                store::positions_of_session(view, &name, any, usize::MAX)
                    .into_iter()
                    .map(|(_, position)| position)
                    .collect()
            }
        };
        let ahead = store::count_ahead_of_each(view, &name, &positions);
        for position in positions {
            let record = store::claim_at(view, &name, position);
            if !collector.takes(&record) {
                break;
            }
            match position {
                ClaimPosition::Holding { .. } => holds.push((name.clone(), record.info(0))),
                ClaimPosition::Waiting { priority, ticket } => {
                    waits.push((name.clone(), record.info(ahead[&(ticket, priority)])));
                }
            }
        }
    }
    holds.extend(waits);
    Ok(LockReply::OfSession { claims: holds, more: collector.more })
}
