//! Conflicts about who belongs to a cluster. A member's log and the findings describe them in the same words.

use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::rules::finding;
use serde::{Deserialize, Serialize};

/// Ground on which another process says that a member must not take part in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccusationGround {
    /// The accuser has gone on as a new cluster, with `--force-new-cluster`.
    Forced,
    /// The accuser remembers entries that the member lacks. It may have them from a copy of the member.
    OldData,
    /// The same, from a process that does not answer at its member's address. It may be a copy itself.
    Unverified,
}

/// A conflict that a member has with another process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum IdentityConflict {
    /// The member is accused, and serves nobody until it is released.
    Waits {
        /// Name of the accuser.
        accuser: String,
        /// Its ground.
        ground: AccusationGround,
        /// Peer URLs of the member that waits.
        address: String,
    },
    /// The member is accused, and goes on without the accuser.
    Overrules {
        /// Name of the accuser.
        accuser: String,
        /// Its ground.
        ground: AccusationGround,
    },
    /// A second process calls as a member that runs elsewhere.
    Twin {
        /// Name of that member.
        member: String,
        /// Peer URLs of the second process.
        address: String,
    },
    /// The member is a cluster by itself, but another cluster has a member at its address.
    AddressInUse {
        /// Peer URLs of a member of that cluster.
        caller: String,
    },
    /// The member has gone on with `--force-new-cluster`, but its former cluster has a leader, too.
    FormerClusterServes {
        /// Peer URLs of a member of that cluster.
        caller: String,
    },
    /// The member has gone on with `--force-new-cluster`, and a member of its former cluster runs without a leader.
    FormerMemberRuns {
        /// Peer URLs of that member.
        caller: String,
    },
    /// A member that this one does not know calls with a certificate for a host that it does not know either.
    UnknownHost {
        /// The host in the caller's peer URL.
        host: String,
    },
    /// A kind that a later release has added.
    #[serde(other)]
    Other,
}

const TWO_CLUSTERS: &str = "While both clusters run, a lock can have two holders.";

impl IdentityConflict {
    /// Describes the conflict of the member `name`, whose data directory is `data_dir`.
    pub fn finding(&self, name: &str, data_dir: &str) -> Finding {
        match self {
            Self::Waits { accuser, ground, address } => waits(name, data_dir, address, accuser, *ground),
            Self::Overrules { accuser, ground } => overrules(accuser, *ground),
            Self::Twin { member, address } => finding(
                Code::SplitBrain,
                member,
                format!("A second process, at {address}, runs on a copy of {member}'s data directory."),
                "The members refuse it, but clients that reach it may get other data.",
                format!(
                    "Stop that process. Only if {member} has moved there, run `oarlock member update {member} \
                     --peer-urls {address}`."
                ),
            ),
            Self::AddressInUse { caller } => finding(
                Code::SplitBrain,
                name,
                format!(
                    "{name} is a cluster by itself, but the cluster of {caller} has a member at its address."
                ),
                TWO_CLUSTERS,
                format!(
                    "If {name} has lost its data, stop it, move its directory aside, and start it with the invitation \
                     that `oarlock member replace {name}` prints in that cluster. If that cluster is obsolete, stop it."
                ),
            ),
            Self::FormerClusterServes { caller } => finding(
                Code::SplitBrain,
                name,
                format!(
                    "{name} has gone on with --force-new-cluster, but its former cluster serves at {caller}."
                ),
                TWO_CLUSTERS,
                abandon_forced(name),
            ),
            Self::FormerMemberRuns { caller } => former_member_runs(name, caller),
            Self::UnknownHost { host } => finding(
                Code::PeersApart,
                name,
                format!(
                    "{name} refuses a member at {host}, because it has not heard that one was added there."
                ),
                "It cannot catch up from that member, or vote for it.",
                format!(
                    "Start a member that {name} knows. Or, if {host} is yours, restart {name} with `--admit-peer {host}`."
                ),
            ),
            Self::Other => finding(
                Code::SplitBrain,
                name,
                format!("{name} reports a conflict that this release cannot describe."),
                "It may not take part in the cluster.",
                format!("Read {name}'s log."),
            ),
        }
    }
}

/// Returns the command that lets a member go on although it is accused.
pub fn overrule_command(data_dir: &str) -> String {
    let is_plain = data_dir.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    let word = if is_plain { data_dir.to_owned() } else { format!("'{}'", data_dir.replace('\'', r"'\''")) };
    format!("oarlock member overrule --data-dir {word}")
}

fn waits(name: &str, data_dir: &str, address: &str, accuser: &str, ground: AccusationGround) -> Finding {
    let follows = "It serves no clients, and does not vote.";
    let overrule = overrule_command(data_dir);
    if ground == AccusationGround::Forced {
        let says = format!(
            "{name} waits, because {accuser} has gone on as a new cluster, with --force-new-cluster."
        );
        let remedy = format!(
            "If that was meant, stop {name}, and move its directory aside: it may have the only copy of some writes. \
             Then start it with the invitation that `oarlock member invite {name} --peer-urls {address}` prints in the \
             new cluster. If it was a mistake, stop {accuser}, and run `{overrule}` on {name}'s machine."
        );
        return finding(Code::SplitBrain, name, says, follows, remedy);
    }

    let says = format!("{name} waits, because {accuser} remembers writes that its data directory lacks.");
    if ground == AccusationGround::Unverified {
        let remedy = format!(
            "That process does not answer at {accuser}'s address. If it runs on a copy, stop it. Otherwise let {name} reach \
             the address in `oarlock member ls`. If {name}'s directory is a copy from before {accuser} moved, stop {name}, \
             move the directory aside, and start {name} with the invitation that `oarlock member replace {name}` prints."
        );
        return finding(Code::DamagedData, name, says, follows, remedy);
    }
    let remedy = format!(
        "If the directory is an old copy, stop {name}, move the directory aside, and start it with the invitation that \
         `oarlock member replace {name}` prints. If {accuser} has met a copy of the cluster instead, run `{overrule}` \
         on {name}'s machine."
    );
    finding(Code::DamagedData, name, says, follows, remedy)
}

/// The finding is about the accuser, and does not name the accused, so that all members report the same one.
fn overrules(accuser: &str, ground: AccusationGround) -> Finding {
    let cut_off = "The members that it contradicts exchange no writes with it.";
    match ground {
        AccusationGround::Forced => {
            let says =
                format!("{accuser} has gone on with --force-new-cluster, but this cluster has not stopped.");
            finding(Code::SplitBrain, accuser, says, TWO_CLUSTERS, abandon_forced(accuser))
        }
        AccusationGround::OldData => {
            let says = format!(
                "{accuser} remembers writes that this cluster lacks; it may have met a copy of the cluster."
            );
            let remedy = format!(
                "Stop {accuser}, move its directory aside and keep it, and start it with the invitation that `oarlock \
                 member replace {accuser}` prints."
            );
            finding(Code::SplitBrain, accuser, says, cut_off, remedy)
        }
        AccusationGround::Unverified => {
            let says = format!(
                "A process that calls as {accuser} remembers writes that this cluster lacks, and does not answer at \
                 {accuser}'s address."
            );
            let remedy = "If it runs on a copy, stop it. Otherwise let the members reach the address in `oarlock member ls`.";
            finding(Code::SplitBrain, accuser, says, cut_off, remedy)
        }
    }
}

fn former_member_runs(name: &str, caller: &str) -> Finding {
    finding(
        Code::SplitBrain,
        name,
        format!(
            "{name} has gone on with --force-new-cluster, but a member of its former cluster runs at {caller}."
        ),
        format!("Clients of the old members may write to {name} instead."),
        format!(
            "If the recovery was meant, stop the old members. Otherwise stop {name}, and run `oarlock doctor` again."
        ),
    )
}

fn abandon_forced(forced: &str) -> String {
    format!(
        "If the recovery was meant, stop the old members. Otherwise stop {forced}, move its directory aside and keep it, \
         and start it with the invitation that `oarlock member replace {forced}` prints in the old cluster."
    )
}
