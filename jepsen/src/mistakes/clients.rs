//! Clients that run during all steps, a writer and two contenders for a lock, and the record of their responses.

use super::violation::{SequenceViolation, ViolationKind};
use oarlock_client::Client;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Prefix of the keys that the oracle reads.
pub(super) const KEY_PREFIX: &str = "/writes/";
const LOCK: &str = "job";
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two writes, and the shortest hold.
const PACE: Duration = Duration::from_millis(400);
/// Interval at which a holder checks that it still holds the lock.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) type KeySet = BTreeSet<String>;

/// Time in which a client knew that it held the lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct ContenderHold {
    pub(super) token: u64,
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// Number of restores and forced recoveries before the grant.
    pub(super) origin: usize,
}

/// Answers that the clients have got.
#[derive(Default)]
pub(super) struct ClientRecord {
    /// Keys that the true cluster must have.
    pub(super) required: KeySet,
    /// Holds in the order of their grants.
    pub(super) holds: Vec<ContenderHold>,
    /// Number of restores and forced recoveries.
    pub(super) origin: usize,
    /// Index of the last hold that was judged.
    last_judged: usize,
    writes_begun: u64,
    writes_before_recovery: u64,
}

impl ClientRecord {
    /// Returns the index of the new hold.
    fn add_hold(&mut self, token: u64, from: Instant, until: Instant) -> usize {
        self.holds.push(ContenderHold { token, from, until, origin: self.origin });
        self.holds.len() - 1
    }

    /// Judges each grant once, so that the limits of its own step apply.
    pub(super) fn judge_new_holds(&mut self) -> Vec<SequenceViolation> {
        let violations = judge_holds(&self.holds[self.last_judged..]);
        self.last_judged = self.holds.len().saturating_sub(1);
        violations
    }
}

/// Handle of the [`ClientRecord`] that all clients share.
#[derive(Clone, Default)]
pub(super) struct RecordingClients(Arc<Mutex<ClientRecord>>);

impl RecordingClients {
    pub(super) fn record(&self) -> MutexGuard<'_, ClientRecord> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Allows a recovery to drop all writes that have begun, except these.
    pub(super) fn require_only(&self, kept: KeySet) {
        let mut record = self.record();
        record.required = kept;
        record.writes_before_recovery = record.writes_begun;
    }

    /// Runs the clients until the result is dropped.
    pub(super) fn spawn(&self, client: &Client) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().keep_writing(client.clone()));
        tasks.spawn(self.clone().keep_locking(client.clone()));
        tasks.spawn(self.clone().keep_locking(client.clone()));
        tasks
    }

    /// Writes a new key.
    pub(super) async fn write(&self, client: &Client) -> oarlock_client::Result<()> {
        let number = {
            let mut record = self.record();
            record.writes_begun += 1;
            record.writes_begun
        };
        let key = format!("{KEY_PREFIX}{number:05}");
        client.put(key.clone(), "").await?;

        let mut record = self.record();
        if number > record.writes_before_recovery {
            record.required.insert(key);
        }
        Ok(())
    }

    async fn keep_writing(self, client: Client) {
        loop {
            // Calls may fail during a step. The oracle demands progress after it.
            let _ = self.write(&client).await;
            sleep(PACE).await;
        }
    }

    async fn keep_locking(self, client: Client) {
        loop {
            let _ = self.lock_in_one_session(&client).await;
            sleep(PACE).await;
        }
    }

    /// Acquires the lock, and records a hold for as long as the library allows without another answer. The caller must
    /// then end the client's runtime, which would keep the session alive.
    pub(super) async fn hold_without_release(self, client: Client) -> oarlock_client::Result<()> {
        let session = client.session().timeout(SESSION_TIMEOUT).open().await?;
        let hold = session.mutex(LOCK).acquire().await?;
        let from = Instant::now();
        self.record().add_hold(hold.token()?.revision, from, from + hold.valid_for());

        // Dropping them would release the lock.
        std::mem::forget((hold, session));
        Ok(())
    }

    async fn lock_in_one_session(&self, client: &Client) -> oarlock_client::Result<()> {
        let session = client.session().timeout(SESSION_TIMEOUT).open().await?;
        loop {
            let hold = session.mutex(LOCK).acquire().await?;
            let from = Instant::now();
            let token = hold.token()?.revision;
            let index = self.record().add_hold(token, from, from);

            // The work needs the cluster, so that a hold lasts through an outage for as long as the library allows.
            let work = async {
                sleep(PACE).await;
                while client.get(KEY_PREFIX).await.is_err() {
                    sleep(PACE).await;
                }
                sleep(PACE).await;
            };
            tokio::pin!(work);
            while tokio::time::timeout(HOLD_CHECK_INTERVAL, &mut work).await.is_err() {
                let now = Instant::now();
                hold.token()?;
                self.record().holds[index].until = now;
            }
            hold.release().await?;
        }
    }
}

/// Compares each hold with the one that was granted before it.
pub(super) fn judge_holds(holds: &[ContenderHold]) -> Vec<SequenceViolation> {
    let mut violations = Vec::new();
    for (earlier, later) in holds.iter().zip(holds.iter().skip(1)) {
        let (overlap, fall) = if earlier.origin == later.origin {
            (ViolationKind::HoldsOverlap, ViolationKind::TokenFalls)
        } else {
            (ViolationKind::HoldsOverlapAcrossRecovery, ViolationKind::TokenFallsAcrossRecovery)
        };
        let tokens = format!("token {} was granted after {}", later.token, earlier.token);
        if later.from < earlier.until {
            violations.push(
                overlap.because(format!(
                    "{tokens}, which was held for another {:?}",
                    earlier.until - later.from
                )),
            );
        }
        if later.token <= earlier.token {
            violations.push(fall.because(tokens));
        }
    }
    violations
}
