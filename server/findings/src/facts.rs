//! Facts about a cluster and its members: the input of the rules.

use crate::halt::HaltFacts;
use crate::identity::IdentityConflict;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Period over which members count faults that recur. It covers three of Kubernetes' longest pauses between restarts.
pub const HISTORY_MS: u64 = 15 * 60_000;

/// Facts about a cluster, as one member has collected them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// Name of the member that has collected the facts.
    pub observer: String,
    /// The observer's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// Members in the observer's state, ordered by name.
    pub members: Vec<ObservedMember>,
    /// Index that was committed a second or two ago. A member that has not applied it is behind.
    pub committed_earlier: u64,
    /// True if authentication is on.
    pub is_auth_enabled: bool,
    /// The observer's `--zookeeper-user`, if clients need that user and it does not exist.
    pub missing_zookeeper_user: Option<String>,
    /// Release level of the cluster.
    pub release_level: u32,
    /// Reasons why the release level cannot rise, each with its remedy.
    pub upgrade_blockers: Vec<String>,
    /// Members with the alarm for a full disk; zero for no particular member.
    pub space_alarms: Vec<u64>,
    /// Members with the alarm for damaged data; zero for no particular member.
    pub damage_alarms: Vec<u64>,
    /// True if `oarlock etcd freeze` or `oarlock zookeeper freeze` has stopped all changes.
    pub is_frozen: bool,
    /// True if the cluster refuses clients, because it follows etcd.
    pub follows_etcd: bool,
    /// Sites that have members; empty if there is only one.
    pub sites: Vec<SiteFacts>,
    /// Members that a failover has removed, and that have not returned.
    pub former_members: Vec<FormerMemberFacts>,
    /// Names of the members whose invitations are open.
    pub invited: Vec<String>,
    /// True if another site has taken over, so that the observer's part of the cluster takes no more writes.
    pub is_superseded: bool,
    /// Archives whose archivers have reported to the cluster, and were not stopped on purpose.
    pub archives: Vec<ArchiveFacts>,
    /// Facts from the stored records.
    pub records: RecordFacts,
}

/// A member of the cluster, with its answer to the observer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedMember {
    /// Id of the member.
    pub id: u64,
    /// Name of the member, or its id in hexadecimal if it has never started.
    pub name: String,
    /// Name of the member's site; empty if there is only one.
    pub site: String,
    /// False for a learner.
    pub is_voter: bool,
    /// Version of the member's program; empty if it has never started.
    pub version: String,
    /// URLs for clients.
    pub client_urls: Vec<String>,
    /// URLs for the other members, at which the observer asks it.
    pub peer_urls: Vec<String>,
    /// The member's answer.
    pub answer: MemberAnswer,
}

/// Result of asking a member for its facts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberAnswer {
    /// The member has sent its facts.
    Facts {
        /// The facts.
        facts: Box<MemberFacts>,
        /// Milliseconds by which its clock is certainly ahead of the observer's; negative if it is behind.
        clock_ahead_ms: i64,
    },
    /// The member runs, but its release cannot report facts.
    OlderRelease,
    /// The member has not answered, for this reason.
    Silent(String),
}

impl Default for MemberAnswer {
    fn default() -> Self {
        Self::Silent(String::new())
    }
}

/// Facts that a member reports about itself. Members send them to each other as JSON, and a release ignores fields
/// that it does not know. So a field never changes its name or meaning, and the default of a new one must be harmless.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberFacts {
    /// Wall clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// Time since the member's start.
    pub uptime_ms: u64,
    /// True if the member was told to stop, and has not ended yet.
    pub is_stopping: bool,
    /// Starts within [`HISTORY_MS`] that did not follow a graceful shutdown.
    pub crashes: u64,
    /// Times within [`HISTORY_MS`], and since its start, that the member has lost the leadership.
    pub lost_leaderships: u64,
    /// Ids of the members that this one has seen fall silent within [`HISTORY_MS`], once for each time.
    pub outages_seen: Vec<u64>,
    /// Id of the running kernel, which members on one machine share; empty if it is unknown.
    pub machine: String,
    /// Current term.
    pub term: u64,
    /// Id of the leader; zero if the member knows none.
    pub leader: u64,
    /// Highest index known to be committed.
    pub committed: u64,
    /// Highest index applied.
    pub applied: u64,
    /// Current revision.
    pub revision: u64,
    /// Entries have waited for their commit for longer than a request does.
    pub are_commits_stalled: bool,
    /// The member sends its clients away, because the cluster goes on without it.
    pub is_behind: bool,
    /// The member's state differs from another's, and no majority decides.
    pub is_disputed: bool,
    /// The member's state has a record that no entry has written.
    pub has_wrong_records: bool,
    /// A file of the member's log does not match its checksums.
    pub has_damaged_log: bool,
    /// A table of the member's state does not match its checksums.
    pub has_damaged_table: bool,
    /// The log entry before which the member has halted.
    pub halt: Option<HaltFacts>,
    /// The member's memory limit; zero if its release has none.
    pub memory_limit_bytes: u64,
    /// The system's limit on the member's memory, if it has changed since the member's start.
    pub changed_memory_limit_bytes: Option<u64>,
    /// A session whose end needs more memory than the member has for an entry.
    pub oversized_session: Option<u64>,
    /// Name and bytes of the client that uses most, while clients find no memory.
    pub largest_client: Option<(String, u64)>,
    /// The member's conflicts with other processes.
    pub conflicts: Vec<IdentityConflict>,
    /// Path of the data directory, for the commands that end a conflict.
    pub data_dir: String,
    /// The member was started with `--force-new-cluster`, which is spent.
    pub has_force_flag: bool,
    /// Ids of the other members that this one is connected to, and that answer it.
    pub reaches: Vec<u64>,
    /// Mean duration of the log's syncs in the last seconds, in microseconds; `None` if there were none.
    pub sync_us: Option<u64>,
    /// Size of state and log on disk.
    pub data_bytes: u64,
    /// Size of the state with its history and its recent changes, as the quota counts it. Zero from release 0.3.
    pub state_bytes: u64,
    /// Size of the log's files, including the space that they reserve. Zero from release 0.3.
    pub log_bytes: u64,
    /// Value of `--quota-backend-bytes`; `None` if there is no such limit, or the release does not report it.
    pub quota_bytes: Option<u64>,
    /// Free space on the disk of the data directory.
    pub disk_left_bytes: u64,
    /// Free space below which the disk counts as low.
    pub disk_low_bytes: u64,
    /// True if the member refuses writes for lack of space.
    pub is_full: bool,
    /// The member has shortened the retention within the last hour, because disks were nearly full.
    pub has_compacted_for_disk: bool,
    /// The member has shortened the retention within the last hour, because the storage quota was nearly used up.
    pub has_compacted_for_quota: bool,
    /// Number of clients' connections.
    pub connections: u64,
    /// Limit of clients' connections, which also follows from open files and memory; zero if it is unknown.
    pub connections_max: u64,
    /// Address with the most connections, and their number.
    pub most_connections: Option<(String, u64)>,
    /// Memory of clients' connections, streams and watches.
    pub standing_bytes: u64,
    /// Limit of that memory; zero if it is unknown.
    pub standing_bytes_max: u64,
    /// Heartbeats that the member has sent late in the last seconds.
    pub late_heartbeats: u64,
    /// Lines of the log that were lost in the last minute.
    pub lost_log_lines: u64,
    /// Lines of the audit log that were lost in the last minute.
    pub lost_audit_lines: u64,
    /// Certificates that the member shows.
    pub certificates: Vec<CertificateFacts>,
    /// Clients with outdated certificates, and clients with current ones that another member reports as outdated.
    pub client_certificates: Vec<ClientCertificateFacts>,
    /// CAs and revocations for clients; `None` if the member asks for no certificates, or does not report them.
    pub trust: Option<TrustFacts>,
    /// Names and quoted values of the settings that the member has read from its settings file, without secrets.
    pub file_settings: BTreeMap<String, String>,
    /// URLs without TLS at which other machines can reach the member.
    pub clear_text_urls: Vec<String>,
    /// True if the member listens for ZooKeeper's clients.
    pub has_zookeeper_port: bool,
    /// Addresses without TLS at which ZooKeeper's clients on other machines can reach the member.
    pub clear_text_zookeeper: Vec<String>,
    /// Value of `--zookeeper-user`, if a port accepts ZooKeeper's clients without a certificate.
    pub anonymous_zookeeper_user: Option<String>,
    /// Paths for which ZooKeeper's clients got replies above 1 MiB in the last minutes, with the size in bytes.
    pub large_znode_replies: Vec<(String, u64)>,
    /// True if automatic compaction is off.
    pub lacks_retention: bool,
    /// Latest reports of archivers, including those that other members have received.
    pub archives: Vec<ArchiveFacts>,
}

/// A certificate that a member shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateFacts {
    /// Group that sees the certificate: `clients` or `members`.
    pub shown_to: String,
    /// Start of the validity, in milliseconds since 1970; zero if it is unknown.
    pub begins_ms: u64,
    /// Expiry, in milliseconds since 1970.
    pub ends_ms: u64,
    /// Advertised hosts of the member for which the certificate is not valid.
    pub missing_hosts: Vec<String>,
}

/// The certificate that a client has shown last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientCertificateFacts {
    /// Common name in the certificate.
    pub name: String,
    /// IP address of the client.
    pub address: String,
    /// Time of the handshake, in milliseconds since 1970.
    pub shown_ms: u64,
    /// Expiry, in milliseconds since 1970.
    pub ends_ms: u64,
    /// True if the client has used the certificate shortly before its expiry.
    pub ends_soon: bool,
    /// True if the certificate is of a CA that is being replaced.
    pub is_of_old_authority: bool,
}

/// The CAs that a member trusts, and the certificates that it refuses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrustFacts {
    /// Names of the CAs that `oarlock certs` has made.
    pub own_authorities: Vec<String>,
    /// Start of the validity of the CA that expires last, in milliseconds since 1970.
    pub begins_ms: u64,
    /// Expiry of that CA, in milliseconds since 1970.
    pub ends_ms: u64,
    /// Number of revoked certificates.
    pub revoked: u64,
}

/// Progress of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteFacts {
    /// Name of the site.
    pub name: String,
    /// True for the leading site.
    pub leads: bool,
    /// True if a majority of the site has caught up once, and answers the leader.
    pub is_reachable: bool,
    /// Upper bound of the age of the oldest write that the site lacks; `None` if it is unknown.
    pub lag_ms: Option<u64>,
}

/// A member that a failover has removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormerMemberFacts {
    /// Name of the member.
    pub name: String,
    /// Name of its site.
    pub site: String,
    /// True if it answers the observer.
    pub answers: bool,
    /// True if it has a leader, and has not heard of the failover.
    pub takes_writes: bool,
}

/// Facts from the records of quotas, transactions, replicated services, shims and jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordFacts {
    /// Time since the records were last known to be current. A job may have succeeded since.
    pub age_ms: u64,
    /// Quotas that have reached a limit, each as its scope, such as `user "app"`.
    pub full_quotas: Vec<String>,
    /// Work that waits for an operator.
    pub stuck_work: Vec<StuckWork>,
    /// Jobs that have had a problem, or must succeed regularly.
    pub jobs: Vec<JobFacts>,
    /// Pools with running instances, and with shards that none of them can take.
    pub blocked_pools: Vec<BlockedPool>,
    /// Records that were not read.
    pub unchecked: Vec<UncheckedPart>,
}

/// A pool whose shards stay without an owner although instances run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockedPool {
    /// Name of the pool; `None` if the reader may not see it.
    pub name: Option<String>,
    /// Number of shards that no instance can take.
    pub shards: u64,
    /// True if an instance is active, so that only pins keep the shards from it.
    pub has_active_member: bool,
}

/// Status of a job of `oarlock once`. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobFacts {
    /// Name of the job; `None` if the reader may not see it.
    pub name: Option<String>,
    /// The latest problem since the last success.
    pub problem: Option<String>,
    /// Time after which the problem does not count.
    pub expires_ms: Option<u64>,
    /// Time by which the job must have succeeded again.
    pub due_ms: Option<u64>,
}

/// Progress of an archive, from the last report of its archiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveFacts {
    /// Host and directory of the archive.
    pub name: String,
    /// Time of the report on the archiver's clock, in milliseconds since 1970. It only orders the reports.
    pub reported_ms: u64,
    /// Time since the newest moment that is known to be restorable.
    pub age_ms: u64,
    /// Time between two files of the archive, which is its usual age.
    pub file_every_ms: u64,
    /// True if an operator has stopped the archiver.
    pub is_stopped: bool,
}

/// Work of one kind below one root that waits for an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckWork {
    /// Kind of the work.
    pub kind: StuckKind,
    /// Root of the records.
    pub root: String,
    /// Number of branches, calls or requests.
    pub count: u64,
    /// Time since which the oldest of them waits, in milliseconds since 1970; `None` if no record says.
    pub since_ms: Option<u64>,
}

/// Kind of work that waits for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StuckKind {
    /// Branches of transactions that did not end as decided.
    DamagedBranches,
    /// Branches that are prepared, and whose databases do not know the decision.
    BranchesInDoubt,
    /// Calls at a shim whose outcome is unknown.
    UnknownShimCalls,
    /// Calls of a replicated service whose outcome is unknown.
    UnknownServiceCalls,
    /// Requests of a replicated service whose handler does not match their journal.
    RequestsSetAside,
}

/// A part of the cluster that was not checked. It may or may not be healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UncheckedPart {
    /// Name of the part.
    pub subject: String,
    /// Reason why it was not checked.
    pub reason: String,
}

impl ObservedMember {
    /// The member's facts, if it has sent them.
    pub fn facts(&self) -> Option<&MemberFacts> {
        match &self.answer {
            MemberAnswer::Facts { facts, .. } => Some(facts),
            MemberAnswer::OlderRelease | MemberAnswer::Silent(_) => None,
        }
    }

    /// Returns true if the member has answered the observer.
    pub fn has_answered(&self) -> bool {
        !matches!(self.answer, MemberAnswer::Silent(_))
    }
}
