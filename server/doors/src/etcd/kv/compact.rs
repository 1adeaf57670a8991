//! Compaction of the history. A client can wait until the disk space is reclaimed.

use crate::etcd::door::{EtcdCaller, EtcdDoor};
use crate::etcd::errors;
use oarlock_node::core::request::{MemberReply, MemberRequest, WriteRequest};
use oarlock_proto::etcd::etcdserverpb::CompactionRequest;
use oarlock_types::{Command, Revision};
use std::time::Duration;
use tonic::Status;

/// First pause between two checks whether the space is reclaimed. Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// Longest pause between two checks.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Compacts the history below a revision. With `physical`, returns only when this member has reclaimed the space. The
/// other members do so at their own pace, as in etcd.
///
/// # Errors
/// The member refuses the request; the status is etcd's error.
pub async fn compact(
    door: &EtcdDoor,
    client: &EtcdCaller,
    request: CompactionRequest,
) -> Result<Revision, Status> {
    let Ok(revision) = u64::try_from(request.revision) else {
        return Err(errors::COMPACTED.into());
    };
    let command = Command::Compact { revision: Revision(revision) };
    let current = match door.ask(client, MemberRequest::Write(WriteRequest::of(command))).await? {
        MemberReply::Written(reply) => reply.revision,
        other => return Err(errors::unexpected(&other)),
    };
    if request.physical {
        reclaimed(door, client, Revision(revision)).await?;
    }
    Ok(current)
}

async fn reclaimed(door: &EtcdDoor, client: &EtcdCaller, mark: Revision) -> Result<(), Status> {
    let mut pause = FIRST_PAUSE;
    loop {
        let answer = door.ask(client, MemberRequest::Status).await?;
        let MemberReply::Status(status) = answer else {
            return Err(errors::unexpected(&answer));
        };
        if status.compacted >= mark && status.reclaimed {
            return Ok(());
        }
        tokio::time::sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}
