//! Samples of operations on sites.

use super::{bytes, invitation, proposal};
use oarlock_types::command::{InvitationOp, NewInvitation};
use oarlock_types::site::{SiteId, SiteOp, Timeline};
use oarlock_types::{Command, MemberId, Proposal};

/// Samples of all operations on sites and of an invitation to a site, with their names.
pub(crate) fn samples() -> Vec<(&'static str, Proposal)> {
    let failover = SiteOp::Failover {
        timeline: Timeline(17),
        site: SiteId(1),
        cluster_id: 300,
        conf_state: bytes("conf"),
        voters: vec![MemberId(4), MemberId(5)],
        learners: vec![MemberId(6)],
        pause_ms: 1000,
    };
    let ops = [
        ("add site", SiteOp::Add { name: "b".to_owned() }),
        ("rename site", SiteOp::Rename { from: "main".to_owned(), to: "a".to_owned() }),
        ("count member", SiteOp::Count { node: MemberId(4) }),
        ("failover", failover),
        ("resume", SiteOp::Resume),
        ("succeeded", SiteOp::Succeeded { by: Timeline(17) }),
        ("forget site", SiteOp::Forget { site: SiteId(1) }),
    ];
    let invite = InvitationOp::Invite(NewInvitation { site: SiteId(1), ..invitation::invite() });
    let commands = ops.into_iter().map(|(name, op)| (name, Command::Site(op)));
    let commands = commands.chain([("invite to a site", Command::Invitation(invite))]);
    commands.map(|(name, command)| (name, proposal(command))).collect()
}
