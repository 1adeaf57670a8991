//! Runs in which an operator's mistake or a recovery makes members accuse each other.
//!
//! A seed chooses the cause of the accusations, and the restarts, partitions and commands around it. After each step,
//! a client tries every member.
//!
//! | check | promise |
//! | --- | --- |
//! | `stops_with_cause` | only a proof from a witness stops a member |
//! | `lost_data_stops` | such a proof stops it at once |
//! | `accused_waits` | an accused member without a recent leader neither serves nor votes, until it is released |
//! | `waits_with_cause` | no member waits if it had a leader within a minute, or its accusers are overruled or gone |
//! | `wait_ends` | a voter that has overruled releases all others; without one, a command for each accuser does |

mod ledger;
mod steps;
mod transport;

use self::steps::AccusationCause;
pub use self::transport::SimulatedTransport;
use super::chance::Chance;
use super::node::peer_url;
use super::queue::{MS, SECOND, Time};
use super::world::World;
use crate::checks::{Checked, Violation};
use crate::history::{SimulatedOutcome, put, value_of};
use oarlock_node::core::peer_memory::{OverruleOrder, PeerMemory};
use oarlock_node::core::request::{AdminRequest, Consistency, MemberRequest, Refusal, WriteRequest};
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::site::SiteId;
use oarlock_types::{Command, Query};
use std::collections::BTreeSet;

/// Time within which connected members must serve.
const SERVICE_BOUND: Time = 15 * SECOND;
/// Time within which a member with a leader replies. Each member ticks meanwhile.
const REPLY_BOUND: Time = 120 * MS;

/// State of a run with accusations.
struct MistakeRun<'w> {
    world: &'w mut World,
    chance: Chance,
    /// Forced members and misled witnesses, which accuse the others for the rest of the run.
    accusers: BTreeSet<u64>,
    /// Members that were forced, whether they run or not.
    forced: BTreeSet<u64>,
    /// Memory of the member whose copy runs in its place.
    original: Option<PeerMemory>,
}

/// Runs a seed from beginning to end.
pub(super) fn live(world: &mut World) -> Checked {
    let chance = world.chance.fork();
    let mut run =
        MistakeRun { world, chance, accusers: BTreeSet::new(), forced: BTreeSet::new(), original: None };
    run.found()?;

    let cause = *run.chance.pick(&AccusationCause::ALL);
    let subject = run.begin(cause)?;
    run.probe()?;
    for _ in 0..run.world.settings.length() / SECOND {
        run.step(cause, subject)?;
        run.probe()?;
    }

    run.repair(subject)?;
    run.world.judge_states()
}

impl MistakeRun<'_> {
    /// Starts the voters, and adds a learner.
    fn found(&mut self) -> Checked {
        // A member drops messages while it installs a snapshot, so the ledger would not know what it has heard.
        self.world.settings.thresholds.catch_up_entries = 10_000;
        // The learner may lose power after its first snapshot, and must be back soon.
        self.world.settings.stability = 100 * MS;
        self.world.nodes.values_mut().for_each(|node| node.peer_urls = vec![peer_url(node.id)]);
        self.world.run_till(SERVICE_BOUND, |world| !world.leaders.is_empty())?;
        self.await_service(0)?;

        let voters = self.world.nodes.len();
        let peer_urls = vec![peer_url(voters as u64 + 1)];
        self.world.admin(AdminRequest::AddMember {
            peer_urls: peer_urls.clone(),
            name: String::new(),
            stay_learner: true,
            site: SiteId(0),
        });
        self.world.run_till(self.now() + SERVICE_BOUND, |world| world.nodes.len() > voters)?;
        let Some(learner) = self.world.nodes.values_mut().nth(voters) else {
            return Err(Violation::new("liveness", "the learner was not added"));
        };
        learner.peer_urls = peer_urls;
        self.await_service(0)
    }

    fn now(&self) -> Time {
        self.world.queue.now()
    }

    fn pass(&mut self, time: Time) -> Checked {
        self.world.run_until(self.now() + time)
    }

    fn members(&self) -> Vec<u64> {
        self.world.nodes.keys().copied().collect()
    }

    /// Returns the members that have their data and accuse nobody wrongly, voters first.
    fn healthy(&self) -> Vec<u64> {
        let mut members = self.members();
        members.retain(|id| !self.accusers.contains(id) && !self.world.transport.losses.contains_key(id));
        members
    }

    fn healthy_voters(&self) -> Vec<u64> {
        self.healthy().into_iter().filter(|id| self.world.is_founder(*id)).collect()
    }

    /// Sends a request to each of these members, and returns the outcomes after [`REPLY_BOUND`].
    fn ask(&mut self, members: &[u64], request: &MemberRequest) -> Result<Vec<SimulatedOutcome>, Violation> {
        let first = self.world.history.len();
        for id in members {
            let conn = self.world.connect(0, *id);
            self.world.ask_by_hand(conn, request.clone());
        }
        self.pass(REPLY_BOUND)?;
        Ok(self.world.history[first..].iter().map(|operation| operation.fate.clone()).collect())
    }

    /// Checks that the right members wait or have stopped. Returns the members that serve.
    fn probe(&mut self) -> Result<Vec<u64>, Violation> {
        let mut serving = self.probe_waits()?;
        let since = self.now();
        let leaders = self.world.leaders.clone();
        if leaders.is_empty() {
            return Ok(Vec::new());
        }

        // A write and a later read under the same leader show that the member had this leader at a tick.
        let write = Command::Txn(put(&"probe".into(), value_of(since)));
        for request in [MemberRequest::Write(WriteRequest::of(write)), read(Consistency::Linearizable)] {
            let mut outcomes = self.ask(&serving, &request)?.into_iter();
            serving.retain(|_| matches!(outcomes.next(), Some(SimulatedOutcome::Done(_))));
        }
        if leaders == self.world.leaders {
            serving.iter().for_each(|id| self.world.transport.ledger.note_service(*id, since));
        }
        Ok(serving)
    }

    /// Judges each member by a read that needs no leader. Returns the running members that do not wait.
    fn probe_waits(&mut self) -> Result<Vec<u64>, Violation> {
        let asked_at = self.now();
        let members = self.members();
        let outcomes = self.ask(&members, &read(Consistency::Serializable))?;

        let mut active = Vec::new();
        for (id, outcome) in members.into_iter().zip(outcomes) {
            let node = &self.world.nodes[&id];
            let ledger = &mut self.world.transport.ledger;
            match outcome {
                _ if node.retired => ledger.check_stopped(id)?,
                _ if node.process.is_none() => {}
                SimulatedOutcome::NotDone(Refusal::NotProposed { reason })
                    if reason.contains("member waits") =>
                {
                    self.world.stats.count("mistake: reads refused by waiting members");
                    ledger.check_waiting(id, asked_at)?;
                }
                _ => {
                    ledger.check_active(id, asked_at)?;
                    active.push(id);
                }
            }
        }
        Ok(active)
    }

    /// Waits until all healthy members serve. The operator may overrule at so many voters.
    fn await_service(&mut self, mut commands: usize) -> Checked {
        let deadline = self.now() + SERVICE_BOUND;
        loop {
            self.pass(500 * MS)?;
            let serving = self.probe()?;
            let Some(idle) = self.healthy().into_iter().find(|id| !serving.contains(id)) else {
                return Ok(());
            };
            if self.now() > deadline {
                return Err(Violation::new("wait_ends", format!("member {idle} does not serve again")));
            }

            if commands > 0
                && let Some(id) = self.waiting().first().copied()
            {
                self.world.stats.count("mistake: waits that needed the operator");
                self.overrule(id);
                commands -= usize::from(self.world.is_founder(id));
            }
        }
    }

    /// Ends all faults, and checks that the cluster needs no more of the operator than the manual says.
    fn repair(&mut self, subject: u64) -> Checked {
        self.world.trace.note(format_args!("heal"));
        self.world.network.heal_members();
        if self.original.is_some() {
            self.swap_copy(subject)?;
        }
        self.start(&self.healthy())?;

        let voters = self.healthy_voters();
        let ledger = &mut self.world.transport.ledger;
        let can_release = voters.iter().any(|id| ledger.has_overruled(*id, &self.accusers));
        if can_release && !self.accusers.is_empty() {
            self.world.stats.count("mistake: accusers overruled by a voter");
        }
        self.await_service(if can_release { 0 } else { self.accusers.len() })?;

        if self.world.transport.losses.contains_key(&subject) {
            self.accept_loss(subject)?;
        }
        Ok(())
    }

    /// Lets a member that has lost data meet all witnesses, and then brings it back with one command.
    fn accept_loss(&mut self, id: u64) -> Checked {
        self.start(&[id])?;
        self.pass(2 * SECOND)?;
        self.probe()?;

        // A running leader would know that the member has acknowledged more, and stop it again.
        self.stop(&self.members())?;
        let has_stopped = std::mem::take(&mut self.node(id).retired);
        let counter =
            if has_stopped { "mistake: losses that stopped" } else { "mistake: losses that waited" };
        self.world.stats.count(counter);

        let transport = &mut self.world.transport;
        transport.losses.remove(&id);
        transport.accepted_losses.insert(id);
        transport.ledger.accept_loss(id);
        transport.orders.insert(id, OverruleOrder::AcceptDataLoss);
        self.start(&self.members())?;
        self.await_service(0)
    }
}

fn read(consistency: Consistency) -> MemberRequest {
    let query = Query::Range(RangeQuery::of(KeyRange::Key("probe".into())));
    MemberRequest::Read { query, consistency, timeout_ms: 0 }
}
