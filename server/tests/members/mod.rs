//! Stops members that run in the test's process.

use oarlock_node::core::request::{AdminRequest, MemberRequest, RaftRole};
use oarlock_node::shell::runtime::ExitReason;
use oarlock_server::start::RunningServer;
use oarlock_types::Caller;
use oarlock_wait::{eventually, finished, wait_for_value};

/// Stops one member.
pub async fn stop(mut member: RunningServer) -> ExitReason {
    member.node.shut_down();
    let ending = finished("the member stops", member.node.ended()).await;
    member.close(ending).await
}

/// Waits until one of the members leads, and returns its position.
pub async fn leader(members: &[RunningServer]) -> usize {
    let leads = |member: &RunningServer| member.node.handle().status_now().role == RaftRole::Leader;
    wait_for_value(async || members.iter().position(leads), Option::is_some).await.expect("somebody leads")
}

/// Stops a whole cluster. The leader first removes the others, because only a single voter stops without waiting for a
/// successor, which takes two election timeouts.
pub async fn stop_all(members: Vec<RunningServer>) {
    let handle = members[leader(&members).await].node.handle().clone();
    let own = handle.local_member().node;
    let mut others: Vec<_> =
        handle.status_now().members.iter().map(|member| member.node).filter(|node| *node != own).collect();

    // Stopped members come first, so that a quorum remains.
    others.sort_by_key(|node| members.iter().any(|member| member.node.handle().local_member().node == *node));
    for node in others {
        eventually("the member is removed", async || {
            let _ =
                handle.call_as(&Caller::Server, MemberRequest::Admin(AdminRequest::RemoveMember(node))).await;
            handle.status_now().members.iter().all(|member| member.node != node)
        })
        .await;
    }

    for member in members {
        stop(member).await;
    }
}
