//! The release level: the features that all members of a cluster have agreed to use.
//!
//! Members of two neighbouring releases work together, so a new program must not write data that an old one ignores or
//! reads differently. The level is one number in the state. A new cluster begins at zero. The leader proposes
//! [`RaiseReleaseLevel`](crate::Command::RaiseReleaseLevel) once the programs of all members know a higher one. Until
//! that entry is applied, a new program does exactly what the old one does. Afterwards the features behind the
//! [gates](Gate) of that level work, on every member from the same entry on. The level never falls.
//!
//! Gates in the state machine, and the readers of old records, stay forever: an old log must always produce the same
//! state again.
//!
//! # Checklist
//! A release with any of the following changes takes the next [`ReleaseLevel`], and adds its gates here.
//!
//! * **A new command**: add a variant, a field in `log.proto`, its line in [`Command::gate`] or in the `gate`
//!   of its subject, and a sample in `log_format`. Members refuse the command while the gate is closed, and name the
//!   members that keep it closed.
//! * **A new field of a command**: its default must mean the old behaviour, and [`Command::gate`] must check its value.
//!   An old program drops a field that it does not know, and would compute another state. If the command also works
//!   without the field, the state ignores it while the gate is closed. Never clear it on the way to the log: a member
//!   that is behind knows only an earlier level.
//! * **A changed effect of a command**, including a bug fix or a new text of a rejection: add a gate, and keep both
//!   branches.
//! * **A changed record**: take the next format number. Read both formats, write the one of the current level, and add
//!   tests for the bytes of both. For a new key, decide whether the digest includes it.
//! * **A new event**: add a gate where the state machine creates it. Old clients must be able to skip it.
//! * **A new message between members**: send it only to members whose handshake shows that they know it.
//!
//! [`Command::gate`]: crate::Command::gate

use std::fmt;

/// A release level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReleaseLevel(pub u32);

impl ReleaseLevel {
    /// Highest level that this program knows.
    pub const KNOWN: Self = Self(6);
    /// Highest level that the previous release knows. Members refuse connections from older releases.
    pub const PREVIOUS: Self = Self(5);
    /// Level of every new cluster.
    pub const FIRST: Self = Self(0);

    /// The number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns whether the feature behind this gate may be used.
    pub fn allows(self, gate: Gate) -> bool {
        gate.level() <= self
    }
}

impl fmt::Display for ReleaseLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A feature that the cluster uses only from a certain release level on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// Deletions with a limit.
    DeleteLimit,
    /// Sessions of users that only their owner can end, attach keys to, or open again with the same id.
    SessionOwner,
    /// Replacement of the key that signs tokens. Saved states do not contain the key, and a cluster that was founded
    /// from one draws a new key.
    TokenKey,
    /// Idempotency keys that stay valid when authentication is switched on or off.
    SwitchedNames,
    /// Values larger than [`VALUE_BYTES_MAX`](crate::limits::VALUE_BYTES_MAX), if they are written as a whole.
    LargeValue,
    /// Default limit of moves per minute that grows with the number of a pool's shards.
    MovesOfShards,
    /// Permissions for a single kind of resources.
    PermissionKinds,
    /// The built-in roles `backup`, `operator` and `auditor`.
    BuiltInRoles,
    /// Events that name the users behind them.
    EventUsers,
    /// Quotas.
    Quota,
    /// Invitations of members.
    Invitations,
    /// Events with their time.
    EventTimes,
    /// Sites and timelines. A cluster that is founded from a saved state begins a timeline.
    Sites,
    /// A log time that is separate from the wall time; see [`time`](crate::time).
    LogTime,
    /// Recoveries whose first revision depends on the date.
    DatedRecovery,
    /// Sessions that a restore keeps, because they are the time to live of keys.
    Leases,
    /// Members that remember each other's data directories, and compare their states with those of all voters.
    MemberChecks,
    /// Failovers whose first revision depends on the members that take over.
    TimelineOffset,
    /// Lock delays that an operator can end.
    RevokedDelay,
    /// Sessions and writes of ZooKeeper's clients, and the totals of the tree.
    ZooKeeper,
    /// Former members that an operator can forget.
    ForgottenMembers,
    /// A name of the data that all recoveries keep.
    Lineage,
    /// Recoveries that count their revisions from an anchor, and begin with a pause.
    AnchoredRecovery,
    /// Reads in transactions that are sorted and cut before their size is checked.
    SortedReads,
    /// Sessions without an owner whose end needs the permission for their znodes.
    GuardedEphemerals,
    /// Outcomes that are remembered with a checksum of their request.
    RequestChecksums,
    /// An alarm CORRUPT that also stops expiries, and the writes that were on their way.
    Freeze,
    /// States that follow a running etcd.
    EtcdMove,
    /// Privileges that settings give to ZooKeeper's clients, beyond the access lists.
    ZnodePrivileges,
    /// Restores of znodes, and events that keep what a restore needs.
    ZnodeRestore,
    /// ZooKeeper sessions that name their client's address and member.
    SessionOrigin,
    /// Tables in which a key or znode has a link to its event instead of a large value.
    ValuesStoredOnce,
    /// Recoveries and failovers that end the logins of the lost history.
    LostLogins,
    /// Alarms of checked exports, which end with a restore.
    ExportAlarms,
    /// Members that keep their clients only while they are current.
    CurrentMembers,
    /// Links to large values that have the hash of their record.
    HashedLinks,
    /// Drains of pool members that end with their sessions.
    Departures,
    /// Calls for queues, registrations, jobs and leaders. They need no new command, but a client must find them at
    /// every member.
    ComposedCalls,
}

impl Gate {
    /// First level at which the gate is open.
    pub const fn level(self) -> ReleaseLevel {
        match self {
            Self::DeleteLimit
            | Self::SessionOwner
            | Self::TokenKey
            | Self::SwitchedNames
            | Self::LargeValue
            | Self::MovesOfShards => ReleaseLevel(1),
            Self::PermissionKinds
            | Self::BuiltInRoles
            | Self::EventUsers
            | Self::Quota
            | Self::Invitations => ReleaseLevel(2),
            Self::EventTimes | Self::Sites => ReleaseLevel(3),
            Self::LogTime
            | Self::DatedRecovery
            | Self::Leases
            | Self::MemberChecks
            | Self::TimelineOffset
            | Self::RevokedDelay
            | Self::ZooKeeper
            | Self::ForgottenMembers => ReleaseLevel(4),
            Self::Lineage
            | Self::AnchoredRecovery
            | Self::SortedReads
            | Self::GuardedEphemerals
            | Self::RequestChecksums
            | Self::Freeze
            | Self::EtcdMove
            | Self::ZnodePrivileges
            | Self::ZnodeRestore
            | Self::SessionOrigin
            | Self::ValuesStoredOnce => ReleaseLevel(5),
            Self::LostLogins | Self::HashedLinks | Self::CurrentMembers => ReleaseLevel(6),
            Self::Departures | Self::ComposedCalls | Self::ExportAlarms => ReleaseLevel(6),
        }
    }

    /// Description of the feature, for error messages.
    pub const fn description(self) -> &'static str {
        match self {
            Self::DeleteLimit => "a deletion with a limit",
            Self::SessionOwner => "a session that only its owner may use",
            Self::TokenKey => "a new key for tokens",
            Self::SwitchedNames => "an idempotency key from before authentication was switched",
            Self::LargeValue => "a value of more than 1.5 MiB",
            Self::Quota => "a quota",
            Self::MovesOfShards => "as many moves within a minute as a pool has shards",
            Self::PermissionKinds => "a permission for one kind of things",
            Self::BuiltInRoles => "the roles backup, operator and auditor",
            Self::EventUsers => "a history that names users",
            Self::EventTimes => "a history with times",
            Self::Invitations => "an invitation of a member",
            Self::Sites => "a cluster with sites",
            Self::LogTime => "a time that does not follow the wall clock",
            Self::DatedRecovery => "a recovery whose revisions depend on the date",
            Self::Leases => "a time to live that survives a restore",
            Self::MemberChecks => "a comparison of all members",
            Self::TimelineOffset => "a failover whose revisions depend on its members",
            Self::RevokedDelay => "an early end of a lock delay",
            Self::ZooKeeper => "ZooKeeper's protocol",
            Self::ForgottenMembers => "the forgetting of a lost site",
            Self::Lineage => "a lineage",
            Self::SortedReads => "a sorted read of a large range in a transaction",
            Self::GuardedEphemerals => "a permission for the znodes of a session without an owner",
            Self::RequestChecksums => "a warning of a reused idempotency key",
            Self::Freeze => "an alarm that stops all changes",
            Self::EtcdMove => "a move from etcd",
            Self::ZnodePrivileges => "a privilege beyond the access lists",
            Self::ZnodeRestore => "a restore of znodes",
            Self::SessionOrigin => "the address of a ZooKeeper client",
            Self::ValuesStoredOnce => "a large value that is stored once",
            Self::HashedLinks => "a large value that is replaced without being read",
            Self::ExportAlarms => "the end of an export's alarm in a restore",
            Self::LostLogins => "the end of logins from a lost history",
            Self::CurrentMembers => "a member that sends its clients away while it is behind",
            Self::Departures => "a departure from a pool",
            Self::ComposedCalls => "a call for queues, registrations, jobs or leaders",
            Self::AnchoredRecovery => "a recovery that begins with a pause",
        }
    }
}
