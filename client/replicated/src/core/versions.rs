//! Choice of the handler's version for a request.
//!
//! The journal decides whether a version may continue a request, not the version's number. So an owner takes the recorded
//! version if it has that, and otherwise its highest. Voters must all run the same code, so they run only the version in
//! the request's record, and change that record if no majority has the version any more.

use super::engine::ReplicaEngine;
use super::job::RequestJob;
use super::ledger::LedgerEntry;
use super::rules::ReplicaRule;
use super::run::{HandlerFunction, HandlerRun, RunOutcome};
use super::turn::request_revision;
use crate::records::{self, HandlerMismatch, RequestRecord, VoterRecord};
use bytes::Bytes;
use oarlock_client::Error;
use oarlock_steps::{KeyChange, KeySpan};
use std::collections::{BTreeMap, BTreeSet};

impl ReplicaEngine {
    /// Returns the key and the value with which a voter announces its versions. The key must end with its session.
    pub(crate) fn announcement(&self) -> Option<(String, Bytes)> {
        let voter = self.voter.as_ref()?;
        let handlers =
            self.handlers.iter().map(|(name, versions)| (name.clone(), versions.keys().copied().collect()));
        let record = VoterRecord { handlers: handlers.collect() };
        Some((self.keys.voter(&voter.replica), records::write(&record)))
    }

    /// Returns the version for a new request: the highest that a majority of voters has, or else this replica's highest.
    pub(super) async fn version_for_new_request(&self, handler: &str) -> Result<u32, Error> {
        let shared = self.majority_versions(handler).await?;
        Ok(shared.last().copied().or(self.highest_version(handler)).unwrap_or(0))
    }

    /// Returns the versions that a majority of voters has announced. Voters before release 0.6 announce none.
    async fn majority_versions(&self, handler: &str) -> Result<BTreeSet<u32>, Error> {
        let Some(voter) = &self.voter else { return Ok(BTreeSet::new()) };
        let seen = self.environment.read(vec![KeySpan::below(&self.keys.voters())]).await?;

        let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
        for announced in seen.records.values().filter_map(|found| records::read::<VoterRecord>(&found.value))
        {
            for version in announced.handlers.get(handler).into_iter().flatten() {
                *counts.entry(*version).or_default() += 1;
            }
        }
        Ok(counts
            .into_iter()
            .filter(|(_, count)| voter.is_majority(*count))
            .map(|(version, _)| version)
            .collect())
    }

    fn highest_version(&self, handler: &str) -> Option<u32> {
        self.handlers.get(handler)?.keys().next_back().copied()
    }

    fn handler(&self, name: &str, version: u32) -> Option<(u32, HandlerFunction)> {
        Some((version, self.handlers.get(name)?.get(&version)?.clone()))
    }
}

impl HandlerRun {
    /// Returns the version that runs the request, with its code. An error is the end of a turn in which none can.
    pub(super) async fn choose_version(&self) -> Result<(u32, HandlerFunction), RunOutcome> {
        if self.place.engine.voter.is_some() && ReplicaRule::OneVersion.holds() {
            return self.choose_as_voter().await;
        }
        match self.choose_as_owner() {
            Ok(chosen) => Ok(chosen),
            Err(mismatch) => Err(self.set_aside(mismatch, None).await),
        }
    }

    fn choose_as_owner(&self) -> Result<(u32, HandlerFunction), HandlerMismatch> {
        let engine = &self.place.engine;
        let name = &self.job.record.handler;
        if let Some(recorded) = engine.handler(name, self.job.recorded_version()) {
            return Ok(recorded);
        }

        let Some(highest) = engine.highest_version(name).and_then(|version| engine.handler(name, version))
        else {
            return Err(HandlerMismatch::removed_handler(name));
        };
        check_other_version(&self.job, highest.0)?;
        Ok(highest)
    }

    async fn choose_as_voter(&self) -> Result<(u32, HandlerFunction), RunOutcome> {
        let engine = &self.place.engine;
        let name = &self.job.record.handler;
        let agreed = self.job.record.version;
        let recorded = self.job.recorded_version();
        let own = engine.handler(name, agreed);

        for attempt in 1.. {
            // The announcements matter only if this voter lacks the version, or another one has made the last step.
            let mut best = None;
            if own.is_none() || recorded != agreed {
                let shared = engine.until_done(|| engine.majority_versions(name)).await;
                best = [recorded, agreed].into_iter().find(|version| shared.contains(version));
                best = best.or(shared.last().copied());
            }

            if let Some(best) = best.filter(|best| *best != agreed) {
                return Err(match check_other_version(&self.job, best) {
                    Ok(()) => self.change_version(best).await,
                    Err(mismatch) => self.set_aside(mismatch, None).await,
                });
            }
            if let Some(own) = own {
                return Ok(own);
            }

            // This voter abstains. Its turn ends when the others have ended or changed the request.
            let reason = format!("it needs version {agreed} of {name:?}, which not all voters have");
            self.wait_for_voters(attempt, &reason).await;
            if request_revision(engine, &self.place.key, &self.job.id).await != self.job.revision {
                return Err(RunOutcome::Changed);
            }
        }
        unreachable!("attempts never run out")
    }

    /// Gives the request another version. That needs no vote, because the journal decides whether the version fits.
    async fn change_version(&self, version: u32) -> RunOutcome {
        let keys = &self.place.engine.keys;
        let key = &self.place.key;
        let record = RequestRecord { version, ..self.job.record.clone() };

        // Votes need the unchanged request, so none of the previous version can arrive after this write.
        let then = vec![
            KeyChange::Put(keys.request(key, &self.job.id), records::write(&record)),
            KeyChange::DeletePrefix(keys.votes(key, &self.job.id)),
        ];
        let entry = LedgerEntry { when: vec![self.is_open()], then, ..LedgerEntry::default() };
        self.place.ledger.write(entry).expect("it leaves the state alone").await;
        RunOutcome::Changed
    }
}

/// Checks that a request may go on with this version. If a release before 0.6 has run it last, its next step may have
/// begun without a record, and only the same code is sure to give that step the same number.
fn check_other_version(job: &RequestJob, version: u32) -> Result<(), HandlerMismatch> {
    let recorded = job.recorded_version();
    let is_allowed = version == recorded || (version > recorded && job.record.allows_higher_version);
    if is_allowed || job.has_complete_journal() || !ReplicaRule::OwnVersionOnly.holds() {
        return Ok(());
    }
    Err(HandlerMismatch::unrecorded_step(job.journal().first_open_step(), recorded, version))
}
