//! Stored invitations. The leader checks an invitation before it proposes the membership change, and the entry with
//! that change marks the invitation as used.
//!
//! An invitation ends at a wall time: it is a secret that must not stay valid while the cluster is down.

use super::{membership, sites};
use crate::codec::{Codec, RecordReader, RecordWriter};
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{
    ClusterMember, Invitation, InvitationEffect, InvitationOp, MembershipObstacle, NewInvitation, Rejection,
    SecretHash,
};
use oarlock_types::ids::MemberId;
use oarlock_types::limits::INVITATIONS_MAX;
use oarlock_types::site::SiteId;
use std::ops::ControlFlow;

/// Format of an invitation to the first site.
const FORMAT: u8 = 1;
/// Format of an invitation to another site, whose id ends the record.
const FORMAT_WITH_SITE: u8 = 2;

fn encode(invitation: &Invitation) -> Bytes {
    let Invitation { name, peer_urls, secret, until_ms, used_by, site } = invitation;
    let has_site = *site != SiteId(0);
    let mut writer = RecordWriter::new(if has_site { FORMAT_WITH_SITE } else { FORMAT }, 128);
    writer.text(name);
    peer_urls.write(&mut writer);
    writer.raw(&secret.0);
    writer.number(*until_ms);
    writer.number(used_by.get());
    if has_site {
        site.write(&mut writer);
    }
    writer.finish()
}

fn decode(record: &Bytes) -> Invitation {
    let has_site = record.first() == Some(&FORMAT_WITH_SITE);
    let mut reader =
        RecordReader::new("invitation", if has_site { FORMAT_WITH_SITE } else { FORMAT }, record);
    let invitation = Invitation {
        name: reader.text(),
        peer_urls: Vec::read(&mut reader),
        secret: SecretHash(reader.array()),
        until_ms: reader.number(),
        used_by: MemberId(reader.number()),
        site: if has_site { SiteId::read(&mut reader) } else { SiteId(0) },
    };
    reader.end();
    invitation
}

/// Returns the invitations, ordered by name, including those that ended recently.
pub(crate) fn all(view: &dyn View) -> Vec<Invitation> {
    let (from, to) = keys::INVITATION_SPAN;
    let mut all = Vec::new();
    view.scan(from, to, false, &mut |_, record| {
        all.push(decode(record));
        ControlFlow::Continue(())
    });
    all
}

/// Executes a change of invitations. Returns all invitations.
pub(crate) fn execute(
    overlay: &mut EntryOverlay<'_>,
    op: &InvitationOp,
) -> Result<Vec<Invitation>, Rejection> {
    let now_ms = overlay.wall_ms();
    match op {
        InvitationOp::Invite(invite) => {
            sites::check_site_exists(&sites::load(overlay), invite.site)?;
            invite.check(&membership::all(overlay), &all(overlay), now_ms)?;
            store_invitation(overlay, invite, now_ms);
        }
        InvitationOp::Withdraw { name } => {
            let key = keys::invitation(name);
            if !overlay.get(&key).is_some_and(|record| decode(&record).is_open(now_ms)) {
                let reason = format!(
                    "no invitation for {name:?} is open; `oarlock member invitations` lists those that are"
                );
                return Err(Rejection::MembershipRefused {
                    obstacle: MembershipObstacle::NoSuchMember,
                    reason,
                });
            }
            overlay.delete(key);
        }
        InvitationOp::Forget => delete_expired(overlay, now_ms),
    }
    Ok(all(overlay))
}

/// Applies the effect of a membership change on invitations. Returns all invitations if one changed.
pub(crate) fn apply_membership_change(
    overlay: &mut EntryOverlay<'_>,
    invited: &InvitationEffect,
    put: &[ClusterMember],
) -> Option<Vec<Invitation>> {
    match invited {
        InvitationEffect::None => return None,
        InvitationEffect::Used(secret) => {
            let used = all(overlay).into_iter().find(|one| one.secret == *secret);
            let added = put.iter().find(|member| member.learner);
            if let Some((mut used, added)) = used.zip(added) {
                used.used_by = added.node;
                overlay.put(keys::invitation(&used.name), encode(&used));
            }
        }
        InvitationEffect::InviteSuccessor { invite, stamp_ms } => {
            // The entry has no log time. With a single time, its stamp counts like that of proposals.
            if overlay.counters.separate_wall_ms.is_none() {
                overlay.counters.log_ms = overlay.counters.log_ms.max(*stamp_ms);
            }
            let now_ms = overlay.counters.separate_wall_ms.map_or(overlay.log_ms(), |_| *stamp_ms);
            store_invitation(overlay, invite, now_ms);
        }
    }
    Some(all(overlay))
}

/// Deletes all invitations, because they were for another cluster.
pub(crate) fn clear(overlay: &mut EntryOverlay<'_>) {
    for invitation in all(overlay) {
        overlay.delete(keys::invitation(&invitation.name));
    }
}

fn store_invitation(overlay: &mut EntryOverlay<'_>, invite: &NewInvitation, now_ms: u64) {
    delete_expired(overlay, now_ms);
    // Used and ended invitations are deleted first to make room.
    let mut others = all(overlay);
    others.retain(|one| one.name != invite.name);
    others.sort_by_key(|one| (one.is_open(now_ms), one.until_ms));
    for dropped in others.iter().take((others.len() + 1).saturating_sub(INVITATIONS_MAX)) {
        overlay.delete(keys::invitation(&dropped.name));
    }
    overlay.put(keys::invitation(&invite.name), encode(&invite.at(now_ms)));
}

fn delete_expired(overlay: &mut EntryOverlay<'_>, now_ms: u64) {
    for invitation in all(overlay).iter().filter(|one| one.is_over(now_ms)) {
        overlay.delete(keys::invitation(&invitation.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::counters::Counters;
    use crate::view::MemoryView;
    use oarlock_types::limits::{INVITATION_KEPT_MS, INVITATION_MS_MAX};

    fn invite(name: &str) -> NewInvitation {
        let (peer_urls, secret) = (vec![format!("http://{name}")], SecretHash([name.as_bytes()[0]; 32]));
        NewInvitation { name: name.to_owned(), peer_urls, secret, valid_for_ms: 1000, site: SiteId(0) }
    }

    fn member(node: u64, name: &str) -> ClusterMember {
        ClusterMember {
            node: MemberId(node),
            name: name.to_owned(),
            peer_urls: vec![format!("http://{name}")],
            client_urls: Vec::new(),
            learner: true,
            stay_learner: false,
            version: String::new(),
            site: SiteId(0),
        }
    }

    fn names(all: &[Invitation]) -> Vec<&str> {
        all.iter().map(|one| one.name.as_str()).collect()
    }

    fn reason(refused: Result<Vec<Invitation>, Rejection>) -> String {
        refused.expect_err("refused").to_string()
    }

    #[test]
    fn the_record_is_pinned() {
        let mut invitation = invite("n").at(300);
        (invitation.used_by, invitation.secret) = (MemberId(7), SecretHash([b's'; 32]));
        let record = encode(&invitation);
        let expected = [b"\x01\x01n\x01\x08http://n".as_slice(), &[b's'; 32], b"\x94\x0a\x07"].concat();
        assert_eq!(record, expected);
        assert_eq!(decode(&record), invitation);
        invitation.site = SiteId(5);
        let record = encode(&invitation);
        assert_eq!(record, [b"\x02", &expected[1..], b"\x05"].concat());
        assert_eq!(decode(&record), invitation);
    }

    #[test]
    fn one_member_uses_it_up() {
        let view = MemoryView::default();
        let mut overlay = EntryOverlay::new(&view, Counters { log_ms: 5000, ..Counters::FRESH });
        let all = execute(&mut overlay, &InvitationOp::Invite(invite("a"))).expect("free");
        assert_eq!((all[0].until_ms, all[0].is_open(5999), all[0].is_open(6000)), (6000, true, false));
        let added = InvitationEffect::Used(invite("a").secret);
        let all = apply_membership_change(&mut overlay, &added, &[member(9, "a")]).expect("it changes one");
        assert_eq!((all[0].used_by, all[0].is_open(5000)), (MemberId(9), false));
        assert_eq!(apply_membership_change(&mut overlay, &InvitationEffect::None, &[member(9, "a")]), None);
        let gone = InvitationOp::Withdraw { name: "a".to_owned() };
        assert!(reason(execute(&mut overlay, &gone)).contains("no invitation for \"a\" is open"));
    }

    #[test]
    fn what_is_taken_is_not_invited() {
        let view = MemoryView::default();
        let mut overlay = EntryOverlay::new(&view, Counters::FRESH);
        membership::store_founding_records(&mut overlay, &[member(1, "a")], Bytes::new(), 1);
        let mut invited = |invite| execute(&mut overlay, &InvitationOp::Invite(invite));
        assert!(reason(invited(invite("a"))).contains("member replace a"));
        let moved = NewInvitation { name: "b".to_owned(), ..invite("a") };
        assert!(reason(invited(moved)).contains("http://a belongs to a member"));
        invited(invite("c")).expect("free");
        let same = NewInvitation { name: "d".to_owned(), ..invite("c") };
        assert!(reason(invited(same)).contains("member uninvite c"));
        let again = NewInvitation { secret: SecretHash([1; 32]), ..invite("c") };
        assert_eq!(invited(again).expect("it takes the old one's place")[0].secret, SecretHash([1; 32]));
        assert!(
            reason(invited(NewInvitation { name: String::new(), ..invite("e") })).contains("with a name")
        );
    }

    #[test]
    fn they_are_few_and_forgotten() {
        let view = MemoryView::default();
        let mut overlay = EntryOverlay::new(&view, Counters::FRESH);
        for number in 0..INVITATIONS_MAX {
            execute(&mut overlay, &InvitationOp::Invite(invite(&format!("n{number}"))))
                .expect("there is room");
        }
        let more = InvitationOp::Invite(invite("more"));
        assert!(reason(execute(&mut overlay, &more)).contains("invitations are open"));
        // The invitations have ended but are still stored. One of them is deleted to make room.
        overlay.counters.log_ms = 2000;
        assert_eq!(execute(&mut overlay, &more).expect("there is room").len(), INVITATIONS_MAX);
        // When the removal of a member is applied, it can no longer be rejected. So there must be room for its
        // successor.
        overlay.counters.log_ms = 2000 + INVITATION_KEPT_MS;
        let invite = Box::new(NewInvitation { valid_for_ms: u64::MAX, ..invite("last") });
        let successor = InvitationEffect::InviteSuccessor { invite, stamp_ms: 10 };
        let all = apply_membership_change(&mut overlay, &successor, &[]).expect("it changes one");
        assert_eq!(names(&all), ["last", "more"]);
        assert_eq!(all[0].until_ms, 2000 + INVITATION_KEPT_MS + INVITATION_MS_MAX);
        overlay.counters.log_ms += 1000;
        assert_eq!(names(&execute(&mut overlay, &InvitationOp::Forget).expect("always")), ["last"]);
        clear(&mut overlay);
        assert!(super::all(&overlay).is_empty());
    }
}
