//! A member's durable record of its own data directory, and of those of the other members.
//!
//! Raft is only safe if no member forgets a vote or an entry. A member cannot know that its directory was emptied, or
//! replaced by an older copy. So the others remember each directory, and tell its member. The member then judges
//! itself: what it has once reported stays true, so even a late message cannot accuse it wrongly.

use oarlock_findings::AccusationGround;
use oarlock_types::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A data directory, as its member has last described it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryReport {
    /// Random id that the directory got at its first start.
    pub id: u64,
    /// Index of an entry that is committed and on the directory's disk; zero for none.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The [`address_hash`] of the process that has made the report; zero if that was of release 0.4.
    #[serde(default)]
    pub address: u64,
}

/// Returns a number for the peer URLs of a process, in any order; never zero.
pub fn address_hash(urls: &[String]) -> u64 {
    let mut urls = urls.to_vec();
    urls.sort();
    (oarlock_state::digest::digest_of(b"address", urls.join(",").as_bytes()) as u64).max(1)
}

/// Another member's word that this one must not take part, which is no proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accusation {
    /// The accuser's ground.
    pub ground: AccusationGround,
    /// Decision of the accused member.
    pub ruling: Ruling,
}

/// A member's decision about an accusation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ruling {
    /// The member waits.
    Obeyed,
    /// The member goes on without the accuser, but has seen no leader since it was accused.
    Doubted,
    /// The member goes on without the accuser.
    Overruled,
    /// The member has lost data, and goes on with the accuser, because an operator wants that.
    LossAccepted,
}

/// An order of `oarlock member overrule`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverruleOrder {
    /// The accusers are wrong.
    AccusersAreWrong,
    /// The member has lost data, and must go on nevertheless.
    AcceptDataLoss,
}

impl OverruleOrder {
    /// Returns the ruling on an accusation with this ground.
    pub fn ruling(self, ground: AccusationGround) -> Ruling {
        match (self, ground) {
            (Self::AccusersAreWrong, _) | (_, AccusationGround::Forced) => Ruling::Overruled,
            (Self::AcceptDataLoss, _) => Ruling::LossAccepted,
        }
    }
}

/// Contents of the file `member/peers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerMemory {
    /// Id of this member's directory.
    pub directory_id: u64,
    /// Id of the cluster in which the others have reported their entries.
    pub cluster_id: u64,
    /// True if the state came from another member, and was not [confirmed](crate::core::agreement) since.
    pub is_copy: bool,
    /// The directories of the other members, by the ids of the members.
    pub peers: BTreeMap<u64, DirectoryReport>,
    /// The accusations against this member, by the ids of the accusers.
    #[serde(default)]
    pub accusations: BTreeMap<u64, Accusation>,
}

/// Effect of a member's report on the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportEffect {
    /// The member was not known. Its directory must be on disk before this member relies on a vote or an acknowledgement.
    FirstMeeting,
    /// The member has more entries than before, or another address.
    Progress,
    /// The report is old, or is about another directory than the remembered one, which stays.
    None,
}

impl PeerMemory {
    /// Continues in the cluster with this id. A failover gives the cluster a new id, and may drop entries.
    pub fn enter_cluster(&mut self, cluster_id: u64) {
        if self.cluster_id != cluster_id {
            self.cluster_id = cluster_id;
            self.peers.values_mut().for_each(|peer| (peer.index, peer.term) = (0, 0));
            self.accusations.clear();
        }
    }

    /// Returns what this member remembers of another one.
    pub fn of(&self, node: MemberId) -> Option<DirectoryReport> {
        self.peers.get(&node.get()).copied()
    }

    /// Takes the report of another member about its own directory.
    pub fn note(&mut self, node: MemberId, report: DirectoryReport) -> ReportEffect {
        let effect = match self.of(node) {
            None => ReportEffect::FirstMeeting,
            Some(known) if known.id == report.id && known.index <= report.index && known != report => {
                ReportEffect::Progress
            }
            Some(_) => return ReportEffect::None,
        };
        self.peers.insert(node.get(), report);
        effect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_another_directory_nor_an_older_copy_replaces_the_memory() {
        let report = |id, index| DirectoryReport { id, index, term: 2, address: 1 };
        let mut memory = PeerMemory::default();
        let effects =
            [(7, 5), (7, 9), (7, 6), (8, 20)].map(|(id, index)| memory.note(MemberId(2), report(id, index)));
        assert_eq!(
            effects,
            [ReportEffect::FirstMeeting, ReportEffect::Progress, ReportEffect::None, ReportEffect::None]
        );
        assert_eq!(memory.of(MemberId(2)), Some(report(7, 9)));
        memory.enter_cluster(1);
        assert_eq!(memory.of(MemberId(2)), Some(DirectoryReport { id: 7, index: 0, term: 0, address: 1 }));
    }
}
