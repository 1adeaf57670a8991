//! Encoding of Raft configurations: the lists of voters and learners.
//!
//! The rest of the program treats a configuration as opaque bytes. Equal configurations have equal bytes on every
//! replica, because the bytes are part of the replicated state; so the ids are sorted.

use bytes::Bytes;
use oarlock_types::MemberId;
use prost_raft::Message;
use raft::eraftpb::{ConfChangeV2, ConfState};
use raft::storage::MemStorage;
use raft::{Config, RawNode};
use thiserror::Error;

/// The bytes are not a valid configuration.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("not an encoded configuration: {0}")]
pub struct BadConfiguration(String);

/// The configuration of a new cluster.
pub fn initial(voters: &[MemberId], learners: &[MemberId]) -> Bytes {
    let ids = |nodes: &[MemberId]| nodes.iter().map(|node| node.get()).collect::<Vec<_>>();
    encode(&ConfState::from((ids(voters), ids(learners))))
}

/// Ids of the voters in a configuration, sorted. During a change they include the old and the new voters.
///
/// # Errors
/// The bytes are not a valid configuration.
pub fn voters(encoded: &Bytes) -> Result<Vec<MemberId>, BadConfiguration> {
    let conf = decode(encoded)?;
    let mut ids: Vec<MemberId> =
        conf.voters.iter().chain(&conf.voters_outgoing).copied().map(MemberId).collect();
    ids.sort();
    ids.dedup();
    Ok(ids)
}

/// Returns whether the member is a voter or learner in the configuration.
///
/// # Errors
/// The bytes are not a valid configuration.
pub fn contains(encoded: &Bytes, node: MemberId) -> Result<bool, BadConfiguration> {
    Ok(contains_id(&decode(encoded)?, node.get()))
}

/// Returns whether the configuration is a joint one, in the middle of a change.
///
/// # Errors
/// The bytes are not a valid configuration.
pub fn is_joint(encoded: &Bytes) -> Result<bool, BadConfiguration> {
    Ok(!decode(encoded)?.voters_outgoing.is_empty())
}

/// Returns the configuration after a change; `None` if Raft ignores the change.
pub(super) fn after_change(
    encoded: &Bytes,
    change: &ConfChangeV2,
) -> Result<Option<Bytes>, BadConfiguration> {
    // The raft crate offers its rules only through a node. This one is no member, and is never run.
    let storage = MemStorage::new_with_conf_state(decode(encoded)?);
    let config = Config { id: u64::MAX, ..Config::default() };
    let node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()));
    let mut node = node.map_err(|error| BadConfiguration(error.to_string()))?;
    Ok(node.apply_conf_change(change).ok().map(|conf| encode(&conf)))
}

pub(super) fn contains_id(conf: &ConfState, id: u64) -> bool {
    // The ids in `learners_next` are also in `voters_outgoing`.
    conf.voters.contains(&id) || conf.learners.contains(&id) || conf.voters_outgoing.contains(&id)
}

/// Readable form for log messages.
pub(super) fn describe(conf: &ConfState) -> String {
    let parts = [
        ("voters", &conf.voters),
        ("learners", &conf.learners),
        ("voters until then", &conf.voters_outgoing),
        ("learners from then on", &conf.learners_next),
    ];
    let ids = |ids: &[u64]| ids.iter().map(|id| MemberId(*id).to_string()).collect::<Vec<_>>().join(" ");
    let parts = parts.iter().filter(|(_, nodes)| !nodes.is_empty());
    parts.map(|(what, nodes)| format!("{what} {}", ids(nodes))).collect::<Vec<_>>().join(", ")
}

pub(super) fn encode(conf: &ConfState) -> Bytes {
    let mut sorted = conf.clone();
    for ids in
        [&mut sorted.voters, &mut sorted.learners, &mut sorted.voters_outgoing, &mut sorted.learners_next]
    {
        ids.sort_unstable();
    }
    sorted.encode_to_vec().into()
}

pub(super) fn decode(encoded: &Bytes) -> Result<ConfState, BadConfiguration> {
    ConfState::decode(encoded.clone()).map_err(|error| BadConfiguration(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_does_not_matter() {
        let one = initial(&[MemberId(3), MemberId(1)], &[MemberId(9), MemberId(4)]);
        let two = initial(&[MemberId(1), MemberId(3)], &[MemberId(4), MemberId(9)]);
        assert_eq!(one, two);
        assert_eq!(voters(&one), Ok(vec![MemberId(1), MemberId(3)]));
        assert_eq!(contains(&one, MemberId(9)), Ok(true));
        assert_eq!(contains(&one, MemberId(2)), Ok(false));
    }

    #[test]
    fn damage_is_noticed() {
        assert!(voters(&Bytes::from_static(b"\xff\xff")).is_err());
    }
}
