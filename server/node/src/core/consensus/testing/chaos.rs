//! Random actions in place of golden scripts. Whatever happens, members agree about every entry (the network asserts
//! it at each one), no confirmed read is stale, and after the disturbance all members reach the same state.

use super::network::TestNetwork;
use super::node::TestMember;
use super::{learner, put, voter};
use crate::core::consensus::{MembershipProposal, conf};
use oarlock_types::EntryStamp;
use oarlock_types::MemberId;

const MEMBERS: [u64; 5] = [1, 2, 3, 4, 5];
const ACTIONS: usize = 400;
const RUNS: u64 = 60;

/// Random numbers that depend on the seed alone (an xorshift generator).
struct RandomNumbers(u64);

impl RandomNumbers {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }

    fn member(&mut self) -> u64 {
        MEMBERS[self.below(MEMBERS.len() as u64) as usize]
    }
}

#[test]
fn members_agree_whatever_happens() {
    for seed in 1..=RUNS {
        disturb(seed);
    }
}

fn disturb(seed: u64) {
    let mut chance = RandomNumbers(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut network = TestNetwork::default();
    let conf_state = conf::initial(&[MemberId(1), MemberId(2), MemberId(3)], &[MemberId(4), MemberId(5)]);
    for id in MEMBERS {
        let mut node = TestMember::new(id, (1, 1), conf_state.clone());
        node.start().expect("an empty log is in order");
        network.nodes.insert(id, node);
    }
    for count in 0..ACTIONS {
        act_at_random(&mut network, &mut chance, count);
    }
    end_disturbance(&mut network, seed);
}

fn act_at_random(network: &mut TestNetwork, chance: &mut RandomNumbers, count: usize) {
    let id = pick_member(network, chance);
    let is_up = network.node(id).replica.is_some();
    match chance.below(16) {
        0 => network.cut(id),
        1 | 2 => network.heal(),
        3 if is_up => network.node(id).crash(),
        3 | 4 if !is_up => network.node(id).start().expect("what is durable fits together"),
        5 if is_up => {
            let node = network.node(id);
            node.durable = node.state.clone();
        }
        6 if is_up => checkpoint_and_truncate(network, id, chance.below(4)),
        7 => network.crash_at_install = Some(id),
        8 if is_up => {
            let kind = chance.below(4);
            let change = membership(kind, chance.member());
            // Most of these changes are refused, which is a useful case as well.
            let _ = network.replica(id).propose_membership(change);
            network.settle(id);
        }
        9 if is_up => {
            let to = MemberId(chance.member());
            let _ = network.replica(id).transfer_leader(to);
            network.settle(id);
        }
        10 => {
            let to = chance.member();
            network.hold(id, to);
        }
        11 => {
            for (from, to) in MEMBERS.iter().flat_map(|from| MEMBERS.map(|to| (*from, to))) {
                network.release(from, to);
            }
        }
        12..=13 => {
            for _ in 0..chance.below(12) {
                network.tick_all();
            }
        }
        _ if is_up => {
            let _ = network
                .replica(id)
                .propose(EntryStamp::single(count as u64), vec![put(&format!("key{count}"))]);
            let _ = network.read(id, count as u64);
            network.settle(id);
        }
        _ => {}
    }
    if chance.below(3) > 0 {
        network.stabilize();
    }
}

/// Picks the leader in half of the cases, because most actions only have an effect there, and otherwise any member.
fn pick_member(network: &mut TestNetwork, chance: &mut RandomNumbers) -> u64 {
    let id = chance.member();
    let leads =
        |id: &u64| network.node(*id).replica.as_ref().is_some_and(|it| it.leadership().committed_in_term);
    if chance.below(2) == 0 { id } else { MEMBERS.into_iter().find(leads).unwrap_or(id) }
}

fn checkpoint_and_truncate(network: &mut TestNetwork, id: u64, keep: u64) {
    network.checkpoint(id);
    let applied = network.node(id).state.applied;
    let replica = network.replica(id);
    replica.keep_entries(keep);
    replica.durable_to(applied).expect("the disk is in order");
}

fn membership(kind: u64, id: u64) -> MembershipProposal {
    let mut change = MembershipProposal::default();
    match kind {
        0 => change.put.push(learner(id)),
        1 => change.put.push(voter(id)),
        2 => change.put.extend([learner(id), voter(id % 5 + 1)]),
        _ => change.put.extend([voter(id), voter(id % 5 + 1)]),
    }
    change
}

/// Starts and reconnects all members, and serves checkpoints on request.
fn end_disturbance(network: &mut TestNetwork, seed: u64) {
    network.heal();
    network.crash_at_install = None;
    network.serves_checkpoints = true;
    for (from, to) in MEMBERS.iter().flat_map(|from| MEMBERS.map(|to| (*from, to))) {
        network.release(from, to);
    }
    for id in MEMBERS {
        if network.node(id).replica.is_none() {
            network.node(id).start().expect("what is durable fits together");
        }
    }
    for _ in 0..4 {
        (0..40).for_each(|_| network.tick_all());
        let leader = MEMBERS.into_iter().find(|id| network.replica(*id).leadership().committed_in_term);
        let leader = leader.unwrap_or_else(|| panic!("seed {seed}: nobody leads\n{}", network.take_report()));
        checkpoint_and_truncate(network, leader, 0);
    }
    (0..40).for_each(|_| network.tick_all());
    let first = network.node(1).state.clone();
    for id in MEMBERS {
        assert_eq!(network.node(id).state, first, "seed {seed}: member {id} lags behind or differs");
    }
}
