//! Passes an archiver's [reads of the log](crate::core::log_feed) to the core. The caller's thread then removes the keys that
//! sign login tokens: with one of them, a user who may make backups could act as any other.

use super::Handle;
use crate::core::log_feed::{LogExcerpt, LogRead, LogReadError};
use crate::core::log_format::{FormatResult, decode_batch, encode_batch};
use crate::shell::mailbox::MailboxMessage;
use crate::storage::StorageError;
use bytes::Bytes;
use oarlock_types::Command;
use oarlock_types::auth::AuthOp;
use prost::Message;
use std::time::Duration;
use tokio::sync::oneshot;

/// Time after which a read fails, because the core has ended or is stalled.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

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
        self.mailbox().put(MailboxMessage::ReadLog(read, reply));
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
