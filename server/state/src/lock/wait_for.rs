//! The wait-for graph: which claim waits for which, and the cycles among their sessions.
//!
//! A claim in a queue waits for the claim directly before it; the head waits for all holders of the lock if it does not
//! fit in addition to them. From there the search continues with the locks for which the blocker's session waits, since
//! the blocker may release its hold only after it got them.
//!
//! Cycles are sought among sessions. A session that works on several requests at once may be part of a cycle without
//! being stuck, and the head of a semaphore's queue waits for enough of its holders, not for each of them. So a cycle
//! only suggests a deadlock, while the edges are facts.

use crate::entry::attachments::attached_keys;
use crate::lock::records::{ClaimPosition, ClaimRecord};
use crate::lock::{grants, layout, store};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::successor;
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::WAITS_MAX;
use oarlock_types::lock::LockClaim;
use oarlock_types::lock::reply::{ClaimState, WaitForEdge, WaitForGraph};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// Builds the graph of all claims for which the queue of a lock waits, directly or not.
pub(super) fn wait_for_graph(view: &dyn View, name: &Bytes) -> WaitForGraph {
    let mut walk =
        WaitForWalk { view, graph: WaitForGraph::default(), walked: BTreeMap::new(), open: Vec::new() };
    walk.queue(name, None);
    let mut known = BTreeSet::new();
    while let Some(session) = walk.open.pop()
        && !walk.graph.more
    {
        if !known.insert(session) {
            continue;
        }
        for name in attached_keys(view, session, Keyspace::Lock) {
            if !store::has_waiters(view, &name) {
                continue;
            }
            let any = LockClaim { session, request: 0 };
            for (claim, position) in store::positions_of_session(view, &name, any, WAITS_MAX) {
                if let ClaimPosition::Waiting { .. } = position {
                    walk.queue(&name, Some(store::claim_at(view, &name, position)));
                    debug_assert_eq!(claim.session, session, "seats are of one session");
                }
            }
        }
    }
    walk.graph.cycles = cycles(&walk.graph.edges);
    walk.graph
}

struct WaitForWalk<'v> {
    view: &'v dyn View,
    graph: WaitForGraph,
    /// For each lock, the last claim whose edges were added, and its position in the queue.
    walked: BTreeMap<Bytes, (ClaimRecord, u64)>,
    /// Blocking sessions that are still to be searched.
    open: Vec<SessionId>,
}

impl WaitForWalk<'_> {
    /// Adds the edges of a queue, up to `last` (or its end). No claim is visited twice.
    fn queue(&mut self, name: &Bytes, last: Option<ClaimRecord>) {
        let behind = |claim: &ClaimRecord| successor(&layout::queued(name, claim.priority, claim.ticket));
        let (start, end) = layout::queue(name);
        let from = self.walked.get(name).map_or(start, |(claim, _)| behind(claim));
        let to = last.as_ref().map_or(end, behind);
        if from >= to {
            return;
        }

        // A claim more than there is room for shows that the graph is incomplete.
        let mut claims = Vec::new();
        let room = WAITS_MAX.saturating_sub(self.graph.edges.len()) + 1;
        self.view.scan(&from, &to, false, &mut |_, record| {
            claims.push(ClaimRecord::decode(record));
            if claims.len() <= room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });

        for record in claims {
            let before = self.walked.get(name).map(|(before, position)| (before.claim, *position));
            match before {
                Some((blocker, position)) => {
                    self.edge(name, record.claim, blocker, ClaimState::Waiting { position })
                }
                None => self.head(name, &record),
            }
            self.walked.insert(name.clone(), (record, before.map_or(0, |(_, position)| position + 1)));
        }
    }

    fn head(&mut self, name: &Bytes, head: &ClaimRecord) {
        if grants::fits(self.view, name, head) {
            return; // the claim waits for its other locks
        }
        for (from, to) in [layout::holders(name), layout::all_withheld(name)] {
            let mut blockers = Vec::new();
            self.view.scan(&from, &to, false, &mut |_, record| {
                blockers.push(ClaimRecord::decode(record).info(0));
                ControlFlow::Continue(())
            });
            for blocker in blockers {
                self.edge(name, head.claim, blocker.claim, blocker.state);
            }
        }
    }

    fn edge(&mut self, name: &Bytes, waiter: LockClaim, blocker: LockClaim, state: ClaimState) {
        if self.graph.edges.len() >= WAITS_MAX {
            self.graph.more = true;
            return;
        }
        // The session of a withheld hold has ended and waits for nothing.
        if !matches!(state, ClaimState::Withheld { .. }) {
            self.open.push(blocker.session);
        }
        // A claim for several locks keeps others waiting here while it waits elsewhere.
        self.open.push(waiter.session);
        self.graph.edges.push(WaitForEdge { name: name.clone(), waiter, blocker, state });
    }
}

/// Finds the sets of sessions in which each one waits, directly or not, for itself: the strongly connected components
/// of the graph, in order.
fn cycles(edges: &[WaitForEdge]) -> Vec<Vec<SessionId>> {
    let (mut onwards, mut back) = (Neighbours::new(), Neighbours::new());
    for WaitForEdge { waiter, blocker, state, .. } in edges {
        if !matches!(state, ClaimState::Withheld { .. }) {
            onwards.entry(waiter.session).or_default().insert(blocker.session);
            back.entry(blocker.session).or_default().insert(waiter.session);
        }
    }

    // Kosaraju's algorithm: a search against the edges, from the session that was finished last, stays in its component.
    let mut seen = BTreeSet::new();
    let finished = Vec::from_iter(onwards.keys().flat_map(|first| search(&onwards, *first, &mut seen)));
    seen.clear();
    let mut cycles = Vec::new();
    for first in finished.into_iter().rev() {
        let mut component = search(&back, first, &mut seen);
        if onwards
            .get(&first)
            .is_some_and(|blockers| component.iter().any(|session| blockers.contains(session)))
        {
            component.sort_unstable();
            cycles.push(component);
        }
    }
    cycles.sort_unstable();
    cycles
}

type Neighbours = BTreeMap<SessionId, BTreeSet<SessionId>>;

/// Searches depth first among the sessions that were not seen yet. Returns them in the order in which they are finished.
fn search(neighbours: &Neighbours, from: SessionId, seen: &mut BTreeSet<SessionId>) -> Vec<SessionId> {
    let enter = |session: SessionId| (session, neighbours.get(&session).into_iter().flatten());
    let mut finished = Vec::new();
    let mut path = Vec::from_iter(seen.insert(from).then(|| enter(from)));
    while let Some((session, rest)) = path.last_mut() {
        if let Some(&next) = rest.find(|next| seen.insert(**next)) {
            path.push(enter(next));
        } else {
            finished.push(*session);
            path.pop();
        }
    }
    finished
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(waiter: u64, blocker: u64) -> WaitForEdge {
        let claim = |session| LockClaim { session: SessionId(session), request: 1 };
        let state = ClaimState::Waiting { position: 0 };
        WaitForEdge { name: Bytes::new(), waiter: claim(waiter), blocker: claim(blocker), state }
    }

    fn found(edges: &[(u64, u64)]) -> Vec<Vec<u64>> {
        let edges: Vec<WaitForEdge> = edges.iter().map(|(waiter, blocker)| wait(*waiter, *blocker)).collect();
        cycles(&edges).iter().map(|cycle| cycle.iter().map(|session| session.get()).collect()).collect()
    }

    #[test]
    fn a_long_queue_is_searched_once() {
        let chain = Vec::from_iter((1..50_000).map(|waiter| (waiter + 1, waiter)));
        assert!(found(&chain).is_empty());
    }

    #[test]
    fn circles_are_found_and_paths_are_not() {
        assert!(found(&[(1, 2), (2, 3), (1, 3)]).is_empty());
        assert_eq!(found(&[(1, 2), (2, 1)]), [[1, 2]]);
        assert_eq!(found(&[(1, 1), (2, 1)]), [[1]]);
        // Two cycles with a path between them, and sessions that only lead to them.
        let edges = [(9, 1), (1, 2), (2, 1), (2, 3), (3, 4), (4, 5), (5, 4)];
        assert_eq!(found(&edges), [[1, 2], [4, 5]]);
    }

    #[test]
    fn a_withheld_hold_closes_no_circle() {
        let mut edges = vec![wait(1, 2), wait(2, 1)];
        edges[1].state = ClaimState::Withheld { until_ms: 1 };
        assert!(cycles(&edges).is_empty());
    }
}
