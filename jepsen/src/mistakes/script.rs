//! Scripts: a cluster and the steps of its operator, as text that can be replayed.

use clap::ValueEnum;
use std::fmt;
use std::str::FromStr;

/// Number of member names. Everywhere else, a member is a number below this one: 0 is n1.
pub(super) const MEMBERS_MAX: usize = 8;

pub(super) fn member_name(member: usize) -> String {
    format!("n{}", member + 1)
}

/// Returns the name that a value has on the command line, in scripts and in reports.
pub(super) fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is skipped").get_name().to_owned()
}

/// A command or a slip of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum StepKind {
    /// Stop a member with SIGTERM, and start it.
    Restart,
    /// Kill all running members, and start them.
    RestartAll,
    /// Kill a member, and leave it down.
    Kill,
    /// Start a member that is down or announced.
    Start,
    /// Invite and start a voter.
    Add,
    /// Run `member add`, but do not start the member yet.
    Announce,
    /// Remove a voter, and keep its directory.
    Remove,
    /// Replace a member by an empty one.
    Replace,
    /// Restart a member at another address.
    Move,
    /// Hand the leadership to a member.
    Lead,
    /// Restart a member of the previous release with the new program.
    Upgrade,
    /// Save and check a backup.
    Save,
    /// Restore the last backup on the voters' machines, with a new cluster token.
    Restore,
    /// Lose all other members, and go on with this one.
    Force,
    /// Abandon a restored cluster, and force the directory that a member had before the restore.
    ForceFormer,
    /// Lose the leading site, and fail over.
    Failover,
    /// Start the site that a failover has left behind, and let it follow.
    Return,
    /// Drop all packets between a member and the other servers.
    Isolate,
    /// End the partition.
    Heal,
    /// Remove the flags for founding and joining from all settings.
    DropFlags,
    /// Slip: restart a member with --force-new-cluster, and leave the flag.
    ForceFlag,
    /// Slip: like force, but the flag stays, also for members that join.
    ForceTemplate,
    /// Slip: force a member while the others are down for a moment.
    ForceInOutage,
    /// Slip: restart a member with an empty directory.
    Empty,
    /// Slip: restart a member with an old image of its directory.
    Revert,
    /// Slip: start a copy of a member at another address.
    Twin,
    /// Slip: run copies of the voters behind a firewall, write to them, and open the firewall.
    Copy,
    /// Slip: like copy, but without this member.
    CopyOthers,
    /// Slip: start all removed and abandoned members.
    Revive,
    /// Slip: restore the last backup at another address, and write to it.
    Rehearse,
    /// Slip: flip a bit in a table of a running member.
    Flip,
    /// Repair the slip as the messages advise.
    Repair,
}

impl StepKind {
    pub(super) fn takes_member(self) -> bool {
        use StepKind::*;
        !matches!(
            self,
            RestartAll
                | Save
                | Restore
                | Failover
                | Return
                | Heal
                | DropFlags
                | Copy
                | Revive
                | Rehearse
                | Repair
        )
    }

    pub(super) fn is_slip(self) -> bool {
        use StepKind::*;
        self.has_victim() || matches!(self, ForceTemplate | Twin | Copy | CopyOthers | Revive | Rehearse)
    }

    /// Returns whether the step's member stops counting as intact.
    pub(super) fn has_victim(self) -> bool {
        matches!(self, Self::ForceFlag | Self::ForceInOutage | Self::Empty | Self::Revert | Self::Flip)
    }

    /// Returns whether the operator means to abandon the cluster's latest history.
    pub(super) fn is_recovery(self) -> bool {
        matches!(self, Self::Restore | Self::Force | Self::ForceFormer | Self::ForceTemplate | Self::Failover)
    }

    /// Returns all steps of this kind.
    pub(super) fn steps(self) -> impl Iterator<Item = OperatorStep> {
        let count = if self.takes_member() { MEMBERS_MAX } else { 1 };
        (0..count).map(move |member| OperatorStep { kind: self, member })
    }
}

/// Command or slip of the operator, which is one line of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OperatorStep {
    pub(super) kind: StepKind,
    /// 0 if the kind takes no member.
    pub(super) member: usize,
}

impl fmt::Display for OperatorStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name_of(&self.kind))?;
        if self.kind.takes_member() {
            write!(f, " {}", member_name(self.member))?;
        }
        Ok(())
    }
}

/// The cluster before the first step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterSetup {
    pub(super) voters: usize,
    /// True if the member after the voters is a following site.
    pub(super) has_second_site: bool,
    /// True for TLS on all connections, with authentication.
    pub(super) has_tls: bool,
    /// Number of members, from n1 on, that run the previous release.
    pub(super) old_members: usize,
}

/// A cluster and its steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MistakeScript {
    pub(super) setup: ClusterSetup,
    pub(super) steps: Vec<OperatorStep>,
}

impl fmt::Display for MistakeScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "voters {}", self.setup.voters)?;
        if self.setup.has_second_site {
            writeln!(f, "second-site")?;
        }
        if self.setup.has_tls {
            writeln!(f, "tls")?;
        }
        if self.setup.old_members > 0 {
            writeln!(f, "old-members {}", self.setup.old_members)?;
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for MistakeScript {
    type Err = String;

    /// Parses statements that end with a line or a semicolon. `#` begins a comment.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut setup = ClusterSetup { voters: 3, has_second_site: false, has_tls: false, old_members: 0 };
        let mut steps = Vec::new();

        let lines = text.lines().filter_map(|line| line.split('#').next());
        for statement in lines.flat_map(|line| line.split(';')) {
            let words = Vec::from_iter(statement.split_whitespace());
            let unknown = || format!("cannot understand `{}`", statement.trim());
            match words[..] {
                [] => {}
                ["voters", count @ ("1" | "3" | "5")] => {
                    setup.voters = count.parse().map_err(|_| unknown())?
                }
                ["old-members", count] => setup.old_members = count.parse().map_err(|_| unknown())?,
                ["second-site"] => setup.has_second_site = true,
                ["tls"] => setup.has_tls = true,
                [kind, ..] => {
                    let kind = StepKind::from_str(kind, false).map_err(|_| unknown())?;
                    steps.push(
                        kind.steps().find(|step| step.to_string() == words.join(" ")).ok_or_else(unknown)?,
                    );
                }
            }
        }
        Ok(Self { setup, steps })
    }
}
