//! Removes and replaces members. A member that is asked to remove itself may end before it replies, so these functions
//! then ask the others for the outcome.

use oarlock_client::wire::{Member, NewInvitation};
use oarlock_client::{Client, Error};
use std::time::Duration;

/// Pause between two looks at the members, after a request without a reply.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// The member that takes the place of another. An empty name and empty URLs mean those of the other.
pub struct MemberSuccessor {
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Lifetime of its invitation.
    pub valid_for: Duration,
}

/// Removes a member, and returns the remaining ones.
pub async fn remove(client: &Client, id: u64, timeout: Duration) -> Result<Vec<Member>, Error> {
    match client.remove_member(id).await {
        Err(unknown @ Error::Unknown { .. }) => members_without(client, id, timeout).await.ok_or(unknown),
        known => known,
    }
}

/// Removes a member, and invites its successor.
pub async fn replace(
    client: &Client,
    id: u64,
    successor: MemberSuccessor,
    timeout: Duration,
) -> Result<NewInvitation, Error> {
    let MemberSuccessor { name, peer_urls, valid_for } = successor;
    let old = client.members().await?.into_iter().find(|member| member.id == id);
    let unknown = match client.replace_member(id, name.clone(), peer_urls, valid_for).await {
        Err(unknown @ Error::Unknown { .. }) => unknown,
        known => return known,
    };
    if members_without(client, id, timeout).await.is_none() {
        return Err(unknown);
    }

    // The invitation exists, but its secret was lost with the reply. A new one with the same name takes its place.
    let name = if name.is_empty() { old.map(|old| old.name).unwrap_or_default() } else { name };
    let lost =
        client.invitations().await?.into_iter().find(|invitation| invitation.name == name).ok_or(unknown)?;
    if lost.site.is_empty() {
        client.invite_member(lost.name, lost.peer_urls, valid_for).await
    } else {
        client.invite_member_at(lost.site, lost.name, lost.peer_urls, valid_for).await
    }
}

/// Waits until a member is gone, and returns the others; `None` if it is still listed after the timeout.
async fn members_without(client: &Client, id: u64, timeout: Duration) -> Option<Vec<Member>> {
    let removed = async {
        loop {
            match client.members().await {
                Ok(members) if members.iter().all(|member| member.id != id) => return members,
                _ => tokio::time::sleep(CHECK_EVERY).await,
            }
        }
    };
    tokio::time::timeout(timeout, removed).await.ok()
}
