//! Checks the invitation of a member that wants to join, and explains refusals.

use humantime::format_duration;
use oarlock_types::MemberId;
use oarlock_types::command::{ClusterMember, Invitation, SecretHash};
use std::time::Duration;

/// A member that wants to join with an invitation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvitedMember {
    /// Hash of the secret in the invitation that the member presents.
    pub secret: SecretHash,
    /// Name of the member.
    pub name: String,
    /// Addresses for other members.
    pub peer_urls: Vec<String>,
}

/// Result of a successful check of an invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvitationMatch {
    /// The member may be added.
    New,
    /// The member was added before, and is still a learner with this id. It may not have received the reply.
    AlreadyAdded(MemberId),
}

impl InvitedMember {
    /// Finds the member's invitation and checks it.
    ///
    /// # Errors
    /// The reason why the member is not admitted, and a remedy.
    pub fn find_invitation(
        &self,
        invitations: &[Invitation],
        members: &[ClusterMember],
        now_ms: u64,
    ) -> Result<InvitationMatch, String> {
        let Some(invitation) = invitations.iter().find(|one| one.secret == self.secret) else {
            return Err(format!(
                "the invitation is not known here: it was withdrawn, a newer one took its place, or it ended long \
                 ago. {}",
                self.how_to_invite(&self.name)
            ));
        };
        let Invitation { name, peer_urls, until_ms, used_by, .. } = invitation;
        let user = members.iter().find(|member| member.node == *used_by);
        let is_same = self.name == *name && are_same_urls(&self.peer_urls, peer_urls);
        match user {
            Some(user) if user.learner && is_same => return Ok(InvitationMatch::AlreadyAdded(user.node)),
            Some(_) => return Err(self.already_used(name)),
            None if *used_by != MemberId(0) => {
                return Err(format!(
                    "the invitation was used by a member that was removed since. {}",
                    self.how_to_invite(name)
                ));
            }
            None => {}
        }
        if !invitation.is_open(now_ms) {
            let ago = Duration::from_secs(now_ms.saturating_sub(*until_ms) / 1000);
            return Err(format!(
                "the invitation expired {} ago. {}",
                format_duration(ago),
                self.how_to_invite(name)
            ));
        }
        if self.name != *name {
            return Err(format!(
                "the invitation is for a member named {name:?}, and this one is {:?}. Start it with --name {name}, \
                 or invite it under its own name",
                self.name
            ));
        }
        if !is_same {
            let (invited, own) = (peer_urls.join(","), self.peer_urls.join(","));
            return Err(format!(
                "the invitation is for a member at {invited}, and this one is at {own}. Start it with \
                 --initial-advertise-peer-urls {invited}, or invite it at its own peer URL"
            ));
        }
        let taken = members.iter().find(|member| member.peer_urls.iter().any(|url| peer_urls.contains(url)));
        if let Some(taken) = taken {
            return Err(format!(
                "member {} has the peer URL of this one, and joined in another way. Remove it, or start it there",
                taken.node
            ));
        }
        Ok(InvitationMatch::New)
    }

    /// Returns the reason for refusing an invitation that has been used.
    pub fn already_used(&self, name: &str) -> String {
        format!(
            "the invitation was used: {name:?} joined with it, and one admits one member. If that member lost its \
             data, run `oarlock member replace {name}`"
        )
    }

    fn how_to_invite(&self, name: &str) -> String {
        let urls = self.peer_urls.join(",");
        format!("Make another with `oarlock member invite {name} --peer-urls {urls}`")
    }
}

/// Returns true if both lists have the same addresses, in any order.
fn are_same_urls(one: &[String], other: &[String]) -> bool {
    one.len() == other.len() && one.iter().all(|url| other.contains(url))
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::site::SiteId;
    use std::slice::from_ref;

    fn joining(name: &str, url: &str) -> InvitedMember {
        let (name, peer_urls) = (name.to_owned(), vec![url.to_owned()]);
        InvitedMember { secret: SecretHash([1; 32]), name, peer_urls }
    }

    fn member(node: u64, url: &str, learner: bool) -> ClusterMember {
        ClusterMember {
            node: MemberId(node),
            name: String::new(),
            peer_urls: vec![url.to_owned()],
            client_urls: Vec::new(),
            learner,
            stay_learner: false,
            version: String::new(),
            site: SiteId(0),
        }
    }

    #[test]
    fn each_refusal_has_its_own_sentence() {
        let InvitedMember { secret, name, peer_urls } = joining("n4", "http://a:1");
        let open =
            Invitation { secret, name, peer_urls, until_ms: 60_000, used_by: MemberId(0), site: SiteId(0) };
        let used = Invitation { used_by: MemberId(4), ..open.clone() };
        let right = joining("n4", "http://a:1");
        assert_eq!(right.find_invitation(from_ref(&open), &[], 59_999), Ok(InvitationMatch::New));
        let again = right.find_invitation(from_ref(&used), &[member(4, "http://a:1", true)], 90_000);
        assert_eq!(again, Ok(InvitationMatch::AlreadyAdded(MemberId(4))), "also when it has expired since");
        let other = InvitedMember { secret: SecretHash([2; 32]), ..right.clone() };
        for (joining, invitation, members, now_ms, why) in [
            (&other, &open, Vec::new(), 0, "is not known here"),
            (&right, &used, vec![member(4, "http://a:1", false)], 0, "member replace n4"),
            (&joining("n5", "http://a:1"), &used, vec![member(4, "http://a:1", true)], 0, "was used: \"n4\""),
            (&right, &used, Vec::new(), 0, "was removed since"),
            (
                &right,
                &open,
                Vec::new(),
                180_000,
                "expired 2m ago. Make another with `oarlock member invite n4",
            ),
            (&joining("n5", "http://a:1"), &open, Vec::new(), 0, "Start it with --name n4"),
            (&joining("n4", "http://b:1"), &open, Vec::new(), 0, "--initial-advertise-peer-urls http://a:1"),
            (&right, &open, vec![member(7, "http://a:1", false)], 0, "joined in another way"),
        ] {
            let refused = joining.find_invitation(from_ref(invitation), &members, now_ms);
            let refused = refused.expect_err(why);
            assert!(refused.contains(why), "{why}: {refused}");
        }
    }
}
