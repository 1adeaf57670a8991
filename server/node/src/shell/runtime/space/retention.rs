//! Automatic compaction of history that has outlived its retention. Ages come from the state, so restarts and new
//! leaders do not change them.

use super::{LOOK_EVERY, SpaceAccess};
use crate::core::request::{MemberRequest, RaftRole, RequestResult, WriteRequest};
use crate::planted_bugs::planted;
use crate::storage::StorageError;
use crate::storage::state::StateStore;
use crate::storage::table_damage::catch_damage;
use oarlock_state::Machine;
use oarlock_types::{Caller, Command, Revision};
use slog::{info, warn};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};

/// Pause between two compactions in the mode `revision`.
const REVISIONS_EVERY: Duration = Duration::from_secs(10);

/// Keeps the history of the last period, until its task ends.
pub(super) async fn keep_time(member: SpaceAccess, kept: Duration) {
    // History stays for one such pause longer than configured. Each look costs an entry and a flush.
    let pause = (kept / 20).min(Duration::from_secs(60)).max(kept / 200);
    let mut last_look: Option<Instant> = None;

    // The state knows no ages at old release levels, or after very many clock steps. This process then waits out a
    // whole retention by its own clock.
    let mut sample = (member.handle.status_now().revision, Instant::now());
    let mut outlived = Revision(0);
    loop {
        sleep(LOOK_EVERY).await;
        let status = member.handle.status_now();
        if sample.1.elapsed() >= kept {
            outlived = sample.0;
            sample = (status.revision, Instant::now());
        }

        let has_history = status.revision > status.compacted.max(Revision(1));
        if status.role != RaftRole::Leader || !has_history || last_look.is_some_and(|at| at.elapsed() < pause)
        {
            continue;
        }
        last_look = Some(Instant::now());

        let aged = if planted("age_from_start") { None } else { member.revision_aged(kept).await };
        member.compact(aged.unwrap_or_default().max(outlived)).await;
    }
}

/// Keeps a number of revisions, until its task ends.
pub(super) async fn keep_revisions(member: SpaceAccess, kept: u64) {
    loop {
        sleep(REVISIONS_EVERY).await;
        member.compact(Revision(member.handle.status_now().revision.get().saturating_sub(kept))).await;
    }
}

impl SpaceAccess {
    async fn write(&self, command: Command) -> RequestResult {
        self.handle.call_as(&Caller::Server, MemberRequest::Write(WriteRequest::of(command))).await
    }

    /// Finds the newest change in the history that is certainly so old.
    pub(super) async fn revision_aged(&self, age: Duration) -> Option<Revision> {
        // The state's time is that of its last entry, and a restart would lose the idle time since.
        self.write(Command::TouchSessions { sessions: Vec::new() }).await.ok()?;
        self.flush().await?;

        let mut age_ms = u64::try_from(age.as_millis()).ok()?;
        let found = self.between_flushes(move |stores| {
            catch_damage(|| {
                let store = StateStore::open(stores.base.clone(), stores.state_options())?;
                let machine = Machine::load_for_reading(&store)
                    .map_err(|error| StorageError::State(error.to_string()))?;
                if planted("clock_jump_ages_history") {
                    let wall_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
                    age_ms = age_ms.saturating_sub(wall_ms.saturating_sub(machine.log_ms()));
                }
                Ok(machine.revision_aged(&store, age_ms))
            })?
        });
        found.await?
    }

    /// Compacts the history below a revision, if this member leads. Returns true if it has done so.
    pub(super) async fn compact(&self, revision: Revision) -> bool {
        let is_due = self.status().await.is_some_and(|status| {
            let is_frozen = status.conditions.freeze(status.upgrade.level).is_some();
            status.role == RaftRole::Leader && revision > status.compacted && !is_frozen
        });
        if !is_due {
            return false;
        }

        let result = self.write(Command::Compact { revision }).await;
        match &result {
            Ok(_) => info!(self.logger, "compacted history"; "revision" => revision.get()),
            // The leader may have changed, or a client has compacted more.
            Err(refusal) => warn!(self.logger, "history not compacted"; "reason" => %refusal),
        }
        result.is_ok()
    }
}
