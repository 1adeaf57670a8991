//! etcd verify: compares etcd's files, or a running etcd, with a server.

pub(super) mod export;
mod history;
mod records;

use super::connection::{ApiCluster, CallResult};
use super::follower::MovePair;
use super::import::lease_of_etcd;
use super::members;
use super::queries::LeaseTimes;
use super::users::{self, ZERO_BYTE};
use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::output::{self, say};
use bytes::Bytes;
use oarlock_etcd_files::EtcdDatabase;
use oarlock_proto::unstable::migration::progress_response::Phase;
use oarlock_types::auth::{Duty, ROOT_ROLE};
use oarlock_types::command::{shown, successor};
use oarlock_types::etcd_move::UNLISTED_LEASE_MS;
use oarlock_types::{Revision, SessionId};
use records::{ComparedRecords, FileReplay, read_page};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Number of differences that are listed. All are counted.
const LISTED_MAX: usize = 1_000;
/// Bytes of values in a page of keys, as far as the last page predicts them.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS_MAX: usize = 2_000;
/// Time in which a running `follow` passes on a lease.
const FOLLOW_TIME: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The part of the history that is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ComparedHistory {
    Nothing,
    /// The revisions that a running etcd sends without blocking its writes for long.
    Recent,
    Whole,
}

/// The side that counts as right.
pub(super) enum VerifiedSource {
    File(Box<EtcdDatabase>),
    Server(Box<ApiCluster>),
}

impl VerifiedSource {
    async fn revision(&self) -> Result<Revision, CommandError> {
        match self {
            Self::File(database) => Ok(database.contents().revision),
            Self::Server(etcd) => Ok(etcd.revision().await?),
        }
    }

    async fn oldest_revision(&self) -> Result<Revision, CommandError> {
        match self {
            Self::File(database) => Ok(database.contents().compacted.max(Revision(1))),
            Self::Server(etcd) => Ok(etcd.oldest_revision(Revision(1)).await?),
        }
    }

    async fn leases(&self, known: &LeaseTimes) -> Result<LeaseTimes, CommandError> {
        match self {
            Self::File(database) => Ok(database
                .contents()
                .leases
                .iter()
                .map(|one| lease_of_etcd(one.id, one.ttl_seconds))
                .collect()),
            Self::Server(etcd) => Ok(etcd.leases(known).await?),
        }
    }
}

/// The differences that were found.
#[derive(Default)]
struct DifferenceList {
    listed: Vec<String>,
    count: u64,
}

impl DifferenceList {
    fn extend(&mut self, differences: impl IntoIterator<Item = String>) {
        for difference in differences {
            self.count += 1;
            if self.listed.len() < LISTED_MAX {
                self.listed.push(difference);
            }
        }
    }

    /// Adds the differences of another list, each after `place`.
    fn append(&mut self, other: Self, place: &str) {
        self.count += other.count - other.listed.len() as u64;
        self.extend(other.listed.iter().map(|difference| format!("{place}{difference}")));
    }
}

/// A comparison in progress.
struct EtcdComparison<'a> {
    source: &'a VerifiedSource,
    target: ApiCluster,
    /// The source goes on changing, and the target follows it.
    is_following: bool,
    /// The revision at which both are compared.
    revision: Revision,
    keys: usize,
    events: u64,
    /// Leases that the target lacks, and has had the time to end.
    expired: BTreeSet<SessionId>,
    differences: DifferenceList,
}

/// Compares the source with the cluster, and prints the differences.
pub(super) async fn run(
    common: &CommonArgs,
    source: &VerifiedSource,
    history: ComparedHistory,
) -> Result<(), CommandError> {
    let mut target = ApiCluster::oarlock(common)?;
    target.name = "the cluster";
    let mut is_following = false;
    if let VerifiedSource::Server(etcd) = source {
        // Without a settings file, the default endpoint is etcd's usual address.
        if etcd.header().await?.cluster_id == target.header().await?.cluster_id {
            return Err(CommandError::Usage("--endpoints and --etcd-endpoints name the same cluster".into()));
        }
        is_following = matches!(target.progress().await?.phase(), Phase::Following | Phase::Sealed);
    }

    let mut comparison = EtcdComparison::new(source, target, is_following);
    comparison.compare_users().await?;
    if comparison.compare_leases_and_revisions().await? {
        // The history comes first, because a watch costs etcd more with every revision that follows its start.
        comparison.compare_history(history).await?;
        comparison.compare_keys().await?;
        comparison.compare_other_members().await?;
    }
    comparison.print(common)
}

/// Compares the keys of a running etcd and its follower, at a revision that both have, and describes a difference.
pub(super) async fn first_differing_key(
    pair: &MovePair,
    revision: Revision,
) -> Result<Option<String>, CommandError> {
    let source = VerifiedSource::Server(Box::new(pair.etcd.clone()));
    let mut comparison =
        EtcdComparison { revision, ..EtcdComparison::new(&source, pair.oarlock.clone(), true) };
    comparison.compare_keys().await?;
    comparison.compare_other_members().await?;
    Ok(comparison.differences.listed.into_iter().next())
}

/// Returns true for the time to live of a lease that only keys name. etcd's API rounds it to seconds.
fn is_unlisted(ttl_ms: u64) -> bool {
    ttl_ms.abs_diff(UNLISTED_LEASE_MS) < 1_000
}

/// Returns the entries in which two maps differ, each with a description. `describe` gets the expected value first.
fn differing<'m, K: Ord, V: PartialEq>(
    expected: &'m BTreeMap<K, V>,
    found: &'m BTreeMap<K, V>,
    describe: impl Fn(&V, &V) -> String,
) -> Vec<(&'m K, String)> {
    let changed = expected.iter().filter_map(|(key, expected)| match found.get(key) {
        None => Some((key, "is missing".to_owned())),
        Some(found) => (found != expected).then(|| (key, format!("has {}", describe(expected, found)))),
    });
    let added = found.keys().filter(|key| !expected.contains_key(key));
    changed.chain(added.map(|key| (key, "is not in the source".to_owned()))).collect()
}

impl<'a> EtcdComparison<'a> {
    fn new(source: &'a VerifiedSource, target: ApiCluster, is_following: bool) -> Self {
        let differences = DifferenceList::default();
        Self {
            source,
            target,
            is_following,
            revision: Revision(0),
            keys: 0,
            events: 0,
            expired: BTreeSet::new(),
            differences,
        }
    }

    async fn compare_users(&mut self) -> Result<(), CommandError> {
        let mut expected = match self.source {
            VerifiedSource::File(database) => users::from_etcd(database.contents()),
            VerifiedSource::Server(etcd) => etcd.users().await?,
        };
        let mut found = self.target.users().await?;
        if expected.is_enabled != found.is_enabled {
            self.differences
                .extend([format!("authentication is {}", if found.is_enabled { "on" } else { "off" })]);
        }

        // Servers show the permissions of `root` differently, and the import advises grants of built-in roles.
        let [expected_users, found_users] = [&mut expected, &mut found].map(|all| {
            all.roles.entry(ROOT_ROLE.to_owned()).and_modify(Vec::clear);
            let is_compared = |role: &&String| Duty::of_role(role).is_none() || all.roles.contains_key(*role);
            let users = all.users.iter().map(|(name, (_, roles))| {
                (name.clone(), Vec::from_iter(roles.iter().filter(is_compared).cloned()))
            });
            BTreeMap::from_iter(users)
        });

        let users = differing(&expected_users, &found_users, |one, other| {
            format!("the roles {other:?} instead of {one:?}")
        });
        self.differences.extend(users.into_iter().map(|(name, what)| format!("user {name:?} {what}")));
        let roles = differing(&expected.roles, &found.roles, |_, _| "other permissions".to_owned());
        self.differences.extend(roles.into_iter().map(|(name, what)| format!("role {name:?} {what}")));
        Ok(())
    }

    /// Chooses the common revision. Returns false if there is none.
    async fn compare_leases_and_revisions(&mut self) -> Result<bool, CommandError> {
        // The revisions come first, so that each expiry up to them shows in the leases.
        let (expected, found) = self.choose_revision().await?;
        self.compare_leases().await?;

        // A follower compacts a moment after its source.
        let found_oldest = self.target.oldest_revision(Revision(1)).await?;
        let expected_oldest = self.source.oldest_revision().await?;
        if found_oldest > expected_oldest || found_oldest < expected_oldest && !self.is_following {
            self.differences
                .extend([format!("the compacted revision is {found_oldest} instead of {expected_oldest}")]);
        }

        if self.is_following && found >= expected {
            return Ok(true);
        }
        let is_readable = self.revision >= found_oldest.max(expected_oldest);
        let is_as_expected = found == expected
            || found > expected && is_readable && self.has_only_expired_since(found).await?;
        if !is_as_expected {
            let advice = if self.is_following { "; does `oarlock etcd follow` run?" } else { "" };
            self.differences.extend([format!("the revision is {found} instead of {expected}{advice}")]);
        }
        Ok(is_readable)
    }

    /// Takes the lower of both revisions, and returns the source's and the target's. Waits for a follower that advances.
    async fn choose_revision(&mut self) -> Result<(Revision, Revision), CommandError> {
        let expected = self.source.revision().await?;
        let mut found = self.target.revision().await?;
        let mut advanced = Instant::now();
        while self.is_following && found < expected && advanced.elapsed() < self.target.timeout {
            sleep(LOOK_EVERY).await;
            let before = std::mem::replace(&mut found, self.target.revision().await?);
            if found > before {
                advanced = Instant::now();
            }
        }
        self.revision = expected.min(found);
        Ok((expected, found))
    }

    /// Leases cannot be read at a revision. So while they change, only a difference that lasts counts.
    async fn compare_leases(&mut self) -> Result<(), CommandError> {
        let mut equal = LeaseTimes::new();
        let mut lasting = self.differing_leases(&mut equal).await?;
        let began = Instant::now();
        while self.is_following && !lasting.is_empty() && began.elapsed() < FOLLOW_TIME {
            sleep(4 * LOOK_EVERY).await;
            let present = self.differing_leases(&mut equal).await?;
            lasting.retain(|id, what| present.get(id) == Some(what));
        }
        self.differences.extend(lasting.iter().map(|(id, what)| format!("lease {:x} {what}", id.get())));
        Ok(())
    }

    /// `equal` has the leases on which both have agreed so far. Nobody is asked for their times again.
    async fn differing_leases(
        &mut self,
        equal: &mut LeaseTimes,
    ) -> Result<BTreeMap<SessionId, String>, CommandError> {
        let mut expected = self.source.leases(equal).await?;
        let mut found = self.target.leases(equal).await?;
        expected.retain(|_, ttl_ms| *ttl_ms > 0);
        found.retain(|id, ttl_ms| *ttl_ms > 0 && (!is_unlisted(*ttl_ms) || expected.contains_key(id)));
        equal.extend(expected.iter().filter(|(id, ttl_ms)| found.get(id) == Some(ttl_ms)));

        let open_ms = self.target.progress().await?.open_ms;
        let expired = expected.extract_if(.., |id, ttl_ms| !found.contains_key(id) && *ttl_ms <= open_ms);
        self.expired.extend(expired.map(|(id, _)| id));

        let describe = |one: &u64, other: &u64| {
            format!("a time to live of {} s instead of {} s", other / 1_000, one / 1_000)
        };
        Ok(differing(&expected, &found, describe).into_iter().map(|(id, what)| (*id, what)).collect())
    }

    async fn compare_keys(&mut self) -> Result<(), CommandError> {
        eprintln!("comparing the keys at revision {}", self.revision);
        let mut of_file = ComparedRecords::new();
        if let VerifiedSource::File(database) = self.source {
            let mut replay = FileReplay::new(database, self.revision);
            replay.next(self.revision)?;
            of_file = replay.records;
        }

        let mut from = ZERO_BYTE;
        let mut limit = 8;
        loop {
            let pages = match self.read_pages(&of_file, &from, limit).await {
                Ok(pages) => pages,
                Err(failure) => {
                    // The remaining keys are compared at a newer revision.
                    let compacted = self.revision;
                    if failure.is_compacted()
                        && self.choose_revision().await.is_ok()
                        && self.revision > compacted
                    {
                        continue;
                    }
                    return Err(failure.into());
                }
            };

            let largest = pages[0].0.values().map(|record| record.value_bytes).max().unwrap_or(0);
            limit = (PAGE_BYTES / largest.max(1)).clamp(1, PAGE_KEYS_MAX).min(2 * limit);
            match self.compare_pages(pages) {
                Some(next) => from = next,
                None => return Ok(()),
            }
        }
    }

    /// Compares the keys of the voters that have not answered so far, because the import has read only one of them.
    ///
    /// `HashKV` would be quicker. But it blocks a member's writes while it reads the whole history, and differs between
    /// healthy members during a compaction.
    async fn compare_other_members(&mut self) -> Result<(), CommandError> {
        let VerifiedSource::Server(etcd) = self.source else { return Ok(()) };
        if self.differences.count > 0 {
            return Ok(());
        }

        let compared = etcd.header().await?;
        let voters = members::survey(etcd, compared.cluster_id).await?;
        if let Some(missing) = voters.describe_missing() {
            eprintln!("warning: these members of etcd do not answer, and are not compared: {missing}");
        }
        for (name, member) in voters.answering {
            if member.header().await?.member_id == compared.member_id {
                continue;
            }
            let source = VerifiedSource::Server(Box::new(member));
            let mut of_member = EtcdComparison::new(&source, self.target.clone(), self.is_following);
            of_member.revision = self.revision;
            of_member.compare_keys().await?;

            let place = format!(
                "etcd's members differ, so remove the wrong one with `etcdctl member remove`. Compared with {name}, "
            );
            self.differences.append(of_member.differences, &place);
        }
        Ok(())
    }

    /// Reads the next page of the source, and that of the target.
    async fn read_pages(
        &self,
        of_file: &ComparedRecords,
        from: &Bytes,
        limit: usize,
    ) -> CallResult<[(ComparedRecords, bool); 2]> {
        let (found, has_more) = read_page(&self.target, self.revision, from, None, limit).await?;
        let expected = match self.source {
            VerifiedSource::File(_) => {
                let mut rest = of_file.range(from.clone()..).map(|(key, record)| (key.clone(), *record));
                (rest.by_ref().take(limit).collect(), rest.next().is_some())
            }
            // etcd visits all keys of a range to count them, so its range ends with the target's page.
            VerifiedSource::Server(etcd) => {
                let end = if has_more { found.keys().next_back().map(|last| successor(last)) } else { None };
                read_page(etcd, self.revision, from, end, limit).await?
            }
        };
        Ok([expected, (found, has_more)])
    }

    /// Compares the keys that both pages cover. Each comes with true if there are more. Returns the next key to read.
    fn compare_pages(&mut self, pages: [(ComparedRecords, bool); 2]) -> Option<Bytes> {
        let ends = pages
            .iter()
            .filter(|(_, has_more)| *has_more)
            .filter_map(|(records, _)| records.keys().next_back());
        let next = ends.min().map(|last| successor(last));
        let [expected, found] = pages.map(|(mut records, _)| {
            records.retain(|key, _| next.as_ref().is_none_or(|next| key < next));
            records
        });

        self.keys += expected.len();
        let keys = differing(&expected, &found, |one, other| one.differences(other));
        self.differences.extend(keys.into_iter().map(|(key, what)| format!("key {} {what}", shown(key))));
        next
    }

    fn print(&self, common: &CommonArgs) -> Result<(), CommandError> {
        let Self { revision, keys, events, expired, differences: DifferenceList { listed, count }, .. } =
            self;
        if common.is_json() {
            output::print_json(&json!({
                "revision": revision.get(), "keys": keys, "events": events, "expired_leases": expired.len(),
                "difference_count": count, "differences": listed,
            }));
        } else {
            listed.iter().for_each(|line| say!("{line}"));
            say!(
                "compared leases, users and roles, and at revision {revision} keys: {keys}, events: {events}"
            );
            if !expired.is_empty() {
                say!("leases that have expired since: {}", expired.len());
            }
            if *count == 0 {
                say!("no differences");
            }
        }
        if *count == 0 { Ok(()) } else { Err(CommandError::ConditionFailed(format!("differences: {count}"))) }
    }
}
