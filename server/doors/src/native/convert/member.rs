//! Conversion of members, invitations and the member's status.

use super::outcome::{Out, answer, unexpected};
use super::{Form, invalid};
use crate::native::errors;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::{
    AdminRequest, MemberReply, MemberStatus, PeerProgress, RaftRole, UpgradeBlocker, UpgradeStatus,
};
use oarlock_proto::v1;
use oarlock_types::MemberId;
use oarlock_types::command::{ClusterMember, Invitation, QueryReply, ReplyBody};
use oarlock_types::site::{SiteId, SiteRecord};

/// Largest number of addresses of a member.
const URLS_MAX: usize = 16;
/// Largest size of an address or a name, in bytes.
const TEXT_BYTES_MAX: usize = 1024;

/// Converts a member's id that must not be zero.
pub fn id(id: u64) -> Form<MemberId> {
    match id {
        0 => Err(invalid("the member id is 0, which names none")),
        _ => Ok(MemberId(id)),
    }
}

/// Converts a request to add a member.
pub fn add(request: v1::AddMemberRequest, site: SiteId) -> Form<AdminRequest> {
    if request.name.len() > TEXT_BYTES_MAX {
        return Err(invalid(format!("the name is longer than {TEXT_BYTES_MAX} bytes")));
    }
    Ok(AdminRequest::AddMember {
        peer_urls: peer_urls(request.peer_urls)?,
        name: request.name,
        stay_learner: request.stay_learner,
        site,
    })
}

/// Validates the URLs at which other members reach a member.
pub fn peer_urls(urls: Vec<String>) -> Form<Vec<String>> {
    if urls.is_empty() || urls.len() > URLS_MAX {
        return Err(invalid(format!("there are {} peer URLs; give 1 to {URLS_MAX}", urls.len())));
    }
    for url in &urls {
        if url.len() > TEXT_BYTES_MAX {
            return Err(invalid(format!("a peer URL is longer than {TEXT_BYTES_MAX} bytes")));
        }
        let form = url.parse::<http::Uri>().ok();
        let scheme = form.as_ref().and_then(http::Uri::scheme_str);
        if !matches!(scheme, Some("http" | "https")) || form.is_none_or(|uri| uri.port_u16().is_none()) {
            let forms = "http://host:port or https://host:port";
            return Err(invalid(format!("peer URL {url:?} is not of the form {forms}")));
        }
    }
    Ok(urls)
}

/// Converts a member for a response.
pub fn member(member: ClusterMember, sites: &SiteRecord) -> v1::Member {
    v1::Member {
        site: sites.name(member.site).to_owned(),
        id: member.node.get(),
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        learner: member.learner,
        version: member.version,
    }
}

/// Converts members for a response.
pub fn members(list: Vec<ClusterMember>, sites: &SiteRecord) -> Vec<v1::Member> {
    list.into_iter().map(|one| member(one, sites)).collect()
}

/// Converts the reply to a query for the members.
pub fn list(response: MemberReply, sites: &SiteRecord) -> Out<v1::ListMembersResponse> {
    let (header, answer) = answer(response, "a list of members")?;
    match answer {
        QueryReply::Members(list) => {
            Ok(v1::ListMembersResponse { header: Some(header), members: members(list, sites) })
        }
        _ => Err(errors::internal("a list of members was answered with something else")),
    }
}

/// Converts the reply to a query for invitations, and leaves out those that can no longer be used.
pub fn open_invitations(response: MemberReply, sites: &SiteRecord) -> Out<v1::ListInvitationsResponse> {
    let (header, answer) = answer(response, "a list of invitations")?;
    let QueryReply::Invitations(all) = answer else {
        return Err(errors::internal("a list of invitations was answered with something else"));
    };
    let now_ms = now_ms();
    let open = all.into_iter().filter(|one| one.is_open(now_ms));
    let invitations = open.map(|Invitation { name, peer_urls, until_ms, site, .. }| v1::Invitation {
        site: sites.name(site).to_owned(),
        name,
        peer_urls,
        valid_for_ms: until_ms - now_ms,
    });
    Ok(v1::ListInvitationsResponse { header: Some(header), invitations: invitations.collect() })
}

/// Converts the reply to a change of the membership. Returns the id of the added member, or zero, and all
/// members.
pub fn changed(response: MemberReply, sites: &SiteRecord) -> Out<(MemberId, Vec<v1::Member>)> {
    match response {
        MemberReply::Members { added, members: list } => Ok((added, members(list, sites))),
        MemberReply::Written(reply) => match reply.body {
            ReplyBody::Members(list) => Ok((MemberId(0), members(list, sites))),
            ReplyBody::Done => Ok((MemberId(0), Vec::new())),
            _ => Err(errors::internal("a change of the members was answered with something else")),
        },
        other => Err(unexpected("a change of the members", &other)),
    }
}

/// Returns the member's status from the reply.
pub fn status(response: MemberReply) -> Out<Box<MemberStatus>> {
    match response {
        MemberReply::Status(status) => Ok(status),
        other => Err(unexpected("a question for the status", &other)),
    }
}

/// Converts the status for a response, without the process's part: version, name, uptime and memory.
pub fn status_response(status: MemberStatus) -> v1::StatusResponse {
    v1::StatusResponse {
        header: None,
        role: role(status.role).into(),
        leader_id: status.leader.get(),
        committed_index: status.committed,
        applied_index: status.applied,
        durable_index: status.durable,
        first_index: status.first,
        last_index: status.last,
        compacted_revision: status.compacted.get(),
        state_bytes: status.state_bytes,
        log_bytes: status.log_bytes,
        overlay_bytes: status.overlay_bytes,
        sessions: status.sessions,
        watches: status.watches,
        digest: format!("{:032x}", status.digest),
        peers: status.peers.into_iter().map(progress).collect(),
        upgrade: Some(upgrade(status.upgrade)),
        ..v1::StatusResponse::default()
    }
}

fn upgrade(upgrade: UpgradeStatus) -> v1::Upgrade {
    let blocker = |one: UpgradeBlocker| {
        let (member_id, member_name) = match &one {
            UpgradeBlocker::Hold { .. } => (0, String::new()),
            UpgradeBlocker::Old { node, name, .. } | UpgradeBlocker::Silent { node, name } => {
                (node.get(), name.clone())
            }
        };
        v1::Hindrance { member_id, member_name, reason: one.to_string() }
    };
    v1::Upgrade {
        level: upgrade.level.get(),
        program_level: upgrade.known.get(),
        held_for: upgrade.held_for,
        waits_for: upgrade.blockers.into_iter().map(blocker).collect(),
    }
}

fn role(role: RaftRole) -> v1::status_response::Role {
    match role {
        RaftRole::Follower => v1::status_response::Role::Follower,
        RaftRole::Candidate => v1::status_response::Role::Candidate,
        RaftRole::Leader => v1::status_response::Role::Leader,
        RaftRole::Learner => v1::status_response::Role::Learner,
    }
}

fn progress(peer: PeerProgress) -> v1::PeerProgress {
    v1::PeerProgress {
        id: peer.node.get(),
        matched_index: peer.matched,
        recently_active: peer.active,
        receiving_snapshot: peer.snapshot,
    }
}
