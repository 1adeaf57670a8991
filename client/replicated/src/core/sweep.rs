//! Removes old replies, and records that completed requests have left behind.

use super::engine::ReplicaEngine;
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite};
use std::time::Duration;

/// Number of replies that are read at a time.
const PAGE: usize = 500;
/// Time for which replies and markers are kept: a day, plus an hour for requests that were sent at the end of the day
/// and for clocks that run fast.
const KEEP: Duration = Duration::from_hours(25);

impl ReplicaEngine {
    /// Removes records of waiting requests that no longer exist. Releases before 0.3.0 do not remove them.
    pub(crate) async fn sweep_waits(&self) {
        if !self.owns(0) {
            return;
        }
        let (waits, requests) = (self.keys.waits(), self.keys.requests());
        let wanted = vec![KeySpan::below(&waits).keys_only(), KeySpan::below(&requests).keys_only()];
        let seen = self.until_done(|| self.environment.read(wanted.clone())).await;
        for (rest, _) in seen.below(&waits) {
            let request = format!("{requests}{rest}");
            if seen.get(&request).is_none() {
                let when = vec![KeyCondition::Absent(request)];
                let then = vec![KeyChange::Delete(format!("{waits}{rest}"))];
                // If this fails, the records are removed in the next round.
                let _ = self.environment.write(KeyWrite { when, then, ..KeyWrite::default() }).await;
            }
        }
    }

    /// Removes replies and markers that are older than a day, if this replica owns the first slot. So only one replica
    /// does this work.
    pub(crate) async fn sweep(&self) {
        if !self.owns(0) {
            return;
        }
        let clock = self.keys.clock();
        let expired =
            self.reply_age.expired_revision(self.environment.as_ref(), &clock, || self.uptime(), KEEP);
        // If this fails, the time is counted in a later round, or not at all.
        let Ok(expired @ 1..) = expired.await else { return };

        let prefix = self.keys.replies();
        let mut after = prefix.clone();
        while self.owns(0) {
            let page = KeySpan::below(&prefix).after(&after).limit(PAGE).keys_only();
            let seen = self.until_done(|| self.environment.read(vec![page.clone()])).await;
            let Some((last, _)) = seen.records.last_key_value() else { return };
            after.clone_from(last);

            for (name, record) in seen.records.iter().filter(|(_, record)| record.create_revision <= expired)
            {
                let when = vec![KeyCondition::Unchanged(name.clone(), record.mod_revision)];
                let then = vec![KeyChange::Delete(name.clone())];
                // If this fails, the records are removed in the next round.
                let _ = self.environment.write(KeyWrite { when, then, ..KeyWrite::default() }).await;
            }
        }
    }
}
