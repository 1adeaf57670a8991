//! Passes messages and events of the transport on to the core.

use super::background::Backup;
use super::conflicts::CallerConflicts;
use super::moved_members::MovedMembers;
use super::sites::SiteOperations;
use crate::core::io::CoreInput;
use crate::core::log_format::member_to_proto;
use crate::shell::handle::Handle;
use crate::shell::lifecycle::MemoryFile;
use crate::shell::peer::PeerInbox;
use crate::storage::StorageError;
use crate::storage::snapshot::SnapshotReader;
use bytes::Bytes;
use futures::future::BoxFuture;
use oarlock_base::fatal;
use oarlock_findings::IdentityConflict;
use oarlock_proto::unstable::peer::{
    CallerStanding, Envelope, ProbeReply, SiteReply, SiteRequest, envelope::Body,
};
use oarlock_types::{MemberId, ReleaseLevel};
use slog::{Logger, warn};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Inbox of the transport, which puts messages and events of other members into the mailbox.
pub(super) struct MemberInbox {
    handle: Handle,
    backup: Arc<Backup>,
    logger: Logger,
    pub(super) moved_members: Arc<MovedMembers>,
    pub(super) sites: Arc<SiteOperations>,
    pub(super) memory: Arc<MemoryFile>,
    /// Index and term of the last staged snapshot.
    staged: Mutex<Option<(u64, u64)>>,
    installing: AtomicBool,
    told_removed: AtomicBool,
    pub(super) conflicts: CallerConflicts,
}

impl MemberInbox {
    pub(super) fn new(
        handle: Handle,
        backup: Arc<Backup>,
        sites: Arc<SiteOperations>,
        memory: Arc<MemoryFile>,
        conflicts: CallerConflicts,
        logger: Logger,
    ) -> Self {
        Self {
            handle,
            backup,
            logger,
            moved_members: Arc::default(),
            sites,
            memory,
            staged: Mutex::default(),
            installing: AtomicBool::new(false),
            told_removed: AtomicBool::new(false),
            conflicts,
        }
    }

    /// Returns true if another member has reported that this one was removed. That member has applied the removal. This
    /// member may never receive the entry, because no member sends the log to a removed one.
    pub(super) fn is_told_removed(&self) -> bool {
        self.told_removed.load(Relaxed)
    }

    /// Stores whether a staged snapshot is replacing the state.
    pub(super) fn note_installing(&self, is_installing: bool) {
        self.installing.store(is_installing, Relaxed);
    }

    /// Returns the term of the staged snapshot with this index.
    pub(super) fn staged_term(&self, index: u64) -> Option<u64> {
        let staged = *self.staged.lock().expect("no code panics while it holds this");
        staged.filter(|(staged, _)| *staged == index).map(|(_, term)| term)
    }
}

impl PeerInbox for MemberInbox {
    fn messages(&self, from: MemberId, envelopes: Vec<Envelope>, bytes: usize) {
        // The mailbox counts the messages that it drops.
        self.handle.mailbox().put_peer(from, envelopes, bytes);
    }

    fn unreachable(&self, peer: MemberId) {
        self.handle.mailbox().put_own(CoreInput::Unreachable(peer));
    }

    fn process_ended(&self, peer: MemberId) {
        self.handle.mailbox().put_own(CoreInput::ProcessGone(peer));
    }

    fn address_changed(&self, peer: MemberId, urls: Vec<String>) {
        self.moved_members.note(peer, urls);
    }

    fn release_level(&self, peer: MemberId, level: Option<ReleaseLevel>) {
        self.handle.mailbox().put_own(CoreInput::Handshake { node: peer, level });
    }

    fn answers_pings(&self, peer: MemberId, answers: bool) {
        self.handle.mailbox().put_own(CoreInput::AnswersPings { node: peer, answers });
    }

    fn round_trip(&self, peer: MemberId, took: Duration) {
        self.handle.mailbox().put_own(CoreInput::RoundTrip { node: peer, us: took.as_micros() as u64 });
    }

    fn snapshot_sent(&self, to: MemberId, delivered: bool) {
        self.handle.mailbox().put_own(CoreInput::SnapshotSent { to, delivered });
    }

    fn accepts_snapshots(&self) -> bool {
        !self.installing.load(Relaxed)
    }

    fn snapshot_staged(&self, index: u64, term: u64, message: Bytes) {
        *self.staged.lock().expect("no code panics while it holds this") = Some((index, term));
        self.handle.mailbox().put_own(CoreInput::SnapshotStaged { index, message });
    }

    fn removed_from_cluster(&self, by: MemberId, reason: &str) {
        if !self.told_removed.swap(true, Relaxed) {
            warn!(self.logger, "another member refuses this one"; "by" => %by,
                "reason" => reason);
        }
    }

    fn left_behind(&self, by: MemberId) {
        self.handle.mailbox().put_own(CoreInput::LeftBehind(by));
    }

    fn caller(&self, from: MemberId, standing: CallerStanding) {
        self.handle.mailbox().put_standing(from, Envelope { body: Some(Body::Caller(standing.into())) });
    }

    fn caller_delayed(&self) {
        self.handle.mailbox().put_own(CoreInput::CallerDelayed);
    }

    fn conflict(&self, conflict: IdentityConflict) {
        self.conflicts.note(conflict);
    }

    fn twin_called(&self, node: MemberId, urls: &[String]) {
        if let Some(original) = self.handle.status_now().members.iter().find(|member| member.node == node) {
            self.conflicts
                .note(IdentityConflict::Twin { member: original.name.clone(), address: urls.join(",") });
        }
    }

    fn store_twin(&self, node: MemberId, urls: &[String]) {
        if let Err(error) = self.conflicts.store_twin(node, urls) {
            warn!(self.logger, "cannot save the address of a member's copy"; "error" => %error);
        }
    }

    fn is_twin(&self, node: MemberId, urls: &[String]) -> bool {
        self.conflicts.is_twin(node, urls)
    }

    fn has_leader(&self) -> bool {
        // A learner never campaigns, so it keeps a leader that is gone.
        let status = self.handle.status_now();
        let votes = status.members.iter().any(|member| member.node == status.node && !member.learner);
        votes && status.leader != MemberId(0)
    }

    fn probe_reply(&self) -> ProbeReply {
        let identity = self.handle.local_member();
        let status = self.handle.status_now();
        ProbeReply {
            cluster_id: identity.cluster_id,
            member_id: identity.node.get(),
            is_waiting: status.is_waiting,
            members: status.members.iter().map(member_to_proto).collect(),
            heard: self.memory.get().peers.into_keys().collect(),
            // The transport adds the other fields.
            ..ProbeReply::default()
        }
    }

    fn site_request(&self, request: SiteRequest) -> BoxFuture<'_, SiteReply> {
        Box::pin(self.sites.answer(request))
    }

    fn create_snapshot(&self) -> io::Result<SnapshotReader> {
        self.backup.take().map(|(reader, ..)| reader)
    }

    fn storage_failed(&self, error: &StorageError) -> ! {
        fatal::stop(error)
    }
}
