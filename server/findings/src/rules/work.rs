//! Rules about the work of clients: quotas, archives, transactions, replicated services and shims.

use super::finding;
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{ArchiveFacts, ClusterFacts, StuckKind, StuckWork};
use crate::wording::{counted, duration, listed};

/// Time that the news of an archive's latest file needs to reach all members.
const ARCHIVE_NEWS_MS: u64 = 2_000;

pub(super) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let stuck = facts.records.stuck_work.iter().map(|work| {
        let lasted_ms = work.since_ms.map_or(0, |since_ms| facts.now_ms.saturating_sub(since_ms));
        Finding { lasted_ms, ..stuck(work) }
    });
    stuck.chain(quotas(&facts.records.full_quotas)).chain(facts.archives.iter().filter_map(archive)).collect()
}

fn stuck(work: &StuckWork) -> Finding {
    let root = &work.root;
    let has = |one, several| format!("{root} has {}", counted(work.count, one, several));
    match work.kind {
        StuckKind::DamagedBranches => finding(
            Code::TransactionDamaged,
            root,
            format!("{} that did not end as decided.", has("branch", "branches")),
            "A transaction is committed in only some of its databases.",
            "Repair the data that `oarlock atomic damage` names, and acknowledge it there.",
        ),
        StuckKind::BranchesInDoubt => finding(
            Code::TransactionInDoubt,
            root,
            format!("{} in doubt.", has("branch", "branches")),
            "A prepared branch keeps its rows locked.",
            "Run `oarlock atomic ls`, and read the resolver's log for the reason.",
        ),
        StuckKind::UnknownShimCalls | StuckKind::UnknownServiceCalls => finding(
            Code::UnknownCalls,
            root,
            format!("{} with an unknown outcome.", has("call", "calls")),
            "Such a call is not sent again, and its caller waits.",
            "Find the call with `oarlock work`, and enter its outcome with `oarlock work settle`.",
        ),
        StuckKind::RequestsSetAside => finding(
            Code::SetAside,
            root,
            format!("{} set aside, because the handler has changed.", has("request", "requests")),
            "Such a request gets no reply, and blocks later requests with its key.",
            "`oarlock work` shows the step and both calls. Deploy a handler that fits, and run `oarlock work retry --all`.",
        ),
    }
}

fn quotas(full: &[String]) -> Option<Finding> {
    (!full.is_empty()).then(|| {
        finding(
            Code::QuotaFull,
            "quotas",
            format!("The quota is used up for {}.", listed(full)),
            "New keys or sessions there are refused.",
            "Delete what is not needed, or raise the limit with `oarlock quota set`.",
        )
    })
}

fn archive(archive: &ArchiveFacts) -> Option<Finding> {
    (archive.age_ms > archive.file_every_ms.saturating_add(ARCHIVE_NEWS_MS)).then(|| {
        finding(
            Code::ArchiveOld,
            &archive.name,
            format!("The archive {} has not advanced for {}.", archive.name, duration(archive.age_ms)),
            "Later writes cannot be restored from it.",
            "Start `oarlock archive run` again, or read its log for the reason.",
        )
    })
}
