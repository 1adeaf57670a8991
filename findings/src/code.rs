//! Names and severities of all findings. Scripts and alerts rely on the names, so they never change.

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
    ($($variant:ident = $name:literal, $severity:ident;)*) => {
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
        }
    };
}

codes! {
    NoMajority = "no-majority", Broken;
    NoLeader = "no-leader", Broken;
    DiskFull = "disk-full", Broken;
    DamagedData = "damaged-data", Broken;
    TransactionDamaged = "transaction-damaged", Broken;
    MajorityAtRisk = "majority-at-risk", AtRisk;
    MemberSilent = "member-silent", AtRisk;
    MemberBehind = "member-behind", AtRisk;
    PeersApart = "peers-apart", AtRisk;
    ClockOff = "clock-off", AtRisk;
    SlowDisk = "slow-disk", AtRisk;
    DiskLow = "disk-low", AtRisk;
    CertificateEnds = "certificate-ends", AtRisk;
    CertificateName = "certificate-name", AtRisk;
    FilesLow = "files-low", AtRisk;
    QuotaFull = "quota-full", AtRisk;
    LateHeartbeats = "late-heartbeats", AtRisk;
    LogLost = "log-lost", AtRisk;
    TransactionInDoubt = "transaction-in-doubt", AtRisk;
    UnknownCalls = "unknown-calls", AtRisk;
    SetAside = "set-aside", AtRisk;
    SiteBehind = "site-behind", AtRisk;
    ArchiveOld = "archive-old", AtRisk;
    UpgradeWaits = "upgrade-waits", Advice;
    VersionsDiffer = "versions-differ", Advice;
    OneMachine = "one-machine", Advice;
    EvenMembers = "even-members", Advice;
    OpenAccess = "open-access", Advice;
    ClearText = "clear-text", Advice;
}
