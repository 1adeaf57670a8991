//! The quotas with their usage, which every change updates.

use crate::codec::{Codec, damaged, impl_codec};
use crate::entry::overlay::EntryOverlay;
use crate::entry::record_value::RecordValue;
use crate::keys::{self, Space};
use crate::kv;
use crate::session;
use crate::tree;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, Rejection, ReplyBody};
use oarlock_types::limits::{
    self, AUTH_NAME_BYTES_MAX, QUOTA_BYTES_PER_ENTRY_MAX, QUOTA_RECORDS_PER_ENTRY_MAX, QUOTAS_MAX,
};
use oarlock_types::quota::{
    QuotaAmounts, QuotaInfo, QuotaLimits, QuotaOp, QuotaRejection, QuotaResource, QuotaScope, QuotaUsage,
    UNLIMITED,
};
use oarlock_types::tree::path;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

const FORMAT: u8 = 1;

/// The stored record of a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
struct QuotaRecord {
    limits: QuotaAmounts,
    used: QuotaAmounts,
    /// Full key of the last record that was counted; `None` once all records are counted.
    counted_to: Option<Bytes>,
}

impl_codec! { struct QuotaRecord { limits, used, counted_to } }

impl_codec! { struct QuotaAmounts { keys, bytes, sessions } }

impl QuotaRecord {
    /// A new quota, which has counted nothing and so rejects nothing.
    fn new(limits: QuotaAmounts) -> Self {
        Self { limits, used: QuotaAmounts::default(), counted_to: Some(Bytes::new()) }
    }

    fn encode(&self) -> Bytes {
        self.to_record(FORMAT, 32)
    }

    fn decode(record: &Bytes) -> Self {
        Self::of_record("quota", FORMAT, record)
    }

    /// Returns true if the record under this full key is counted.
    fn has_counted(&self, full: &[u8]) -> bool {
        self.counted_to.as_ref().is_none_or(|last| full <= &last[..])
    }

    /// Limit and usage of each resource.
    fn limits_and_use(&self) -> [(QuotaResource, u64, u64); 3] {
        let Self { limits, used, .. } = self;
        [
            (QuotaResource::Keys, limits.keys, used.keys),
            (QuotaResource::Bytes, limits.bytes, used.bytes),
            (QuotaResource::Sessions, limits.sessions, used.sessions),
        ]
    }
}

/// The amounts that a command adds to a quota, and removes from it.
#[derive(Clone, Copy, Debug, Default)]
struct QuotaChange {
    added: QuotaAmounts,
    removed: QuotaAmounts,
}

impl QuotaChange {
    fn note(&mut self, before: QuotaAmounts, after: QuotaAmounts) {
        if crate::planted("quota_keeps_deleted") && after == QuotaAmounts::default() {
            return;
        }
        self.removed = sum(self.removed, before);
        self.added = sum(self.added, after);
    }
}

fn sum(one: QuotaAmounts, other: QuotaAmounts) -> QuotaAmounts {
    QuotaAmounts {
        keys: one.keys + other.keys,
        bytes: one.bytes + other.bytes,
        sessions: one.sessions + other.sessions,
    }
}

/// The difference, which is never below zero, as [`check`] verifies.
fn difference(one: QuotaAmounts, other: QuotaAmounts) -> QuotaAmounts {
    QuotaAmounts {
        keys: one.keys.saturating_sub(other.keys),
        bytes: one.bytes.saturating_sub(other.bytes),
        sessions: one.sessions.saturating_sub(other.sessions),
    }
}

/// Quotas of the state, with their usage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quotas {
    prefixes: BTreeMap<Bytes, QuotaRecord>,
    users: BTreeMap<String, QuotaRecord>,
    znodes: BTreeMap<Bytes, QuotaRecord>,
}

impl Quotas {
    /// Reads all quotas.
    pub(crate) fn load(view: &dyn View) -> Self {
        let mut quotas = Self::default();
        let (from, to) = keys::QUOTA_SPAN;
        view.scan(from, to, false, &mut |full, record| {
            let quota = QuotaRecord::decode(record);
            match keys::parse_quota(full) {
                Some(QuotaScope::Prefix(prefix)) => drop(quotas.prefixes.insert(prefix, quota)),
                Some(QuotaScope::User(user)) => drop(quotas.users.insert(user, quota)),
                Some(QuotaScope::Znodes(top)) => drop(quotas.znodes.insert(top, quota)),
                None => damaged("quota", "its key names nobody"),
            }
            ControlFlow::Continue(())
        });
        quotas
    }

    fn is_empty(&self) -> bool {
        self.prefixes.is_empty() && self.users.is_empty() && self.znodes.is_empty()
    }

    /// Returns true if a quota counts some key of the range.
    pub(crate) fn count_keys_of(&self, range: &KeyRange) -> bool {
        let (from, to) = keys::kv_span(range);
        self.prefixes.keys().any(|prefix| {
            let (first, beyond) = keys::kv_span(&KeyRange::prefix(prefix));
            first < to && from < beyond
        })
    }

    fn records(&self) -> impl Iterator<Item = &QuotaRecord> {
        self.prefixes.values().chain(self.users.values()).chain(self.znodes.values())
    }

    /// All quotas with their scopes: prefixes, then users, then znodes.
    fn scopes(&self) -> impl Iterator<Item = (QuotaScope, &QuotaRecord)> {
        let prefixes =
            self.prefixes.iter().map(|(prefix, quota)| (QuotaScope::Prefix(prefix.clone()), quota));
        let users = self.users.iter().map(|(user, quota)| (QuotaScope::User(user.clone()), quota));
        let znodes = self.znodes.iter().map(|(top, quota)| (QuotaScope::Znodes(top.clone()), quota));
        prefixes.chain(users).chain(znodes)
    }

    /// Executes a change of quotas.
    pub(crate) fn execute(
        &mut self,
        overlay: &mut EntryOverlay<'_>,
        op: &QuotaOp,
    ) -> Result<ReplyBody, Rejection> {
        match op {
            QuotaOp::Set { of, limits } => self.set(overlay, of, limits)?,
            QuotaOp::Remove { of } => {
                let removed = match of {
                    QuotaScope::Prefix(prefix) => self.prefixes.remove(prefix),
                    QuotaScope::User(user) => self.users.remove(user),
                    QuotaScope::Znodes(top) => self.znodes.remove(top),
                };
                removed.ok_or_else(|| QuotaRejection::NotFound { of: of.clone() })?;
                overlay.delete(keys::quota(of));
            }
            QuotaOp::Count => self.count(overlay),
        }
        Ok(ReplyBody::Done)
    }

    fn set(
        &mut self,
        overlay: &mut EntryOverlay<'_>,
        of: &QuotaScope,
        new: &QuotaLimits,
    ) -> Result<(), Rejection> {
        if of.is_empty() {
            return Err(QuotaRejection::Nameless.into());
        }
        limits::check_limit("bytes of the quota's name", of.len(), AUTH_NAME_BYTES_MAX)?;
        if let QuotaScope::Znodes(top) = of {
            path::validate(top)?;
        }
        let count = self.prefixes.len() + self.users.len() + self.znodes.len();
        let quota = self.get(of);
        if quota.is_none() && count >= QUOTAS_MAX {
            return Err(QuotaRejection::TooMany.into());
        }
        let none = QuotaAmounts { keys: UNLIMITED, bytes: UNLIMITED, sessions: UNLIMITED };
        let mut changed = quota.cloned().unwrap_or_else(|| QuotaRecord::new(none));
        let limits = &mut changed.limits;
        match of {
            QuotaScope::Prefix(_) | QuotaScope::Znodes(_) => {
                limits.keys = new.keys.unwrap_or(limits.keys);
                limits.bytes = new.bytes.unwrap_or(limits.bytes);
            }
            QuotaScope::User(_) => limits.sessions = new.sessions.unwrap_or(limits.sessions),
        }
        self.store(overlay, of, changed);
        Ok(())
    }

    fn get(&self, of: &QuotaScope) -> Option<&QuotaRecord> {
        match of {
            QuotaScope::Prefix(prefix) => self.prefixes.get(prefix),
            QuotaScope::User(user) => self.users.get(user),
            QuotaScope::Znodes(top) => self.znodes.get(top),
        }
    }

    fn store(&mut self, overlay: &mut EntryOverlay<'_>, of: &QuotaScope, quota: QuotaRecord) {
        overlay.put(keys::quota(of), quota.encode());
        match of {
            QuotaScope::Prefix(prefix) => drop(self.prefixes.insert(prefix.clone(), quota)),
            QuotaScope::User(user) => drop(self.users.insert(user.clone(), quota)),
            QuotaScope::Znodes(top) => drop(self.znodes.insert(top.clone(), quota)),
        }
    }

    /// Counts the changes of the present proposal.
    ///
    /// # Errors
    /// The proposal added more than a quota allows, and has to be undone. With `is_free` it is never rejected.
    pub(crate) fn charge(&mut self, overlay: &mut EntryOverlay<'_>, is_free: bool) -> Result<(), Rejection> {
        if self.is_empty() {
            return Ok(());
        }
        let mut changes: BTreeMap<QuotaScope, QuotaChange> = BTreeMap::new();
        overlay.changed(|full, before, after| {
            if full[0] == Space::Kv.byte() {
                let key = &full[1..];
                let amounts = |record: &RecordValue| record.amounts(|r| key_amounts(key, r));
                for prefix in self.quotas_of_key(key, full) {
                    let change = changes.entry(QuotaScope::Prefix(prefix)).or_default();
                    change.note(amounts(before), amounts(after));
                }
            } else if full[0] == Space::Tree.byte() {
                let amounts = |record: &RecordValue| record.amounts(|r| tree::quota_amounts(&full[1..], r));
                for top in self.quotas_of_znode(full) {
                    changes.entry(QuotaScope::Znodes(top)).or_default().note(amounts(before), amounts(after));
                }
            } else if full[0] == Space::Sessions.byte() && before.whole().is_some() != after.whole().is_some()
            {
                let before = before.whole();
                let after = after.whole();
                let principal =
                    before.or(after).map(|record| session::SessionRecord::decode(record).principal);
                let user = principal.unwrap_or_default();
                if self.users.get(&user).is_some_and(|quota| quota.has_counted(full)) {
                    let amounts = |record: Option<&Bytes>| QuotaAmounts {
                        sessions: u64::from(record.is_some()),
                        ..QuotaAmounts::default()
                    };
                    changes.entry(QuotaScope::User(user)).or_default().note(amounts(before), amounts(after));
                }
            }
        });
        let mut charged = Vec::with_capacity(changes.len());
        for (of, change) in changes {
            let Some(quota) = self.get(&of) else { continue };
            let used = difference(sum(quota.used, change.added), change.removed);
            let after = QuotaRecord { used, ..quota.clone() };
            let is_free = is_free || crate::planted("quota_ignores_growth") && used.keys == quota.used.keys;
            if !is_free && let Some(refusal) = exceeded(&of, quota, &after) {
                return Err(refusal.into());
            }
            charged.push((of, after));
        }
        charged.into_iter().for_each(|(of, quota)| self.store(overlay, &of, quota));
        Ok(())
    }

    /// Returns the prefixes of a key that have a quota in which the key is counted.
    fn quotas_of_key(&self, key: &[u8], full: &[u8]) -> Vec<Bytes> {
        let mut found = Vec::new();
        let mut end = Bound::Included(key);
        // Takes the greatest stored prefix that is not above the key. If the key does not begin with it, all stored
        // prefixes of the key are at most as long as what both have in common, and the search continues there.
        while let Some((prefix, quota)) = self.prefixes.range::<[u8], _>((Bound::Unbounded, end)).next_back()
        {
            let common = key.iter().zip(prefix).take_while(|(one, other)| one == other).count();
            if common < prefix.len() {
                end = Bound::Included(&key[..common]);
                continue;
            }
            end = Bound::Excluded(&key[..common]);
            if quota.has_counted(full) {
                found.push(prefix.clone());
            }
        }
        found
    }

    /// Returns the paths of the quotas in which the znode under this full key is counted.
    fn quotas_of_znode(&self, full: &[u8]) -> Vec<Bytes> {
        let mut found = Vec::new();
        let mut next = Some(&full[1..]);
        while let Some(ancestor) = next {
            if let Some((top, quota)) = self.znodes.get_key_value(ancestor)
                && quota.has_counted(full)
            {
                found.push(top.clone());
            }
            next = path::split(ancestor).map(|(parent, _)| parent);
        }
        found
    }

    /// Returns true if a quota has not counted all records yet.
    pub(crate) fn is_counting(&self) -> bool {
        self.records().any(|quota| quota.counted_to.is_some())
    }

    /// Counts a bounded number of records.
    fn count(&mut self, overlay: &mut EntryOverlay<'_>) {
        let mut left =
            CountingBudget { records: QUOTA_RECORDS_PER_ENTRY_MAX, bytes: QUOTA_BYTES_PER_ENTRY_MAX };
        let unknown = self.scopes().filter(|(_, quota)| quota.counted_to.is_some());
        let mut counted = Vec::new();
        for (of, quota) in unknown {
            let mut quota = quota.clone();
            left.count(overlay, &of, &mut quota);
            counted.push((of, quota));
            if left.is_none() {
                break;
            }
        }
        counted.into_iter().for_each(|(of, quota)| self.store(overlay, &of, quota));
    }

    /// Returns all quotas with their usage, prefixes first.
    pub(crate) fn list(&self) -> Vec<QuotaInfo> {
        let info = |of, quota: &QuotaRecord| QuotaInfo {
            of,
            limits: quota.limits,
            used: quota.used,
            is_counted: quota.counted_to.is_none(),
        };
        self.scopes().map(|(of, quota)| info(of, quota)).collect()
    }

    /// Returns a summary of the usage: number of quotas, number of full ones, and the highest usage in percent.
    pub(crate) fn usage(&self) -> QuotaUsage {
        let mut all = QuotaUsage::default();
        for quota in self.records() {
            let percent = |(_, limit, used): (QuotaResource, u64, u64)| match limit {
                UNLIMITED => 0,
                0 => 100,
                limit => u64::try_from(u128::from(used) * 100 / u128::from(limit)).unwrap_or(u64::MAX),
            };
            let percent = quota.limits_and_use().into_iter().map(percent).max().unwrap_or(0);
            all.count += 1;
            all.full += u64::from(percent >= 100);
            all.most_percent = all.most_percent.max(percent);
        }
        all
    }
}

/// The amounts that a key takes.
fn key_amounts(key: &[u8], record: &Bytes) -> QuotaAmounts {
    kv::KeyRecord::decode(record).quota_amounts(key)
}

/// The rejection, if the change from `before` to `after` exceeds the limits. A quota that is still counting rejects
/// nothing.
fn exceeded(of: &QuotaScope, before: &QuotaRecord, after: &QuotaRecord) -> Option<QuotaRejection> {
    if after.counted_to.is_some() {
        return None;
    }
    let sides = before.limits_and_use().into_iter().zip(after.limits_and_use());
    let mut too_much = sides.filter(|((_, limit, used), (_, _, then))| then > used && then > limit);
    too_much.next().map(|((counted, limit, used), (_, _, then))| {
        let (of, more) = (of.clone(), then - used);
        QuotaRejection::Exceeded { of, counted, limit, used, more }
    })
}

/// The number of records that may still be read in this entry.
struct CountingBudget {
    records: usize,
    bytes: usize,
}

impl CountingBudget {
    fn is_none(&self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    /// Continues the count of a quota.
    fn count(&mut self, view: &dyn View, of: &QuotaScope, quota: &mut QuotaRecord) {
        let (first, end) = span(of);
        // Continues with the first possible key after the last one that was counted.
        let next = quota.counted_to.iter().map(|last| Bytes::from([&last[..], &[0]].concat()));
        let from = next.chain([first]).max().unwrap_or_default();
        quota.counted_to = None;
        view.scan(&from, &end, false, &mut |full, record| {
            quota.used = sum(quota.used, counted_amounts(of, full, record));
            self.records -= 1;
            self.bytes = self.bytes.saturating_sub(record.len());
            if self.is_none() {
                quota.counted_to = Some(Bytes::copy_from_slice(full));
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
    }
}

/// The span of the records that a quota counts.
fn span(of: &QuotaScope) -> (Bytes, Bytes) {
    match of {
        QuotaScope::Prefix(prefix) => keys::kv_span(&KeyRange::prefix(prefix)),
        QuotaScope::User(_) => (Space::Sessions.key(&[]), Bytes::copy_from_slice(&Space::Sessions.end())),
        // The span can contain siblings, such as `/app-2` between `/app` and `/app/x`. They count as nothing.
        QuotaScope::Znodes(top) => {
            let top = top.strip_suffix(b"/").unwrap_or(&top[..]);
            (Space::Tree.key(&[top]), Space::Tree.key(&[top, &[b'/' + 1]]))
        }
    }
}

/// The amounts of a record in the span of a quota.
fn counted_amounts(of: &QuotaScope, full: &[u8], record: &Bytes) -> QuotaAmounts {
    match of {
        QuotaScope::Prefix(_) => key_amounts(&full[1..], record),
        QuotaScope::User(user) => {
            let is_theirs = session::SessionRecord::decode(record).principal == *user;
            QuotaAmounts { sessions: u64::from(is_theirs), ..QuotaAmounts::default() }
        }
        QuotaScope::Znodes(top) if path::is_within(&full[1..], top) => {
            tree::quota_amounts(&full[1..], record)
        }
        QuotaScope::Znodes(_) => QuotaAmounts::default(),
    }
}

/// Restarts the count of every quota, because the state was replaced.
pub(crate) fn restart_counting(overlay: &mut EntryOverlay<'_>) {
    for QuotaInfo { of, limits, .. } in Quotas::load(overlay).list() {
        overlay.put(keys::quota(&of), QuotaRecord::new(limits).encode());
    }
}

/// Checks that the machine has all quotas, and that their usage is right.
pub(crate) fn check(view: &dyn View, known: &Quotas) -> Result<(), String> {
    let stored = Quotas::load(view);
    if stored != *known {
        return Err(format!("the machine knows the quotas {known:?}, and {stored:?} are stored"));
    }
    for QuotaInfo { of, .. } in stored.list() {
        let Some(quota) = stored.get(&of) else { continue };
        let (mut there, (from, to)) = (QuotaAmounts::default(), span(&of));
        view.scan(&from, &to, false, &mut |full, record| {
            if quota.has_counted(full) {
                there = sum(there, counted_amounts(&of, full, record));
            }
            ControlFlow::Continue(())
        });
        if there != quota.used {
            return Err(format!("the quota of {of} counts {:?}, and there are {there:?}", quota.used));
        }
    }
    Ok(())
}
