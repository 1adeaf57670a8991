//! Finds out the outcomes of calls that their callers do not repeat, and deletes old records.

use super::answer::LEFT;
use super::rules::ShimRule;
use super::service::BackendCall;
use super::{PAGE, ShimProtocol};
use crate::call::CallId;
use crate::records::ServiceKeys;
use crate::shim::records::{CallContent, CallName, CallState, OpenRecord, StoredCall, write};
use crate::shim::route::Repetition;
use oarlock_client::{Error, KeyValue};
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite, micros, time_of_micros};
use std::sync::PoisonError;
use std::time::{Duration, SystemTime};

/// Maximum number of records that are deleted in one transaction.
const BATCH: usize = 100;
/// Number of searches for old records during the time for which records are kept.
const MARKS: u32 = 24;

/// Settings of a shim that a sweep needs.
pub(crate) trait SweepSettings: Send + Sync {
    /// Returns the route of a call, and the backend to query.
    fn backend(&self, name: &CallName, content: &CallContent) -> (Repetition, Box<dyn BackendCall>);

    /// Returns the keys of a calling service; `None` if this shim does not know the service.
    fn keys(&self, service: &str) -> Option<ServiceKeys>;

    /// Reads a monotonic clock.
    fn uptime(&self) -> Duration;
}

/// Record that is old enough to be deleted.
struct ExpiredRecord {
    key: String,
    revision: u64,
    call: Option<(CallId, ServiceKeys)>,
}

impl ShimProtocol {
    /// Finds out the outcomes of calls whose shim has ended, and whose callers do not repeat them. Calls whose outcome
    /// stays unknown are listed for operators. Backends that can return the outcome are queried again until the records
    /// are too old. Returns the number of calls that are listed as unknown.
    pub(crate) async fn settle_left(
        &self,
        due: &dyn SweepSettings,
        patience: Duration,
    ) -> Result<usize, Error> {
        let now = self.environment.now();
        let before = self.swept.lock().unwrap_or_else(PoisonError::into_inner).replace(now);
        let mut span = KeySpan::below(&self.place.all_open()).limit(PAGE);
        let mut unknown = 0;
        loop {
            let page = self.environment.read(vec![span.clone()]).await?.records;
            let Some((last, _)) = page.last_key_value() else { return Ok(unknown) };
            span = span.after(last);
            for (key, entry) in &page {
                let Ok(open) = serde_json::from_slice::<OpenRecord>(&entry.value) else { continue };
                unknown += usize::from(!open.why.is_empty());
                let age = |at: SystemTime| at.duration_since(time_of_micros(open.at)).unwrap_or_default();
                let is_due = match open.why.is_empty() {
                    // The shim that forwards the call may still get the response, even without its session.
                    true => age(now) >= patience,
                    false => is_time_to_ask(before.map(age), age(now)),
                };
                if let Some(name) = self.place.name_of(key).filter(|_| is_due) {
                    self.settle_one(due, &name, entry, &open).await?;
                }
            }
        }
    }

    async fn settle_one(
        &self,
        due: &dyn SweepSettings,
        name: &CallName,
        entry: &KeyValue,
        open: &OpenRecord,
    ) -> Result<(), Error> {
        let key = self.place.record(name);
        let seen = self.environment.read(vec![KeySpan::one(key.clone())]).await?;
        let found =
            seen.get(&key).and_then(|found| Some((found.mod_revision, StoredCall::read(&found.value)?)));
        let Some((found, record)) = found else {
            // A call that is listed as unknown stays unchanged.
            return if open.why.is_empty() { self.list_for_good(name, entry).await } else { Ok(()) };
        };
        let (repetition, backend) = due.backend(name, &record.content);
        let may_ask = repetition == Repetition::Ask && (open.why.is_empty() || ShimRule::AskAgain.holds());
        let is_left = match &record.state {
            CallState::Forwarding(by) => self.has_ended(by) || !self.is_shim_alive(by).await,
            CallState::Interrupted(_) => repetition != Repetition::Repeat,
            CallState::Unknown(_) => may_ask,
            CallState::Replied(_) | CallState::Acknowledged => false,
        };
        if !is_left {
            return Ok(());
        }
        let told = if may_ask { backend.ask().await } else { None };
        let state = match (told, &record.state) {
            (Some(reply), _) => CallState::Replied(reply),
            (None, CallState::Unknown(_)) => return Ok(()),
            (None, _) if repetition == Repetition::Repeat => CallState::Interrupted(LEFT.to_owned()),
            (None, _) => CallState::Unknown(LEFT.to_owned()),
        };
        let record = StoredCall { state, ..record };
        // If another shim was faster, its response takes precedence.
        self.environment.write(self.answer_write(name, found, &record)).await.map(drop)
    }

    /// Lists a call as unknown for good, because its record no longer exists and its outcome can never be found out.
    async fn list_for_good(&self, name: &CallName, entry: &KeyValue) -> Result<(), Error> {
        let open = self.place.open(name);
        let Ok(found) = serde_json::from_slice::<OpenRecord>(&entry.value) else { return Ok(()) };
        let known = OpenRecord { shim: String::new(), why: LEFT.to_owned(), ..found };
        let when = vec![
            KeyCondition::Unchanged(open.clone(), entry.mod_revision),
            KeyCondition::Absent(self.place.record(name)),
        ];
        let then = vec![KeyChange::Put(open, write(&known).into())];
        self.environment.write(KeyWrite { when, then, ..KeyWrite::default() }).await.map(drop)
    }

    /// Deletes records that have not changed for `keep`. Only one shim at a time does this. Returns the number of
    /// deleted records. Call this function at regular intervals, because it also counts the running time.
    pub(crate) async fn remove_old(&self, due: &dyn SweepSettings, keep: Duration) -> Result<usize, Error> {
        let uptime = || match ShimRule::RunningTime.holds() {
            true => due.uptime(),
            false => Duration::from_micros(micros(self.environment.now())),
        };
        let expired =
            self.age_clock.expired_revision(&*self.environment, &self.place.clock(), uptime, keep).await?;
        if !self.claim_period(keep).await? || expired == 0 {
            return Ok(0);
        }

        let mut removed = 0;
        for kind in ["calls", "keys"] {
            let mut span = KeySpan::below(&self.place.records(kind)).keys_only().limit(PAGE);
            loop {
                let page = self.environment.read(vec![span.clone()]).await?.records;
                let Some((last, _)) = page.last_key_value() else { break };
                span = span.after(last);
                let old = page.iter().filter(|(_, record)| record.mod_revision <= expired);
                let old: Vec<ExpiredRecord> =
                    old.filter_map(|(key, record)| self.old(due, key, record.mod_revision)).collect();
                for batch in old.chunks(BATCH) {
                    removed += self.remove(batch).await?;
                }
            }
        }
        Ok(removed)
    }

    /// Writes the mark of the current period, and deletes old marks. Returns `false` if a shim has done that already.
    ///
    /// The time of day only decides when a shim searches, not what it deletes. Shims before release 0.6 take the age of
    /// records from these marks, so the newest of the old marks stays.
    async fn claim_period(&self, keep: Duration) -> Result<bool, Error> {
        let now = self.environment.now();
        let period = u64::try_from((keep / MARKS).as_micros()).unwrap_or(u64::MAX).max(1);
        let mark = self.place.mark(time_of_micros(micros(now) / period * period));
        let then = vec![KeyChange::Put(mark.clone(), micros(now).to_string().into())];
        let write = KeyWrite { when: vec![KeyCondition::Absent(mark)], then, ..KeyWrite::default() };
        if !self.environment.write(write).await?.is_done() {
            return Ok(false);
        }

        let marks = KeySpan::below(&self.place.marks()).limit(PAGE);
        let marks = self.environment.read(vec![marks]).await?.records;
        let is_old = |mark: &KeyValue| mark.text().parse().map_or(now, time_of_micros) + keep <= now;
        let old_marks = marks.into_iter().filter(|(_, mark)| is_old(mark));
        for (key, _) in old_marks.rev().skip(1) {
            let then = vec![KeyChange::Delete(key)];
            self.environment.write(KeyWrite { then, ..KeyWrite::default() }).await?;
        }
        Ok(true)
    }

    /// Describes an old record. Returns `None` if this shim does not know the calling service, because it is then
    /// unknown whether the call may be repeated.
    fn old(&self, due: &dyn SweepSettings, key: &str, revision: u64) -> Option<ExpiredRecord> {
        let call = self.place.name_of(key)?.call();
        let call = match call {
            Some(call) => {
                let keys = due.keys(&call.service)?;
                Some((call, keys))
            }
            None => None,
        };
        Some(ExpiredRecord { key: key.to_owned(), revision, call })
    }

    async fn remove(&self, batch: &[ExpiredRecord]) -> Result<usize, Error> {
        let calls = batch.iter().filter_map(|old| old.call.as_ref());
        let wanted = calls.flat_map(|(call, keys)| [keys.request(&call.key, &call.request), keys.call(call)]);
        let seen = self.environment.read(wanted.map(KeySpan::one).collect()).await?;
        let mut write = KeyWrite::default();
        for ExpiredRecord { key, revision, call } in batch {
            let condition = match call {
                Some((call, keys)) => {
                    let (request, response) = (keys.request(&call.key, &call.request), keys.call(call));
                    match (seen.get(&request).is_some(), seen.get(&response).is_some()) {
                        (true, false) if ShimRule::KeepOpen.holds() => continue,
                        (true, false) => None,
                        (true, true) => Some(KeyCondition::Present(response)),
                        (false, _) => Some(KeyCondition::Absent(request)),
                    }
                }
                None => None,
            };
            write.when.push(KeyCondition::Unchanged(key.clone(), *revision));
            write.when.extend(condition);
            write.then.push(KeyChange::Delete(key.clone()));
        }
        let count = write.then.len();
        // If a record was just changed, it and the rest of its batch are left for the next sweep.
        let is_removed = count > 0 && self.environment.write(write).await?.is_done();
        Ok(if is_removed { count } else { 0 })
    }
}

/// Returns whether a backend is queried again for a call with an unknown outcome: at first in each sweep, and later
/// whenever the call is an eighth older than at the last query.
fn is_time_to_ask(before: Option<Duration>, age: Duration) -> bool {
    let step = |age: Duration| {
        let seconds = age.as_secs().max(1);
        let coarse = seconds.ilog2().saturating_sub(3);
        (coarse, seconds >> coarse)
    };
    before.is_none_or(|before| step(before) != step(age))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_is_asked_less_often_for_older_calls() {
        const EVERY: u64 = 10;
        let asked = |from: u64, to: u64| {
            let ages = (from..to).step_by(EVERY as usize).map(Duration::from_secs);
            ages.filter(|age| is_time_to_ask(Some(*age), *age + Duration::from_secs(EVERY))).count()
        };
        assert_eq!(asked(0, 60), 6);
        assert!((30..=60).contains(&asked(60, 3600)), "{}", asked(60, 3600));
        assert!((25..=50).contains(&asked(3600, 86_400)), "{}", asked(3600, 86_400));
        assert!(is_time_to_ask(None, Duration::from_secs(5)), "a shim that has just started");
    }
}
