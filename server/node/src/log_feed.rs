//! Reads of the committed log for archivers.
//!
//! The core only copies a limited number of entries, without decoding them. The caller's thread then removes the keys
//! that sign login tokens: with one of them, a user who may make backups could act as any other.

use crate::consensus::{RawEntry, Replica};
use crate::handle::Handle;
use crate::log_format::{FormatResult, decode_batch, encode_batch};
use crate::mailbox::MailboxMessage;
use crate::request::Refusal;
use crate::storage::StorageError;
use bytes::Bytes;
use oarlock_state::Machine;
use oarlock_types::auth::AuthOp;
use oarlock_types::{Command, Gate};
use prost::Message;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::oneshot;

/// Limits of one read, which keep the round short even if the entries come from the disk.
const READ_ENTRIES_MAX: u64 = 512;
const READ_BYTES_MAX: u64 = 512 << 10;
/// Time after which a read fails, because the core has ended or is stalled.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A request for committed entries.
#[derive(Clone, Copy, Debug)]
pub struct LogRead {
    /// Index of the first entry; 0 for the one after the last applied entry.
    pub first: u64,
    /// The member should keep the entries after this index, which the archiver may not have on its disk yet.
    pub keep_after: u64,
}

/// Committed entries, and the member's state when they were read.
#[derive(Clone, Debug)]
pub struct LogExcerpt {
    /// Index of the first entry.
    pub first: u64,
    /// The entries; none if the member does not have the first one yet, or not any more.
    pub entries: Vec<RawEntry>,
    /// Index of the oldest entry in the log.
    pub oldest: u64,
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Revision after the last applied entry.
    pub revision: u64,
    /// Time of the last applied write, in milliseconds since 1970.
    pub stamp_ms: u64,
    /// See [`Machine::digest_without_secrets`].
    pub digest: u128,
    /// Ends of the earlier timelines, oldest first.
    pub cuts: Vec<TimelineCut>,
}

/// The last entry of a timeline that a failover has kept.
#[derive(Clone, Copy, Debug)]
pub struct TimelineCut {
    /// The cluster's id during that timeline.
    pub cluster_id: u64,
    /// Index of the entry.
    pub index: u64,
    /// Revision after the entry.
    pub revision: u64,
    /// Time of the entry, in milliseconds since 1970.
    pub stamp_ms: u64,
}

/// Reason why the member cannot feed an archive now. Another member may.
#[derive(Debug, Error)]
pub enum LogReadError {
    /// The member is in a state in which its log is not the cluster's.
    #[error("this member cannot send its log: {0}")]
    Unavailable(&'static str),
    /// The member is stopping.
    #[error("{}", Refusal::ShuttingDown)]
    Stopping,
    /// The log cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A read in the mailbox.
pub(crate) struct PendingLogRead {
    read: LogRead,
    reply: oneshot::Sender<Result<LogExcerpt, LogReadError>>,
}

impl PendingLogRead {
    /// Reads the entries, and replies. Runs on the core's thread.
    pub(crate) fn answer(self, replica: &mut Replica, machine: &Machine) {
        // The receiver is gone if the archiver is.
        let _ = self.reply.send(read_excerpt(self.read, replica, machine));
    }
}

fn read_excerpt(read: LogRead, replica: &mut Replica, machine: &Machine) -> Result<LogExcerpt, LogReadError> {
    if replica.is_installing() {
        return Err(LogReadError::Unavailable("it is installing a snapshot"));
    }
    if !machine.level().allows(Gate::TokenKey) {
        return Err(LogReadError::Unavailable("the cluster has not raised its release level yet"));
    }
    if machine.sites().succeeded_by.is_some() {
        return Err(LogReadError::Unavailable("another site has taken over"));
    }
    if machine.is_recovering() {
        return Err(LogReadError::Unavailable("the restored cluster has not begun yet"));
    }
    let applied = machine.applied().get();
    let first = if read.first == 0 { applied + 1 } else { read.first };
    replica.keep_for_archive(if read.first == 0 { applied } else { read.keep_after });
    let mut cuts = Vec::new();
    for ended in &machine.sites().breaks {
        // The new leaders' empty entries precede the failover's entry, and may have replaced entries of the old
        // timeline. There is at least one, and a failover to timeline T begins with the term T << 32.
        let index = replica.last_before_term(ended.index.get(), (ended.timeline.0 + 1) << 32)?;
        let (cluster_id, revision) = (ended.cluster_id, ended.revision.get());
        cuts.push(TimelineCut { cluster_id, index, revision, stamp_ms: ended.stamp_ms });
    }
    let last = applied.min(first.saturating_add(READ_ENTRIES_MAX - 1));
    Ok(LogExcerpt {
        first,
        entries: replica.raw_entries(first, last, READ_BYTES_MAX)?,
        oldest: replica.oldest_index(),
        cluster_id: machine.cluster_id(),
        applied,
        revision: machine.revision().get(),
        stamp_ms: machine.wall_ms(),
        digest: machine.digest_without_secrets(),
        cuts,
    })
}

impl Handle {
    /// Reads committed entries that this member has applied, without the keys that sign tokens. The mailbox does not
    /// limit these reads, so the door must. It checks the caller's rights, too.
    ///
    /// # Errors
    /// See [`LogReadError`].
    pub async fn read_log(&self, read: LogRead) -> Result<LogExcerpt, LogReadError> {
        if self.is_stopping() {
            return Err(LogReadError::Stopping);
        }
        let (reply, replied) = oneshot::channel();
        self.mailbox().put(MailboxMessage::ReadLog(PendingLogRead { read, reply }));
        let replied = tokio::time::timeout(READ_TIMEOUT, replied).await;
        let replied = replied.map_err(|_| LogReadError::Unavailable("it is stalled"))?;
        let mut excerpt = replied.map_err(|_| LogReadError::Stopping)??;
        if excerpt.cluster_id != self.local_member().cluster_id {
            return Err(LogReadError::Unavailable("a failover is in progress"));
        }
        for (index, entry) in (excerpt.first..=u64::MAX).zip(&mut excerpt.entries) {
            if entry.is_normal() {
                erase_token_keys(&mut entry.data)
                    .map_err(|error| StorageError::Unreadable { index, what: error.to_string() })?;
            }
        }
        Ok(excerpt)
    }
}

/// The field of `Batch` in `log.proto` that leads to changes of authentication. Decoding skips all others.
#[derive(Message)]
struct BatchOutline {
    #[prost(message, repeated, tag = "2")]
    proposals: Vec<ProposalOutline>,
}

#[derive(Message)]
struct ProposalOutline {
    #[prost(bytes = "bytes", optional, tag = "21")]
    auth: Option<Bytes>,
}

/// Replaces the keys in a batch of proposals by zeros. The lengths stay, because commands are rejected by them.
fn erase_token_keys(data: &mut Bytes) -> FormatResult<()> {
    if BatchOutline::decode(data.clone())?.proposals.iter().all(|proposal| proposal.auth.is_none()) {
        return Ok(());
    }
    let (stamp, mut proposals) = decode_batch(data.clone())?;
    let mut has_key = false;
    for proposal in &mut proposals {
        if let Command::Auth(
            AuthOp::Enable { secret } | AuthOp::RotateKey { secret } | AuthOp::DrawKey { secret },
        ) = &mut proposal.command
        {
            secret.0 = vec![0; secret.0.len()].into();
            has_key = true;
        }
    }
    if has_key {
        *data = encode_batch(stamp, &proposals);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::EntryStamp;
    use oarlock_types::auth::op::AuthSecret;
    use oarlock_types::{Caller, Proposal, ProposalId, Revision};

    fn batch(key: &'static [u8]) -> Bytes {
        let secret = || AuthSecret(Bytes::from_static(key));
        let commands = [
            Command::Compact { revision: Revision(7) },
            Command::Auth(AuthOp::Enable { secret: secret() }),
            Command::Auth(AuthOp::RotateKey { secret: secret() }),
            Command::Auth(AuthOp::DrawKey { secret: secret() }),
            Command::Auth(AuthOp::Disable),
        ];
        let proposals = commands.map(|command| Proposal {
            id: ProposalId::default(),
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Server,
            command,
        });
        encode_batch(EntryStamp::single(1_000), &proposals)
    }

    #[test]
    fn token_keys_are_erased_and_nothing_else_changes() {
        let mut data = batch(b"secret");
        erase_token_keys(&mut data).expect("a batch");
        assert_eq!(data, batch(&[0; 6]));
    }
}
