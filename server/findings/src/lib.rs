//! Turns facts about a cluster into findings: what is wrong, or soon will be. `oarlock doctor`, the console and the
//! alerts all show these findings, and `docs/findings.md` explains each.
//!
//! The crate has no I/O and no clock, so that each rule is a unit test.
//!
//! | file | holds |
//! | --- | --- |
//! | `facts` | the input: [`ClusterFacts`] |
//! | `code` | names and severities of all findings |
//! | `quorum` | which members run, agree and lead; the headline |
//! | `rules` | the rules and their thresholds |
//! | `diagnosis` | the output, and the time that a finding must last |
//! | `identity` | conflicts about who belongs to the cluster |
//! | `verdict` | "Healthy", or the worst finding |

mod code;
mod diagnosis;
mod facts;
mod halt;
mod identity;
mod quorum;
mod rules;
#[cfg(test)]
mod tests;
mod verdict;
mod wording;

pub use code::{FindingCode, OLD_CLIENTS_SUBJECT, Severity};
pub use diagnosis::{COUNTS_AFTER_MS, Diagnosis, Finding, FindingTimer};
pub use facts::{
    ArchiveFacts, BlockedPool, CertificateFacts, ClientCertificateFacts, ClusterFacts, FormerMemberFacts,
    HISTORY_MS, JobFacts, MemberAnswer, MemberFacts, ObservedMember, RecordFacts, SiteFacts, StuckKind,
    StuckWork, TrustFacts, UncheckedPart,
};
pub use halt::HaltFacts;
pub use identity::{AccusationGround, IdentityConflict, overrule_command};
pub use rules::split_brain_finding;
pub use verdict::{ClusterHealth, ClusterVerdict};
