//! Kinds of faults, and the random selection of faults and clients for a run.
//!
//! Swarm testing: each seed enables a random subset of faults, clients and writes. All faults together would hide bugs,
//! because the cluster would make too little progress (Groce et al., "Swarm testing", 2012).

use super::chance::Chance;
use super::client::ClientKind;
use super::limits::Limits;
use super::queue::{MS, SECOND, Time};
use super::thresholds::Thresholds;
use super::workload::WriteMix;
use std::fmt;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// A process is killed, but its machine keeps its files.
    Kill,
    /// A machine loses power.
    PowerCut,
    /// A machine loses power in the middle of a later write.
    PowerCutInWrite,
    /// All machines lose power at once.
    Blackout,
    /// Members die repeatedly, each soon after its start.
    RestartStorm,
    /// The sender or the receiver of a snapshot dies while it is sent or installed.
    SnapshotCrash,
    /// A process is paused.
    Freeze,
    /// The timers of a process do not run for a while, but everything else does.
    TickStall,
    /// Some links between members are cut.
    Partition,
    /// The leader is cut off from the other members.
    IsolateLeader,
    /// Members are cut off one after the other, and reconnected in another order.
    Swizzle,
    /// Members are told that a running process has ended.
    FalseWord,
    /// A link delays its messages.
    Clog,
    /// The link between a client and a member is cut.
    ClientCut,
    /// The links are slow.
    SlowLinks,
    /// Messages between members are lost.
    Drop,
    /// Messages between members arrive twice.
    Duplicate,
    /// Messages between members arrive in another order.
    Reorder,
    /// Syncs of a disk are slow.
    SlowSync,
    /// A sync fails.
    SyncFails,
    /// A disk is full for a while.
    DiskFull,
    /// A bit flips in the log of a stopped member.
    Rot,
    /// A disk acknowledges a write that it does not make.
    LostWrite,
    /// A disk writes to the wrong position, and acknowledges that.
    MisplacedWrite,
    /// The disks of a machine are lost. Later, an operator replaces the member.
    LostDisk,
    /// A wall clock jumps.
    ClockJump,
    /// The clocks run at different rates.
    ClockSkew,
    /// Leadership is transferred.
    MoveLeader,
    /// Members are added and removed.
    Membership,
    /// The history is compacted.
    Compaction,
    /// Clients send nothing, so that their sessions expire.
    Silence,
    /// A client is paused.
    ClientFreeze,
    /// A client dies, and another one takes its place.
    ClientDeath,
    /// Writes with an idempotency key wait on their way for longer than they are remembered.
    HoldRequest,
    /// A member starts with an earlier copy of its data directory.
    DiskGoesBack,
    /// A member starts with an empty data directory.
    EmptyDirectory,
    /// A member starts with a state that differs from the others'.
    WrongState,
    /// One member or all apply no entries for a while, but go on committing them.
    ApplyLag,
    /// A member has no memory for responses for a while.
    NoResponseRoom,
}

impl Fault {
    /// List of all faults.
    pub const ALL: [Self; 39] = [
        Self::Kill,
        Self::PowerCut,
        Self::PowerCutInWrite,
        Self::Blackout,
        Self::RestartStorm,
        Self::SnapshotCrash,
        Self::Freeze,
        Self::TickStall,
        Self::Partition,
        Self::IsolateLeader,
        Self::Swizzle,
        Self::FalseWord,
        Self::Clog,
        Self::ClientCut,
        Self::SlowLinks,
        Self::Drop,
        Self::Duplicate,
        Self::Reorder,
        Self::SlowSync,
        Self::SyncFails,
        Self::DiskFull,
        Self::Rot,
        Self::LostWrite,
        Self::MisplacedWrite,
        Self::LostDisk,
        Self::ClockJump,
        Self::ClockSkew,
        Self::MoveLeader,
        Self::Membership,
        Self::Compaction,
        Self::Silence,
        Self::ClientFreeze,
        Self::ClientDeath,
        Self::HoldRequest,
        Self::DiskGoesBack,
        Self::EmptyDirectory,
        Self::WrongState,
        Self::ApplyLag,
        Self::NoResponseRoom,
    ];

    /// Returns the name on the command line.
    pub fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self).expect("no fault is hidden");
        value.get_name().to_owned()
    }

    /// Returns whether the fault happens repeatedly. Other faults are properties of the whole run.
    fn strikes(self) -> bool {
        !matches!(self, Self::SlowLinks | Self::Drop | Self::Duplicate | Self::Reorder | Self::ClockSkew)
    }
}

/// Subject of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    /// All features.
    #[default]
    Everything,
    /// Only locks and elections, in short runs: many schedules in little time.
    Locks,
    /// Several sites, with switchovers, failovers and returns.
    Sites,
    /// Clients that speak ZooKeeper's protocol, beside a few others.
    #[value(name = "zookeeper")]
    ZooKeeper,
    /// Forced members, copies and old directories, which make members accuse each other.
    Mistakes,
    /// One long fault, during which idle clients must learn of changes and keep their sessions.
    HalfAlive,
}

impl Profile {
    /// Returns the subject of a seed for which none was chosen.
    pub fn of_seed(seed: u64) -> Self {
        match seed % 10 {
            8 => Self::HalfAlive,
            9 => Self::Mistakes,
            _ => Self::Everything,
        }
    }

    /// Returns the maximum number of clients of each kind.
    pub(super) fn clients(self) -> Vec<(ClientKind, usize)> {
        match self {
            Self::Everything => {
                vec![
                    (ClientKind::Session, 5),
                    (ClientKind::Raw, 2),
                    (ClientKind::Watcher, 2),
                    (ClientKind::Claimant, 4),
                ]
            }
            Self::Locks => vec![(ClientKind::Claimant, 5)],
            Self::Sites | Self::Mistakes | Self::HalfAlive => Vec::new(),
            Self::ZooKeeper => vec![(ClientKind::Session, 1), (ClientKind::Raw, 2)],
        }
    }

    /// Returns whether some members begin with the first release, which knows neither sites nor ZooKeeper's protocol.
    pub(super) fn has_upgrades(self) -> bool {
        matches!(self, Self::Everything | Self::Locks)
    }
}

/// Settings of one run.
#[derive(Clone, Debug)]
pub struct RunSettings {
    /// Subject of the run.
    pub profile: Profile,
    /// Faults that may happen.
    pub enabled: Vec<Fault>,
    /// Mean time between two faults, in microseconds.
    pub pause: Time,
    /// Mean duration of a fault, in microseconds.
    pub stability: Time,
    /// Number of members at the start.
    pub members: u64,
    /// Length of the phase with faults.
    pub length: Time,
    /// Mean pause of a client between two operations, in microseconds.
    pub think: Time,
    /// Number of clients of each kind.
    pub clients: Vec<(ClientKind, usize)>,
    /// Writes of the clients.
    pub write_mix: WriteMix,
    /// Thresholds of the servers, such as sizes of logs and caches.
    pub thresholds: Thresholds,
    /// Seed from which, with a fault's number, the choices for this fault are made.
    pub strikes_seed: u64,
    /// Parts of the run that are left out.
    pub limits: Limits,
}

impl RunSettings {
    /// Draws the settings of a run.
    pub fn draw(profile: Profile, chance: &mut Chance) -> Self {
        let mut enabled: Vec<Fault> = Fault::ALL.into_iter().filter(|_| chance.permille(300)).collect();
        if chance.one_in(16) {
            enabled.clear(); // some runs have no faults, and must succeed, too
        }
        let (members, length, think) = match profile {
            Profile::Everything | Profile::ZooKeeper => {
                (*chance.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5]), chance.between(10, 30) * SECOND, 200)
            }
            Profile::Locks => (*chance.pick(&[1, 1, 3]), chance.between(3, 8) * SECOND, 60),
            Profile::Mistakes => {
                // These runs make their own faults, one for each second of the length.
                enabled.clear();
                (*chance.pick(&[3, 3, 3, 5]), chance.between(3, 12) * SECOND, 200)
            }
            Profile::HalfAlive => {
                // These runs make their own fault, which lasts five session timeouts.
                enabled.clear();
                (*chance.pick(&[3, 3, 5]), 5 * chance.between(3, 5) * SECOND, 100)
            }
            Profile::Sites => {
                enabled.retain(|fault| super::sites::MEMBER_FAULTS.contains(fault));
                (*chance.pick(&[1, 1, 2, 3, 3]), chance.between(10, 25) * SECOND, 200)
            }
        };
        Self {
            profile,
            enabled,
            pause: chance.between(300, 4_000) * MS,
            stability: chance.between(200, 5_000) * MS,
            members,
            length,
            think: chance.between(20, think) * MS,
            thresholds: draw_tuning(chance, length),
            clients: draw_clients(profile, chance),
            write_mix: WriteMix::draw(chance),
            strikes_seed: chance.number(),
            limits: Limits::default(),
        }
    }

    /// Returns whether a fault may happen and is not left out.
    pub fn knows(&self, fault: Fault) -> bool {
        self.enabled.contains(&fault) && self.limits.allow(fault)
    }

    /// Returns the length of the phase with faults, which the limits may shorten.
    pub fn length(&self) -> Time {
        self.limits.length.unwrap_or(self.length)
    }

    /// Returns the random generator for one fault. It does not depend on earlier faults.
    pub fn chance_of(&self, strike: u64) -> Chance {
        Chance::new(self.strikes_seed.wrapping_add(strike.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Draws the next fault. The limits may leave it out.
    pub fn next_strike(&self, chance: &mut Chance) -> Option<Fault> {
        let striking: Vec<Fault> = self.enabled.iter().copied().filter(|fault| fault.strikes()).collect();
        (!striking.is_empty()).then(|| *chance.pick(&striking))
    }
}

/// Draws kinds and numbers of clients. At least one client writes, unless the run is about a single subject.
fn draw_clients(profile: Profile, chance: &mut Chance) -> Vec<(ClientKind, usize)> {
    let most = profile.clients();
    if profile != Profile::Everything {
        return most;
    }
    let drawn = |(kind, most): (ClientKind, usize)| {
        let some = chance.between(1, most as u64) as usize;
        (kind, if chance.permille(800) { some } else { 0 })
    };
    let mut clients: Vec<(ClientKind, usize)> = most.into_iter().map(drawn).collect();
    if clients.iter().all(|(kind, count)| *count == 0 || *kind == ClientKind::Watcher) {
        clients[0].1 = 2;
    }
    clients
}

fn draw_tuning(chance: &mut Chance, length: u64) -> Thresholds {
    Thresholds {
        segment_bytes: *chance.pick(&[4096, 16 << 10, 64 << 10]),
        window_bytes: *chance.pick(&[0, 1024, 64 << 10]),
        queue_bytes: *chance.pick(&[2_000, 64 << 10, 8 << 20]),
        freeze_records: *chance.pick(&[20, 100, 1000]),
        catch_up_entries: *chance.pick(&[0, 5, 50, 1000]),
        watch_recent_bytes: *chance.pick(&[0, 500, 10_000, 1 << 20]),
        watch_page_bytes: *chance.pick(&[200, 2_000, 1 << 20]),
        round_records: *chance.pick(&[5, 50, 10_000]),
        // This value is derived from the length, because another draw would change the run of every seed.
        writes_each_ms: [1, 4, 32][(length / SECOND) as usize % 3],
        reclaim_events: *chance.pick(&[1, 10, 1000]),
        request_timeout_ms: *chance.pick(&[1_000, 3_000, 5_000]),
    }
}

impl fmt::Display for RunSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}, {} members, {} s, clients {:?}, {:?}, faults {:?} about every {} ms for {} ms, {:?}",
            self.profile,
            self.members,
            self.length() / SECOND,
            self.clients,
            self.write_mix,
            self.enabled,
            self.pause / MS,
            self.stability / MS,
            self.thresholds
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_drawn_now_and_then_and_never_all() {
        let draw = |seed| RunSettings::draw(Profile::Everything, &mut Chance::new(seed));
        let mixes: Vec<RunSettings> = (0..200).map(draw).collect();
        for fault in Fault::ALL {
            let with = mixes.iter().filter(|settings| settings.knows(fault)).count();
            assert!((20..120).contains(&with), "{fault:?}: {with}");
        }
        assert!(mixes.iter().all(|settings| settings.enabled.len() < Fault::ALL.len()));
        for (kind, most) in Profile::Everything.clients() {
            let counts: Vec<usize> = mixes
                .iter()
                .flat_map(|settings| &settings.clients)
                .filter(|(of, _)| *of == kind)
                .map(|(_, n)| *n)
                .collect();
            assert!(counts.contains(&0) && counts.contains(&most), "{kind:?}: {counts:?}");
        }
    }
}
