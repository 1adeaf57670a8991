//! Votes of replicas on a call: a quorum of them must make the same call.

use super::caller::Quorum;
use super::records::{CallContent, CallName};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Content of the call, by replica.
pub(crate) type ReplicaCalls = BTreeMap<String, CallContent>;

/// Groups of replicas that make the same call, each with the call's content.
pub(crate) type VoteGroups = Vec<(CallContent, Vec<String>)>;

/// Result of a vote, for one voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum QuorumVerdict {
    /// A quorum makes the same call as this replica.
    Agreed,
    /// A quorum for this replica's call is no longer possible.
    Outvoted(VoteGroups),
    /// A quorum for this replica's call is still possible.
    Open(VoteGroups),
}

/// Calls on which replicas are voting.
#[derive(Clone, Default)]
pub(super) struct CallVotes {
    polls: Arc<Mutex<HashMap<CallName, Arc<watch::Sender<ReplicaCalls>>>>>,
}

/// Participation of one replica in a vote. All ballots of the vote are kept until the last of these values is dropped,
/// so that slower replicas are counted, too.
pub(super) struct CallBallot {
    votes: CallVotes,
    name: CallName,
    poll: Arc<watch::Sender<ReplicaCalls>>,
}

impl CallVotes {
    /// Votes for a call, and waits until the result is final, at most for `patience`.
    pub(super) async fn vote(
        &self,
        name: &CallName,
        quorum: Quorum,
        replica: &str,
        content: &CallContent,
        patience: Duration,
    ) -> (QuorumVerdict, CallBallot) {
        let poll = self.polls().entry(name.clone()).or_default().clone();
        let ballot = CallBallot { votes: self.clone(), name: name.clone(), poll };
        let mut ballots = ballot.poll.subscribe();
        ballot.poll.send_modify(|ballots| drop(ballots.insert(replica.to_owned(), content.clone())));
        let is_certain =
            |ballots: &ReplicaCalls| !matches!(count(ballots, quorum, content), QuorumVerdict::Open(_));
        // After a timeout, the ballots that were cast so far decide.
        let _ = tokio::time::timeout(patience, ballots.wait_for(is_certain)).await;
        let verdict = count(&ballots.borrow(), quorum, content);
        (verdict, ballot)
    }

    fn polls(&self) -> std::sync::MutexGuard<'_, HashMap<CallName, Arc<watch::Sender<ReplicaCalls>>>> {
        // Nothing panics while this lock is held.
        self.polls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CallBallot {
    fn drop(&mut self) {
        let mut polls = self.votes.polls();
        // The other reference is in the table of votes.
        if Arc::strong_count(&self.poll) <= 2 {
            polls.remove(&self.name);
        }
    }
}

/// Counts the votes so far, for a replica whose call has this `content`.
pub(crate) fn count(ballots: &ReplicaCalls, quorum: Quorum, content: &CallContent) -> QuorumVerdict {
    let mut groups = BTreeMap::<&CallContent, Vec<String>>::new();
    for (replica, wanted) in ballots {
        groups.entry(wanted).or_default().push(replica.clone());
    }
    let own = groups.get(content).map_or(0, Vec::len);
    if own >= quorum.needed {
        return QuorumVerdict::Agreed;
    }
    let left = quorum.of.saturating_sub(ballots.len());
    let all = groups.into_iter().map(|(content, replicas)| (content.clone(), replicas)).collect();
    if own + left < quorum.needed { QuorumVerdict::Outvoted(all) } else { QuorumVerdict::Open(all) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::content::CallComparison;

    const TWO_OF_THREE: Quorum = Quorum { needed: 2, of: 3 };

    fn wants(what: &str) -> CallContent {
        CallContent::new("POST", "/pay", what.as_bytes(), "")
    }

    #[test]
    fn a_quorum_of_different_replicas_decides() {
        let count = |votes: &[(&str, &str)], own| {
            let ballots = votes.iter().map(|(replica, what)| ((*replica).to_owned(), wants(what))).collect();
            count(&ballots, TWO_OF_THREE, &wants(own))
        };
        assert!(matches!(count(&[("a", "5")], "5"), QuorumVerdict::Open(groups) if groups.len() == 1));
        assert_eq!(count(&[("a", "5"), ("b", "5")], "5"), QuorumVerdict::Agreed);
        assert!(
            matches!(count(&[("a", "5"), ("b", "6")], "5"), QuorumVerdict::Open(groups) if groups.len() == 2)
        );
        let split = [("a", "5"), ("b", "6"), ("c", "5")];
        assert_eq!(count(&split, "5"), QuorumVerdict::Agreed);
        assert!(matches!(count(&split, "6"), QuorumVerdict::Outvoted(_)));
        assert!(matches!(count(&[("a", "5"), ("b", "6"), ("c", "7")], "5"), QuorumVerdict::Outvoted(_)));
    }

    #[tokio::test]
    async fn voters_wait_for_each_other_and_leave_nothing() {
        let votes = CallVotes::default();
        let (name, patience) = (CallName::of_key("x"), Duration::from_millis(200));
        let vote = async |replica: &str, what: &str| {
            votes.vote(&name, TWO_OF_THREE, replica, &wants(what), patience).await
        };
        let (alone, ballot) = vote("a", "5").await;
        assert!(matches!(alone, QuorumVerdict::Open(_)));
        drop(ballot);
        assert!(votes.polls().is_empty());
        // Two votes of the same replica are no quorum.
        let (one, two) = tokio::join!(vote("a", "5"), vote("a", "5"));
        assert!(matches!((&one.0, &two.0), (QuorumVerdict::Open(_), QuorumVerdict::Open(_))));
        drop((one, two));
        let (one, two, odd) = tokio::join!(vote("a", "5"), vote("b", "5"), vote("c", "6"));
        assert_eq!((&one.0, &two.0), (&QuorumVerdict::Agreed, &QuorumVerdict::Agreed));
        assert!(matches!(&odd.0, QuorumVerdict::Outvoted(groups) if groups.len() == 2));
        drop((one, two, odd));
        assert!(votes.polls().is_empty());
    }
}
