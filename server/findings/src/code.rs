//! Names and severities of all findings. Scripts and alerts rely on the names, so they never change.

/// Subject of the finding `change-unfinished` while clients use certificates of a CA that is being replaced.
pub const OLD_CLIENTS_SUBJECT: &str = "clients of the old CA";

/// Severity of a finding. A worse one compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The cluster works, and could be set up better.
    Advice,
    /// The cluster works, but an operator must act before it fails.
    AtRisk,
    /// Clients are affected now.
    Broken,
}

impl Severity {
    /// Name for programs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Advice => "advice",
            Self::AtRisk => "at-risk",
            Self::Broken => "broken",
        }
    }

    /// Label for people.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Advice => "ADVICE",
            Self::AtRisk => "AT RISK",
            Self::Broken => "BROKEN",
        }
    }

    /// Severity with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Advice, Self::AtRisk, Self::Broken].into_iter().find(|severity| severity.name() == name)
    }
}

macro_rules! codes {
    ($($variant:ident = $name:literal, $severity:ident, $summary:literal;)*) => {
        /// Kind of a finding. Worse ones come first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FindingCode {
            $(#[doc = concat!("The finding `", $name, "`.")] $variant,)*
        }

        impl FindingCode {
            /// Every code, in order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Stable name, such as `no-majority`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Severity of the findings with this code.
            pub const fn severity(self) -> Severity {
                match self {
                    $(Self::$variant => Severity::$severity,)*
                }
            }

            /// Sentence without numbers and without names of keys, for metrics and alerts. `member` is the name of
            /// the member that the finding concerns.
            pub fn summary(self, member: Option<&str>) -> String {
                let template = match self {
                    $(Self::$variant => $summary,)*
                };
                template.replace("{member}", member.unwrap_or("the cluster"))
            }
        }
    };
}

// `deploy/prometheus/generate.py` makes the alerts from these lines.
codes! {
    NoMajority = "no-majority", Broken, "A majority of the members does not answer";
    NoLeader = "no-leader", Broken, "The cluster has no leader";
    SplitBrain = "split-brain", Broken, "Processes that have left the cluster, or copies of members, still act as a part of it";
    DiskFull = "disk-full", Broken, "Space has run out on {member}; writes are refused once most members are full";
    DamagedData = "damaged-data", Broken, "The data of {member} is damaged";
    CertificateExpired = "certificate-expired", Broken, "A certificate of {member} has expired";
    TransactionDamaged = "transaction-damaged", Broken, "A transaction did not end as decided in one of its databases";
    MoveUnfinished = "move-unfinished", AtRisk, "The cluster takes no writes during a move from or to etcd";
    MajorityAtRisk = "majority-at-risk", AtRisk, "The next failure stops the cluster";
    MemberSilent = "member-silent", AtRisk, "Member {member} does not answer";
    MemberUnstable = "member-unstable", AtRisk, "Member {member} keeps failing";
    MemberBehind = "member-behind", AtRisk, "Member {member} is behind the leader";
    LeaderChanges = "leader-changes", AtRisk, "The leader changes often";
    PeersApart = "peers-apart", AtRisk, "Member {member} cannot reach another member that runs";
    ClockOff = "clock-off", AtRisk, "The clock of {member} differs from the others";
    SlowDisk = "slow-disk", AtRisk, "The disk of {member} is slow";
    DiskLow = "disk-low", AtRisk, "The disk of {member} is almost full";
    BackendQuotaLow = "backend-quota-low", AtRisk, "The state of {member} is near --quota-backend-bytes";
    CertificateEnds = "certificate-ends", AtRisk, "A certificate of {member} expires soon, or has expired";
    CertificateName = "certificate-name", AtRisk, "A certificate of {member} is not valid for its address";
    ClientCertificateEnds = "client-certificate-ends", AtRisk, "The certificate of a client expires soon, or has expired";
    TrustDiffers = "trust-differs", AtRisk, "The members have different CAs or revocation lists";
    MemberMissing = "member-missing", AtRisk, "A new or replaced member has not joined";
    FilesLow = "files-low", AtRisk, "Member {member} is near its limit of connections";
    QuotaFull = "quota-full", AtRisk, "A quota is used up";
    LateHeartbeats = "late-heartbeats", AtRisk, "The leader {member} sends its heartbeats late";
    MemoryLow = "memory-low", AtRisk, "Member {member} is short of memory";
    LogLost = "log-lost", AtRisk, "Member {member} loses lines of its log or audit log";
    TransactionInDoubt = "transaction-in-doubt", AtRisk, "A branch of a transaction stays in doubt";
    UnknownCalls = "unknown-calls", AtRisk, "Calls with an unknown outcome wait for an operator";
    SetAside = "set-aside", AtRisk, "Requests of a replicated service are set aside";
    JobOverdue = "job-overdue", AtRisk, "A job has not succeeded in the expected time";
    ShardsUnowned = "shards-unowned", AtRisk, "A pool has shards that none of its running instances can take";
    SiteBehind = "site-behind", AtRisk, "A following site is behind";
    SiteRemoved = "site-removed", AtRisk, "Members that a failover has removed have not returned";
    SiteVotes = "site-votes", AtRisk, "A following site has voting members";
    ArchiveOld = "archive-old", AtRisk, "An archive does not advance";
    ZnodeReplyLarge = "znode-reply-large", AtRisk, "Replies to ZooKeeper clients are larger than they accept by default";
    UpgradeWaits = "upgrade-waits", Advice, "The release level cannot rise";
    VersionsDiffer = "versions-differ", Advice, "The members run different versions";
    ChangeUnfinished = "change-unfinished", Advice, "A change of members, settings or the CA is unfinished";
    ForceFlagSet = "force-flag-set", Advice, "Member {member} still has --force-new-cluster";
    MemoryUnequal = "memory-unequal", Advice, "Member {member} has much less memory than the others";
    JobFailing = "job-failing", Advice, "A job has failed, was cut off, or is blocked by an earlier run";
    OneMachine = "one-machine", Advice, "The cluster stops if one machine fails";
    EvenMembers = "even-members", Advice, "The number of voting members is even";
    OpenAccess = "open-access", Advice, "Clients can connect without authentication";
    ClearText = "clear-text", Advice, "A port accepts connections without TLS";
    HistoryUnlimited = "history-unlimited", Advice, "The history of znodes grows without a limit";
}

impl FindingCode {
    /// Returns true if a finding need not last before it counts: it is advice, or sums up the last minutes.
    pub(crate) fn counts_at_once(self) -> bool {
        self.severity() == Severity::Advice || matches!(self, Self::MemberUnstable | Self::LeaderChanges)
    }
}
