//! Periodic tasks of a member. Like doors, they make their requests through the mailbox.

use super::background::BackgroundQueue;
use super::peer_events::MemberInbox;
use crate::core::io::CoreInput;
use crate::core::peer_memory::OverruleOrder;
use crate::core::request::{MemberReply, MemberRequest, WriteRequest};
use crate::shell::handle::Handle;
use crate::shell::lifecycle::{MemoryFile, take_overrule_order, update_first_members};
use oarlock_base::observe::Metrics;
use oarlock_types::{Caller, Command};
use slog::{Logger, error, info, warn};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const STATUS_EVERY: Duration = Duration::from_secs(1);
const SAVE_AGAIN_EVERY: Duration = Duration::from_secs(5);
/// Pause between two measurements of disk space. It is so short that clients cannot fill a small disk in between.
const DISK_EVERY: Duration = Duration::from_millis(200);
/// Pause between two checks whether a leader is known. It is short because the list of members contains no client
/// addresses of this member until they are published.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Pause before the next attempt, after the cluster has not accepted the command.
const PUBLISH_PAUSE: Duration = Duration::from_millis(500);

/// Updates [`Handle::status_now`] once a second, and logs the beginning and the end of each conflict.
pub(super) async fn watch_status(handle: Handle, inbox: Arc<MemberInbox>, data_dir: String, logger: Logger) {
    let name = &handle.local_member().name;
    loop {
        if let Ok(MemberReply::Status(mut status)) =
            handle.call_as(&Caller::Server, MemberRequest::Status).await
        {
            status.conflicts.extend(inbox.conflicts.current());
            let before = handle.status_now();
            for ended in before.conflicts.iter().filter(|conflict| !status.conflicts.contains(conflict)) {
                info!(logger, "a conflict has ended"; "was" => ended.finding(name, &data_dir).says);
            }
            for begun in status.conflicts.iter().filter(|conflict| !before.conflicts.contains(conflict)) {
                let finding = begun.finding(name, &data_dir);
                error!(logger, "conflict with another process"; "advice" => finding.remedy, "what" => finding.says);
            }
            handle.publish_status(*status);
        }
        tokio::time::sleep(STATUS_EVERY).await;
    }
}

/// Passes an order of `oarlock member overrule` to the core, if the data directory has one.
pub(super) fn pass_overrule_order(handle: &Handle, data_dir: &Path, logger: &Logger) {
    if let Some(order) = take_overrule_order(data_dir) {
        warn!(logger, "an operator overrules this member's accusers"; "accepts_data_loss" => order == OverruleOrder::AcceptDataLoss);
        handle.mailbox().put_own(CoreInput::Overrule(order));
    }
}

/// Looks for such an order once a second.
pub(super) async fn watch_overrule_orders(handle: Handle, data_dir: PathBuf, logger: Logger) {
    loop {
        tokio::time::sleep(STATUS_EVERY).await;

        let handle = handle.clone();
        let data_dir = data_dir.clone();
        let logger = logger.clone();
        // A slow disk must not delay the sockets.
        drop(tokio::task::spawn_blocking(move || pass_overrule_order(&handle, &data_dir, &logger)).await);
    }
}

/// Keeps a list of the members outside of the state, for a start at which the state cannot be read.
pub(super) async fn save_members(handle: Handle, data_dir: PathBuf) {
    let mut saved = Vec::new();
    loop {
        tokio::time::sleep(STATUS_EVERY).await;
        let members = handle.status_now().members.clone();
        if members == saved {
            continue;
        }

        // A failure, as on a full disk, is made up for later.
        let data_dir = data_dir.clone();
        let update = move || update_first_members(&members, &data_dir).map(|()| members);
        if let Ok(Ok(members)) = tokio::task::spawn_blocking(update).await {
            saved = members;
        }
    }
}

/// Makes up for a failure to save what this member knows of the others, as on a full disk.
pub(super) async fn save_peer_memory(memory: Arc<MemoryFile>) {
    loop {
        tokio::time::sleep(SAVE_AGAIN_EVERY).await;
        let memory = memory.clone();
        // The first failure is in the log.
        drop(tokio::task::spawn_blocking(move || memory.save()).await);
    }
}

/// Reports the free disk space to the core.
pub(super) async fn watch_disk(
    handle: Handle,
    metrics: Metrics,
    background: BackgroundQueue,
    data_dir: PathBuf,
) {
    loop {
        // If a file system does not report its free space, assume that there is some. Writes fail when it is full.
        if let Ok(left) = fs4::available_space(&data_dir) {
            metrics.disk_left.store(left, Relaxed);
            // A disk with free bytes may still be full, for example if it has no inodes left.
            let left = if background.waits_for_space() { 0 } else { left };
            handle.mailbox().put_own(CoreInput::DiskSpace { left });
        }
        tokio::time::sleep(DISK_EVERY).await;
    }
}

/// Publishes this member's name, client addresses and version if the list of members differs, at most once per start.
pub(super) async fn publish(handle: Handle, logger: Logger) {
    let identity = handle.local_member().clone();
    let client_urls = &identity.client_urls;
    loop {
        let status = handle.status_now();
        let known = status.members.iter().find(|member| member.node == identity.node);
        let is_current = known.is_some_and(|member| {
            (&member.name, &*member.version, &member.client_urls)
                == (&identity.name, identity.version, client_urls)
        });
        if is_current {
            // The state may be behind the log, in which the previous start may have published something else.
            tokio::time::sleep(STATUS_EVERY).await;
            continue;
        }
        // A new member finds itself in the list of members once it has caught up.
        if known.is_some() && handle.is_ready() {
            let command = Command::PublishMember {
                node: identity.node,
                name: identity.name.clone(),
                client_urls: client_urls.clone(),
                version: identity.version.to_owned(),
            };
            if handle.call_as(&Caller::Server, MemberRequest::Write(WriteRequest::of(command))).await.is_ok()
            {
                info!(logger, "published"; "client_urls" => client_urls.join(","));
                return;
            }
            tokio::time::sleep(PUBLISH_PAUSE).await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
