//! Metadata of snapshots: index, term and configuration. Their contents are transferred separately, as files.

use super::{Replica, conf};
use bytes::Bytes;
use oarlock_types::MemberId;
use raft::SnapshotStatus;
use raft::eraftpb::Snapshot;

/// Metadata that consensus needs about a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// Last entry whose effects the snapshot contains.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Configuration at that entry, encoded by [`conf`].
    pub conf_state: Bytes,
}

/// A snapshot to send: the caller streams the checkpoint's files and delivers `message` with them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendSnapshot {
    /// Receiver.
    pub to: MemberId,
    /// Index of the checkpoint.
    pub index: u64,
    /// The Raft message. The receiver passes it to [`Replica::step_staged`].
    pub message: Bytes,
}

impl Replica {
    /// Offers the newest checkpoint to followers. A follower that needs one gets it with the next heartbeat. Calls
    /// with an older checkpoint than before, or with an unreadable configuration, have no effect.
    pub fn offer_snapshot(&mut self, meta: SnapshotMeta) {
        match snapshot_of(&meta) {
            Ok(snapshot) => self.raw.mut_store().offer(snapshot),
            Err(error) => {
                slog::error!(self.logger, "checkpoint cannot be offered"; "index" => meta.index, "error" => %error);
            }
        }
    }

    /// Stops offering the newest checkpoint, whose files may have been deleted. Followers then wait for a newer one.
    pub fn withdraw_snapshot(&mut self) {
        self.raw.mut_store().withdraw();
    }

    /// Reports whether a snapshot was delivered. Must be called for each [`SendSnapshot`], at the latest after a
    /// timeout: until then the receiver gets no entries.
    pub fn report_snapshot(&mut self, to: MemberId, delivered: bool) {
        self.assert_not_installing();
        let status = if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(to.get(), status);
        self.pin_timeout();
    }
}

pub(super) fn meta_of(snapshot: &Snapshot) -> SnapshotMeta {
    let meta = snapshot.get_metadata();
    SnapshotMeta { index: meta.index, term: meta.term, conf_state: conf::encode(meta.get_conf_state()) }
}

fn snapshot_of(meta: &SnapshotMeta) -> Result<Snapshot, conf::BadConfiguration> {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = meta.index;
    metadata.term = meta.term;
    metadata.set_conf_state(conf::decode(&meta.conf_state)?);
    Ok(snapshot)
}
