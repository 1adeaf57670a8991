//! Finds full quotas, the statuses of jobs, and work that waits for an operator.
//!
//! The server never talks to databases or services. It reads the records that their clients keep below the default
//! roots, which `client/atomic/src/records.rs`, `client/replicated/src/records.rs` and
//! `client/replicated/src/shim/records.rs` describe.

use super::{RECORDS_PAUSE_MAX, read_state};
use bytes::Bytes;
use oarlock_findings::{JobFacts, RecordFacts, StuckKind, StuckWork, UncheckedPart};
use oarlock_node::core::request::Refusal;
use oarlock_node::shell::handle::Handle;
use oarlock_proto::records::jobs::{JOBS_PREFIX, JobStatus, UnfinishedRun};
use oarlock_proto::records::shim::OpenRecord;
use oarlock_types::command::{KeyRange, QueryReply, RangeQuery, RangeReply, successor};
use oarlock_types::quota::{QuotaInfo, QuotaQuery};
use oarlock_types::{Query, Rejection, SessionId};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::BTreeMap;
use std::time::Duration;

const TRANSACTIONS: &str = "/atomic/";
const SERVICES: &str = "/replicated/";
const SHIMS: &str = "/shims/";
/// Prefixes of the records of unfinished work.
pub(super) const PREFIXES: [&str; 3] = [TRANSACTIONS, SERVICES, SHIMS];

/// Folders of a transaction root that hold no other root.
const TRANSACTION_FOLDERS: [&str; 8] =
    ["compared", "coordinators", "damage", "decisions", "deliveries", "epochs", "in-doubt", "resources"];
/// Number of folders that are listed below one prefix.
const FOLDERS_MAX: usize = 1_000;
/// Limits on the records that are read from one folder.
const RECORDS_MAX: u64 = 2_000;
const BYTES_MAX: u64 = 2 << 20;
/// Length to which the name and the problem of a job are cut. Every survey copies them.
const JOB_TEXT_CHARACTERS_MAX: usize = 200;
/// Each read, record and byte lengthens the pause before the next scan, by about 100 times its processor time. The
/// elapsed time would not do, because it also grows when the member is busy with other work.
pub(super) const PAUSE_PER_READ: Duration = Duration::from_millis(5);
pub(super) const PAUSE_PER_RECORD: Duration = Duration::from_micros(300);
const PAUSE_PER_BYTE: Duration = Duration::from_nanos(200);

// The fields of the records that matter here. Times are microseconds since 1970.

#[derive(Deserialize)]
struct DamageFields {
    at: u64,
    #[serde(default)]
    acknowledged: bool,
}

#[derive(Deserialize)]
struct InDoubtFields {
    branches: u64,
    #[serde(default)]
    since: u64,
    #[serde(default)]
    unreachable: u64,
    #[serde(default)]
    unreachable_names: Vec<String>,
}

#[derive(Deserialize)]
struct RequestFields {
    aside: Option<IgnoredAny>,
    aside_at: Option<u64>,
}

#[derive(Deserialize)]
struct WaitFields {
    since: u64,
    unknown: Option<IgnoredAny>,
}

/// Returns the facts for records that were not read, for this reason.
pub(super) fn unread(reason: String) -> RecordFacts {
    RecordFacts {
        unchecked: vec![UncheckedPart { subject: "records".to_owned(), reason }],
        ..RecordFacts::default()
    }
}

/// Reads all records from this member's state. Also returns the pause until the next read.
pub(super) async fn read(handle: &Handle) -> Result<(RecordFacts, Duration), Refusal> {
    let mut scan = RecordScan {
        handle,
        facts: RecordFacts::default(),
        folders_left: FOLDERS_MAX,
        pause: Duration::ZERO,
    };
    if let QueryReply::Quotas(quotas) = read_state(handle, Query::Quota(QuotaQuery::List)).await? {
        scan.facts.full_quotas =
            quotas.iter().filter(|quota| is_full(quota)).map(|quota| quota.of.to_string()).collect();
    }
    let mut folders = vec![TRANSACTIONS.to_owned()];
    while let Some(folder) = folders.pop() {
        let inner = scan.folders(&folder).await?;
        let is_root = !inner.is_empty() && scan.transactions(&folder).await?;
        let is_own =
            |path: &String| TRANSACTION_FOLDERS.contains(&path[folder.len()..].trim_end_matches('/'));
        folders.extend(inner.into_iter().filter(|path| !is_root || !is_own(path)));
    }
    scan.folders_left = FOLDERS_MAX;
    for root in scan.folders(SERVICES).await? {
        scan.service(&root).await?;
    }
    scan.folders_left = FOLDERS_MAX;
    for root in scan.folders(SHIMS).await? {
        scan.shim(&root).await?;
    }
    scan.jobs().await?;
    scan.pause += super::pools::read(handle, &mut scan.facts).await?;
    Ok((scan.facts, scan.pause))
}

/// A write that would cross a limit is refused, so bytes rarely reach theirs: 95 % count as full.
fn is_full(QuotaInfo { limits, used, .. }: &QuotaInfo) -> bool {
    used.keys >= limits.keys
        || used.bytes >= limits.bytes - limits.bytes / 20
        || used.sessions >= limits.sessions
}

/// State of a scan of all records. All paths of folders and roots end with a slash.
struct RecordScan<'a> {
    handle: &'a Handle,
    facts: RecordFacts,
    folders_left: usize,
    pause: Duration,
}

impl RecordScan<'_> {
    /// Checks a folder if it is a root of transactions. Returns false if it is not.
    async fn transactions(&mut self, root: &str) -> Result<bool, Refusal> {
        if !self.exists(format!("{root}domain").into()).await? {
            return Ok(false);
        }
        let damage = self.records::<DamageFields>(root, "damage/").await?;
        let times = damage.values().filter(|damage| !damage.acknowledged).map(|damage| Some(damage.at));
        self.note(StuckKind::DamagedBranches, root, times.collect());
        // Several resolvers may report the same branches.
        let reports = self.records::<InDoubtFields>(root, "in-doubt/").await?;
        let most_complete = reports.values().min_by_key(|report| report.unreachable);
        if let Some(report) = most_complete.filter(|report| report.unreachable > 0) {
            // Resolvers of release 0.4 report no names.
            let names = report.unreachable_names.join(", ");
            let names = if names.is_empty() { names } else { format!(" ({names})") };
            let reason = "Some branches in doubt were not checked: its resolvers cannot reach a database";
            self.skip(root, &format!("{reason}{names}."));
        }
        match reports.values().max_by_key(|report| report.branches) {
            None => self.skip(root, "Branches in doubt were not checked: no resolver reports them."),
            Some(InDoubtFields { branches: 0, .. }) => {}
            Some(report) => self.facts.stuck_work.push(StuckWork {
                kind: StuckKind::BranchesInDoubt,
                root: name(root),
                count: report.branches,
                since_ms: Some(report.since / 1_000),
            }),
        }
        Ok(true)
    }

    async fn service(&mut self, root: &str) -> Result<(), Refusal> {
        let requests = self.records::<RequestFields>(root, "requests/").await?;
        let aside = requests.values().filter(|request| request.aside.is_some());
        self.note(StuckKind::RequestsSetAside, root, aside.map(|request| request.aside_at).collect());
        let waits = self.records::<WaitFields>(root, "waits/").await?;
        // The record of a wait may outlive its request.
        let is_open = |id: &Bytes| requests.get(id).is_some_and(|request| request.aside.is_none());
        let unknown = waits.iter().filter(|(id, wait)| wait.unknown.is_some() && is_open(id));
        self.note(StuckKind::UnknownServiceCalls, root, unknown.map(|(_, wait)| Some(wait.since)).collect());
        Ok(())
    }

    async fn shim(&mut self, root: &str) -> Result<(), Refusal> {
        let calls = self.records::<OpenRecord>(root, "open/").await?;
        if calls.is_empty() {
            return Ok(());
        }
        // Read after the calls: a shim that starts in between has no old calls.
        let all = RangeQuery::of(KeyRange::prefix(format!("{root}shims/").as_bytes()));
        let shims = self.range(RangeQuery { limit: RECORDS_MAX, keys_only: true, ..all }).await?;
        let runs = |key: &str| shims.records.iter().any(|shim| shim.key == key.as_bytes());
        let unknown =
            calls.values().filter_map(|call| match (call.why.is_empty(), call.waiting.is_empty()) {
                (false, _) => Some(Some(call.at)),
                // No record says when its shim has died.
                (true, true) if !runs(&call.shim) => Some(None),
                (true, _) => None,
            });
        self.note(StuckKind::UnknownShimCalls, root, unknown.collect());
        Ok(())
    }

    async fn jobs(&mut self) -> Result<(), Refusal> {
        let shortened = |text: &str| text.chars().take(JOB_TEXT_CHARACTERS_MAX).collect::<String>();
        for (name, mut status) in self.records::<JobStatus>(JOBS_PREFIX, "").await? {
            if let Some(run) = &status.unfinished
                && self.has_crashed(&name, run).await?
            {
                status.problem = run.crash();
            }
            self.facts.jobs.push(JobFacts {
                name: Some(shortened(&String::from_utf8_lossy(&name))),
                problem: Some(shortened(&status.problem)).filter(|problem| !problem.is_empty()),
                expires_ms: status.expires_unix_ms,
                due_ms: status.due_unix_ms,
            });
        }
        Ok(())
    }

    /// Returns whether a run of a job has lost its session without reporting its end.
    async fn has_crashed(&mut self, job: &[u8], run: &UnfinishedRun) -> Result<bool, Refusal> {
        self.pause += PAUSE_PER_READ;
        let query = Query::Session { session: SessionId(run.session), want_attached: false };
        match read_state(self.handle, query).await {
            Err(Refusal::Rejected(Rejection::SessionNotFound { .. })) => {}
            other => return other.map(|_| false),
        }

        // The run may have ended in order since its status was read.
        let key = KeyRange::Key([JOBS_PREFIX.as_bytes(), job].concat().into());
        let page = self.range(RangeQuery::of(key)).await?;
        let status =
            page.records.first().and_then(|one| serde_json::from_slice::<JobStatus>(&one.value).ok());
        Ok(status.is_some_and(|status| status.unfinished.as_ref() == Some(run)))
    }

    /// Notes stuck work, if there is any. `times` has the start of each piece, if it is known.
    fn note(&mut self, kind: StuckKind, root: &str, times: Vec<Option<u64>>) {
        if !times.is_empty() {
            let since_ms = times.iter().flatten().min().map(|since| since / 1_000);
            self.facts.stuck_work.push(StuckWork {
                kind,
                root: name(root),
                count: times.len() as u64,
                since_ms,
            });
        }
    }

    fn skip(&mut self, path: &str, reason: &str) {
        self.facts.unchecked.push(UncheckedPart { subject: name(path), reason: reason.to_owned() });
    }

    /// Lists the folders in a folder, by reading one key of each.
    async fn folders(&mut self, parent: &str) -> Result<Vec<String>, Refusal> {
        let (mut found, mut start) = (Vec::new(), Bytes::from(parent.to_owned()));
        loop {
            let range = KeyRange::Span { start, end: Some(end_of_folder(parent.as_bytes())) };
            let page = self.range(RangeQuery { limit: 1, keys_only: true, ..RangeQuery::of(range) }).await?;
            let Some(key) = page.records.first().map(|record| &record.key) else { return Ok(found) };
            if self.folders_left == 0 {
                self.skip(parent, "Some roots were not checked: there are too many.");
                return Ok(found);
            }
            self.folders_left -= 1;
            start = match key[parent.len()..].iter().position(|byte| *byte == b'/') {
                Some(length) => {
                    let folder = &key[..=parent.len() + length];
                    found.extend(str::from_utf8(folder).map(str::to_owned));
                    end_of_folder(folder)
                }
                None => successor(key),
            };
        }
    }

    /// Reads the records in a folder of a root, by the rest of their keys.
    async fn records<T: DeserializeOwned>(
        &mut self,
        root: &str,
        folder: &str,
    ) -> Result<BTreeMap<Bytes, T>, Refusal> {
        let prefix = format!("{root}{folder}");
        if self.pause > RECORDS_PAUSE_MAX {
            self.skip(&prefix, "Its records were not checked: other roots have too many.");
            return Ok(BTreeMap::new());
        }
        let all = RangeQuery::of(KeyRange::prefix(prefix.as_bytes()));
        let page = self.range(RangeQuery { limit: RECORDS_MAX, byte_budget: BYTES_MAX, ..all }).await?;
        if page.more {
            self.skip(&prefix, &format!("Only the first {} records were checked.", page.records.len()));
        }
        let records = page.records.iter();
        let parsed: BTreeMap<Bytes, T> = records
            .filter_map(|record| {
                Some((record.key.slice(prefix.len()..), serde_json::from_slice(&record.value).ok()?))
            })
            .collect();
        if parsed.len() < page.records.len() {
            self.skip(&prefix, "Some values were not checked: they are no such records.");
        }
        Ok(parsed)
    }

    async fn exists(&mut self, key: Bytes) -> Result<bool, Refusal> {
        let page = self.range(RangeQuery { keys_only: true, ..RangeQuery::of(KeyRange::Key(key)) }).await?;
        Ok(!page.records.is_empty())
    }

    async fn range(&mut self, query: RangeQuery) -> Result<RangeReply, Refusal> {
        let page = read_range(self.handle, query).await?;
        let bytes: usize = page.records.iter().map(|record| record.value.len()).sum();
        self.pause +=
            PAUSE_PER_READ + PAUSE_PER_RECORD * page.records.len() as u32 + PAUSE_PER_BYTE * bytes as u32;
        Ok(page)
    }
}

/// Reads keys from this member's state, without a check of permissions.
pub(super) async fn read_range(handle: &Handle, query: RangeQuery) -> Result<RangeReply, Refusal> {
    match read_state(handle, Query::Range(query)).await? {
        QueryReply::Range(reply) => Ok(reply),
        _ => unreachable!("the reply to a read of keys has keys"),
    }
}

/// Returns the first key after all keys of a folder: `0` follows the slash.
fn end_of_folder(folder: &[u8]) -> Bytes {
    [&folder[..folder.len() - 1], b"0"].concat().into()
}

/// Returns a path without its last slash.
pub(super) fn name(path: &str) -> String {
    path.strip_suffix('/').unwrap_or(path).to_owned()
}
