//! Registration with transactions and a watch. It serves below release level 6, and for what the call `Register`
//! lacks: a condition on a name's target, a record that is removed for a while, and a removal that no delayed write can
//! undo although the caller's session goes on.
//!
//! Every change is a transaction on the condition that the key has not changed since this task wrote it. So if another
//! client has changed the record, for example an operator who has set "draining", the change is never overwritten
//! unread. And if two processes register the same instance, only the later one continues to write.

use super::{RegistrationEnd, RegistrationTask, SessionSource, has_lapsed, lapse_changes};
use crate::error::Error;
use crate::registry::check::CheckResult;
use crate::registry::desired::DesiredRegistration;
use crate::registry::names::is_set_by_name;
use crate::registry::registration::RegistrationState;
use crate::session::Session;
use crate::site::timeline_of;
use crate::txn::{compare, op};
use crate::types::KeyValue;
use crate::watch::{Watch, WatchItem};
use futures::StreamExt;
use oarlock_proto::registry::{Health, Instance};
use oarlock_proto::v1::watch_event::Cause;
use tokio::time::Instant;

/// Maximum number of records that are remembered from writes with an unknown outcome. If an older one is found in the
/// cluster, it is treated like one of another client, which costs one more write.
const UNCONFIRMED_MAX: usize = 16;

/// Owners from which the key may be taken over.
#[derive(Clone, Copy)]
pub(super) enum FormerOwner {
    /// Any owner: an earlier run of this program, or a process that is to be replaced.
    Anybody,
    /// The previous session of this registration, the owner from which that was to take the key over, or no session.
    /// The previous session may have failed before it wrote the key.
    Sessions { previous: u64, its_predecessor: u64 },
    /// No other owner, because the key was already written with the current session.
    Nobody,
}

impl FormerOwner {
    fn includes(self, owner: u64) -> bool {
        match self {
            Self::Anybody => true,
            Self::Sessions { previous, its_predecessor } => [previous, its_predecessor, 0].contains(&owner),
            Self::Nobody => false,
        }
    }
}

/// Known state of the key during one session.
struct KnownKey<'s> {
    session: &'s Session,
    /// Owners from which the key may be taken over, as long as nothing was written with this session.
    may_take_from: FormerOwner,
    /// Owner of the key when this session first read it; 0 for none.
    first_owner: u64,
    /// Revision of the key's last change; 0 if the key does not exist.
    revision: u64,
    /// Revision up to which all changes are known.
    seen: u64,
    record: Option<Instance>,
    /// Records that were written since the last known change, with an unknown outcome.
    unconfirmed: Vec<Option<Instance>>,
}

impl RegistrationTask {
    /// Registers the instance with one session, and keeps its record until the session or the registration ends.
    /// Returns the reason for the end of the registration.
    pub(super) async fn run_with_keys(
        &mut self,
        session: Session,
    ) -> std::result::Result<String, RegistrationEnd> {
        let replacements = self.replacements_before;
        let mut known = self.claim(&session).await?;
        self.refresh_target().await?;
        self.former_owner =
            FormerOwner::Sessions { previous: session.id(), its_predecessor: known.first_owner };
        self.timeline_before = timeline_of(known.seen);
        let mut changes = self.desired.subscribe();
        let mut watch: Option<Watch> = None;
        let mut lost = Box::pin(session.lost());
        let mut validity = session.validity();
        loop {
            changes.mark_unchanged();
            let desired = self.desired.borrow().clone();
            if desired.leave {
                return self.leave(known).await;
            }
            let is_lapsed = has_lapsed(&validity.borrow());
            if is_lapsed {
                self.lapsed(&session);
            }
            let wanted = self.wanted(&desired);
            if wanted != known.record {
                self.write(&mut known, wanted).await?;
                continue;
            }
            if !is_lapsed {
                self.settled(&known, desired.number);
            }
            let watch = watch.get_or_insert_with(|| self.follow(known.seen + 1));
            tokio::select! {
                _ = changes.changed() => {}
                () = self.withdrawal(&known) => {}
                true = lapse_changes(&mut validity, is_lapsed) => {}
                item = watch.next() => {
                    // The watch may reach another cluster before the session does. The key there was not taken away.
                    if self.replacements() != replacements {
                        let cause = "another cluster has replaced the one that had it".into();
                        return Err(RegistrationEnd::Retry(Error::SessionLost { session: session.id(), cause }));
                    }
                    let ended = || Error::Unknown { message: "the watch ended".into() };
                    let item = item.unwrap_or_else(|| Err(ended())).map_err(RegistrationEnd::Retry)?;
                    self.handle_item(&mut known, item)?;
                }
                cause = &mut lost => {
                    let cause = cause.unwrap_or_else(|| "it was closed".into());
                    return Err(RegistrationEnd::Retry(Error::SessionLost { session: session.id(), cause }));
                }
            }
        }
    }

    async fn refresh_target(&mut self) -> std::result::Result<(), RegistrationEnd> {
        let Some(target) = &mut self.target else { return Ok(()) };
        target.refresh(self.source.client()).await.map_err(RegistrationEnd::Retry)
    }

    fn follow(&self, from: u64) -> Watch {
        self.source.client().watch(self.key.clone()).from(from).resync().start()
    }

    /// Returns the record that the key should contain now; `None` if the key should not exist.
    fn wanted(&mut self, desired: &DesiredRegistration) -> Option<Instance> {
        let record = self.target.iter().fold(desired.record(), |record, target| target.apply_to(record));
        if record.health == Health::Critical {
            self.critical_since.get_or_insert_with(Instant::now);
        } else {
            self.critical_since = None;
        }
        let is_due = self.due().is_some_and(|due| due <= Instant::now());
        (!is_due).then_some(record)
    }

    /// Returns the time at which a critical record has to be removed.
    fn due(&self) -> Option<Instant> {
        Some(self.critical_since? + self.remove_after?)
    }

    async fn withdrawal(&self, known: &KnownKey<'_>) {
        match self.due().filter(|_| known.record.is_some()) {
            Some(due) => tokio::time::sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    fn settled(&self, known: &KnownKey<'_>, number: u64) {
        let (session, revision) = (known.session.id(), known.revision);
        self.status.send_modify(|status| {
            status.state = match known.record {
                Some(_) => RegistrationState::Registered { session, revision },
                None => RegistrationState::Withdrawn,
            };
            (status.written, status.error) = (status.written.max(number), None);
        });
    }

    /// Reads the key for the first time during a session.
    async fn claim<'s>(&self, session: &'s Session) -> std::result::Result<KnownKey<'s>, RegistrationEnd> {
        let outcome = session.txn().then(op::get(self.key.clone())).await.map_err(RegistrationEnd::Retry)?;
        // After a failover, the key may belong to a session of this registration before the previous one.
        let timeline = timeline_of(outcome.revision);
        let is_kept = |record: KeyValue| timeline_of(record.mod_revision) < timeline;
        let is_from_before_failover =
            timeline > self.timeline_before && outcome.first_record().is_some_and(is_kept);
        let mut known = KnownKey {
            session,
            may_take_from: if is_from_before_failover { FormerOwner::Anybody } else { self.former_owner },
            first_owner: outcome.first_record().map_or(0, |record| record.owner),
            revision: 0,
            seen: outcome.revision,
            record: None,
            unconfirmed: Vec::new(),
        };
        if let Some(current) = outcome.first_record() {
            self.note_change(&mut known, Some(&current), outcome.revision)?;
        }
        Ok(known)
    }

    async fn write(
        &mut self,
        known: &mut KnownKey<'_>,
        wanted: Option<Instance>,
    ) -> std::result::Result<(), RegistrationEnd> {
        let key = self.key.clone();
        let then = match &wanted {
            Some(record) => {
                let value =
                    serde_json::to_vec(record).map_err(|error| RegistrationEnd::Final(error.to_string()))?;
                op::put_owned(key.clone(), value, known.session.id())
            }
            None => op::delete(key.clone()),
        };
        let txn = known.session.txn().when(compare::mod_revision(key.clone()).eq(known.revision));
        let txn = self.target.iter().fold(txn, |txn, target| txn.when(target.is_unchanged()));
        let outcome = match txn.then(then).otherwise(op::get(key)).await {
            Ok(outcome) => outcome,
            Err(error @ Error::Unknown { .. }) => {
                known.unconfirmed.truncate(UNCONFIRMED_MAX - 1);
                known.unconfirmed.insert(0, wanted);
                self.status.send_modify(|status| status.error = Some(error));
                return Ok(());
            }
            Err(error) => return Err(RegistrationEnd::Retry(error)),
        };
        if !outcome.succeeded {
            self.refresh_target().await?;
            let current = outcome.first_record();
            if current.as_ref().map_or(0, |current| current.mod_revision) == known.revision {
                return Ok(()); // only the name's key has changed
            }
            return self.note_change(known, current.as_ref(), outcome.revision);
        }
        known.revision = if wanted.is_some() { outcome.revision } else { 0 };
        (known.seen, known.may_take_from) = (outcome.revision, FormerOwner::Nobody);
        known.record = wanted;
        known.unconfirmed.clear();
        Ok(())
    }

    /// Updates the known state of the key after a change that this task has not made.
    fn note_change(
        &self,
        known: &mut KnownKey<'_>,
        current: Option<&KeyValue>,
        at: u64,
    ) -> std::result::Result<(), RegistrationEnd> {
        let is_after_failover = timeline_of(at) > timeline_of(known.seen);
        known.seen = known.seen.max(at);
        let record = current.and_then(|current| serde_json::from_slice::<Instance>(&current.value).ok());
        let was_tried = known.unconfirmed.contains(&record);
        known.unconfirmed.clear();
        let revision = current.map_or(0, |current| current.mod_revision);
        if is_after_failover && revision < known.revision {
            // A failover has lost the last change, so the record must be written again.
            (known.revision, known.record) = (revision, None);
            return Ok(());
        }
        let Some(current) = current else {
            if !was_tried && known.record.is_some() {
                return Err(RegistrationEnd::Final("its record was removed by somebody else".into()));
            }
            (known.revision, known.record) = (0, None);
            return Ok(());
        };
        known.revision = current.mod_revision;
        if current.owner != known.session.id() {
            known.record = None;
            let cause = || RegistrationEnd::Final("somebody else registered the same instance".into());
            return if known.may_take_from.includes(current.owner) { Ok(()) } else { Err(cause()) };
        }
        if let Some(record) = record.as_ref().filter(|_| !was_tried) {
            self.take_over_health(record);
        }
        (known.record, known.may_take_from) = (record, FormerOwner::Nobody);
        Ok(())
    }

    fn take_over_health(&self, foreign: &Instance) {
        if self.target.is_some() && is_set_by_name(foreign) {
            return; // this is no report, and as an override it would outlast the name's next change
        }
        self.override_health(CheckResult::new(foreign.health, foreign.health_reason.clone()));
    }

    fn handle_item(
        &self,
        known: &mut KnownKey<'_>,
        item: WatchItem,
    ) -> std::result::Result<(), RegistrationEnd> {
        match item {
            WatchItem::Created { .. } | WatchItem::Progress { .. } => Ok(()),
            WatchItem::Resync { revision, records, .. } if revision > known.seen => {
                match records.first().filter(|current| current.mod_revision != known.revision) {
                    Some(current) => self.note_change(known, Some(current), revision),
                    None if records.is_empty() => self.note_change(known, None, revision),
                    None => {
                        known.seen = revision;
                        Ok(())
                    }
                }
            }
            WatchItem::Resync { .. } => Ok(()),
            WatchItem::Events(events) => events.iter().try_for_each(|event| {
                let at = event.record.mod_revision;
                match (event.deleted, event.cause) {
                    _ if at <= known.seen => Ok(()),
                    // The session reports its own end. Then the task starts again with a new session.
                    (true, Cause::Expired | Cause::Closed | Cause::TimedOut) => Ok(()),
                    (true, Cause::Request | Cause::Admin) => self.note_change(known, None, at),
                    (false, _) => self.note_change(known, Some(&event.record), at),
                }
            }),
        }
    }

    /// Removes the record, if this registration still owns it.
    async fn leave(&self, known: KnownKey<'_>) -> std::result::Result<String, RegistrationEnd> {
        let outcome = match &self.source {
            SessionSource::Own { .. } => known.session.clone().close().await,
            SessionSource::Given(session) => {
                let txn = session
                    .txn()
                    .when(compare::owner(self.key.clone()).eq(session.id()))
                    .then(op::delete(self.key.clone()));
                txn.await.map(|_| ())
            }
        };
        super::deregistered(outcome)
    }
}
