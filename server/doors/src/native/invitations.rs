//! Invitations. An administrator creates them, and a new member joins the cluster with an invitation's secret.

use super::convert::{Form, invalid, member, outcome};
use super::door::NativeDoor;
use super::errors::{self, status};
use super::sites::site_of_new_member;
use oarlock_base::config::{JoinSecret, JoinToken, Url, sha256, texts};
use oarlock_base::net::remote;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::{AdminRequest, Consistency, InvitedMember, MemberRequest, WriteRequest};
use oarlock_proto::v1;
use oarlock_types::command::{ClusterMember, InvitationOp, NewInvitation, QueryReply, SecretHash};
use oarlock_types::limits::INVITATION_MS_MAX;
use oarlock_types::site::SiteId;
use oarlock_types::{Caller, Command, Query};
use tonic::Status;

/// Default validity of an invitation in milliseconds.
const VALID_FOR_MS: u64 = 3_600_000;
/// Largest number of client URLs in an invitation. The new member needs one that answers.
const CLIENT_URLS_MAX: usize = 8;

/// Creates an invitation for a new member.
pub async fn invite(
    door: &NativeDoor,
    request: v1::InviteMemberRequest,
) -> Result<v1::NewInvitation, Status> {
    let v1::InviteMemberRequest { name, peer_urls, valid_for_ms, site } = request;
    let host = InvitingMember::find(door).await.map_err(|refusal| door.refuse(refusal))?;
    let site = site_of_new_member(door, &site).await.map_err(status)?;
    let (invite, secret) =
        form(name, peer_urls, valid_for_ms, site).map_err(|refusal| door.refuse(refusal))?;
    let command = Command::Invitation(InvitationOp::Invite(invite.clone()));
    door.ask(MemberRequest::Write(WriteRequest::of(command)))
        .await
        .and_then(outcome::done)
        .map_err(status)?;
    Ok(host.invitation(door, invite, secret).await)
}

/// Removes a member and creates an invitation for its successor. Also returns the remaining members.
pub async fn replace(
    door: &NativeDoor,
    request: v1::ReplaceMemberRequest,
) -> Result<(v1::NewInvitation, Vec<v1::Member>), Status> {
    let v1::ReplaceMemberRequest { id, mut name, mut peer_urls, valid_for_ms } = request;
    let node = member::id(id).map_err(|refusal| door.refuse(refusal))?;
    let host = InvitingMember::find(door).await.map_err(|refusal| door.refuse(refusal))?;
    let mut site = SiteId::default();
    if let Some(former) = door.handle().status_now().members.iter().find(|member| member.node == node) {
        site = former.site;
        if name.is_empty() {
            name.clone_from(&former.name);
        }
        if peer_urls.is_empty() {
            peer_urls.clone_from(&former.peer_urls);
        }
    }
    let (successor, secret) =
        form(name, peer_urls, valid_for_ms, site).map_err(|refusal| door.refuse(refusal))?;
    let admin = AdminRequest::ReplaceMember { node, successor: successor.clone() };
    let (_, members) =
        door.ask_with_sites(MemberRequest::Admin(admin), member::changed).await.map_err(status)?;
    Ok((host.invitation(door, successor, secret).await, members))
}

/// Adds an invited member. The request needs no user, because the invitation's secret authorizes it. Returns
/// the new member and all members.
pub async fn join(
    door: &NativeDoor,
    request: v1::JoinRequest,
) -> Result<(v1::Member, Vec<v1::Member>), Status> {
    let peer_urls = member::peer_urls(request.peer_urls).map_err(|refusal| door.refuse(refusal))?;
    let secret = <[u8; 16]>::try_from(request.secret.as_ref());
    let secret = secret.map_err(|_| door.refuse(invalid("an invitation's secret has 16 bytes")))?;
    let joining =
        InvitedMember { secret: SecretHash(JoinSecret(secret).hash()), name: request.name, peer_urls };
    if request.cluster_id != door.handle().local_member().cluster_id {
        let reason = "the invitation is of another cluster than the one that is here now. Make one here with `oarlock \
                      member invite`, or start the new member with the invitation of this cluster";
        return Err(refuse_invitation(door, &joining, reason.to_owned()));
    }
    let _place = door.queue_login().map_err(status)?;
    // This check keeps invalid requests away from the leader, which checks the invitation again.
    let (invitations, members) = read_invitations_and_members(door).await.map_err(status)?;
    joining
        .find_invitation(&invitations, &members, now_ms())
        .map_err(|reason| refuse_invitation(door, &joining, reason))?;
    let peer_urls = joining.peer_urls.clone();
    let joined =
        door.ask_with_sites(MemberRequest::Admin(AdminRequest::Join(joining)), member::changed).await;
    let (_, members) = joined.map_err(status)?;
    let is_it = |member: &&v1::Member| peer_urls.iter().all(|url| member.peer_urls.contains(url));
    match members.iter().find(is_it).cloned() {
        Some(member) => Ok((member, members)),
        None => Err(status(errors::internal("the new member is not among the members"))),
    }
}

fn refuse_invitation(door: &NativeDoor, joining: &InvitedMember, reason: String) -> Status {
    if let Some(audit) = door.handle().audit_log() {
        audit.bad_invitation(remote::address(), joining, reason.clone());
    }
    status(errors::denied(reason))
}

/// Reads invitations and members on behalf of the server, because the caller has no permissions.
async fn read_invitations_and_members(
    door: &NativeDoor,
) -> Result<(Vec<oarlock_types::command::Invitation>, Vec<ClusterMember>), v1::Error> {
    let ask = |query, consistency| async move {
        let read = MemberRequest::Read { query, consistency, timeout_ms: 0 };
        let told = door.handle().call_as(&Caller::Server, read).await.map_err(|refusal| door.error(&refusal));
        told.and_then(|told| outcome::answer(told, "a question about invitations")).map(|(_, answer)| answer)
    };
    let invitations = ask(Query::Invitations, Consistency::Linearizable).await?;
    match (invitations, ask(Query::Members, Consistency::Serializable).await?) {
        (QueryReply::Invitations(invitations), QueryReply::Members(members)) => Ok((invitations, members)),
        _ => Err(errors::internal("a question about invitations was answered with something else")),
    }
}

/// Creates an invitation from the fields of a request, with a new secret.
fn form(
    name: String,
    peer_urls: Vec<String>,
    valid_for_ms: u64,
    site: SiteId,
) -> Form<(NewInvitation, JoinSecret)> {
    let name = name.trim().to_owned();
    if name.is_empty() || name.contains(['=', ',']) || name.contains(char::is_control) {
        return Err(invalid(format!(
            "the name {name:?} cannot be a member's: it has no = or , and is not empty"
        )));
    }
    let peer_urls = member::peer_urls(peer_urls)?;
    // Normalized as in the configuration of the new member.
    let peer_urls =
        Url::parse_list("peer-urls", &peer_urls.join(",")).map_err(|error| invalid(error.to_string()))?;
    let valid_for_ms = if valid_for_ms == 0 { VALID_FOR_MS } else { valid_for_ms };
    if valid_for_ms > INVITATION_MS_MAX {
        return Err(invalid("an invitation is good for a week at most"));
    }
    let secret = JoinSecret::generate();
    let hash = SecretHash(secret.hash());
    Ok((NewInvitation { name, peer_urls: texts(&peer_urls), secret: hash, valid_for_ms, site }, secret))
}

/// Client URLs at which a new member can join, and the hash of the certificate authority that it must trust
/// there.
struct InvitingMember {
    client_urls: Vec<Url>,
    authority: Option<[u8; 32]>,
}

impl InvitingMember {
    async fn find(door: &NativeDoor) -> Form<Self> {
        let authority = door.authority().await;
        let identity = door.handle().local_member();
        let status = door.handle().status_now();
        let others = status.members.iter().filter(|member| member.node != identity.node);
        let others = others.flat_map(|member| &member.client_urls);
        let is_alone = authority.as_ref().is_some_and(|authority| authority.is_own);
        let all = identity.client_urls.iter().chain(others.filter(|_| !is_alone));
        let mut client_urls: Vec<Url> =
            all.filter_map(|url| Url::parse("advertise-client-urls", url).ok()).collect();
        // The secret must not be sent unencrypted if an HTTPS URL exists.
        if client_urls.iter().any(Url::is_secure) {
            client_urls.retain(Url::is_secure);
        }
        client_urls.truncate(CLIENT_URLS_MAX);
        if client_urls.is_empty() {
            let what = "a new member could not reach any member: none tells where it serves clients. Set \
                        --advertise-client-urls";
            return Err(invalid(what));
        }
        let is_secure = client_urls[0].is_secure();
        let authority = authority.filter(|_| is_secure).map(|one| sha256(&one.certificate));
        Ok(Self { client_urls, authority })
    }

    async fn invitation(
        self,
        door: &NativeDoor,
        invite: NewInvitation,
        secret: JoinSecret,
    ) -> v1::NewInvitation {
        let NewInvitation { name, peer_urls, secret: _, valid_for_ms, site } = invite;
        let site = door.site_record().await.map(|sites| sites.name(site).to_owned()).unwrap_or_default();
        let token = JoinToken {
            cluster_id: door.handle().local_member().cluster_id,
            name: name.clone(),
            peer_urls: Url::parse_list("peer-urls", &peer_urls.join(",")).unwrap_or_default(),
            client_urls: self.client_urls,
            authority: self.authority,
            secret,
        };
        v1::NewInvitation {
            join_token: token.to_text(),
            client_urls: texts(&token.client_urls),
            unknown_authority: token.authority.is_none() && token.client_urls[0].is_secure(),
            invitation: Some(v1::Invitation { name, peer_urls, valid_for_ms, site }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Authenticator;
    use crate::native::door::NativeLimits;
    use futures::FutureExt;
    use oarlock_node::shell::handle::{Handle, LocalMember};
    use oarlock_node::shell::mailbox::MailboxLimits;

    #[tokio::test]
    async fn a_crowd_of_strangers_at_one_address_is_short() {
        // This node never replies.
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let door =
            NativeDoor::new(handle.clone(), NativeLimits::default(), None, Authenticator::for_tests(handle));
        let request = v1::JoinRequest {
            secret: vec![7; 16].into(),
            peer_urls: vec!["http://10.0.0.4:2380".into()],
            ..Default::default()
        };
        let mut crowd = Vec::new();
        let refused = loop {
            let mut joining = Box::pin(join(&door, request.clone()));
            match joining.as_mut().now_or_never() {
                Some(answer) => break answer.expect_err("nobody has invited it"),
                None => crowd.push(joining),
            }
            assert!(crowd.len() < 1_000, "nobody is refused");
        };
        assert!(!crowd.is_empty() && refused.message().contains("nothing was done"), "{refused}");
        crowd.pop();
        assert!(join(&door, request).now_or_never().is_none(), "somebody gave up, and there is a place");
    }
}
