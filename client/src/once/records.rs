//! Reads and writes the keys of scheduled jobs. `oarlock once` uses this for all its runs, because it has options that
//! the service `Jobs` lacks; the library uses it below release level 6.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::lock::{Hold, PlaceState};
use crate::milliseconds::whole_ms;
use crate::session::Session;
use crate::txn::{compare, op};
use crate::types::{KeyValue, key, prefix};
use futures::TryStreamExt;
use oarlock_proto::records::jobs::{JOBS_PREFIX, JobEvent, JobRecord, JobStatus, RUNS_PREFIX, UnfinishedRun};
use oarlock_proto::v1::ErrorCode;
use std::time::{Duration, Instant, SystemTime};

/// Number of records that a run reads on average to find the expired ones.
const SCANNED_PER_RUN: u64 = 1000;
/// Time limit for removing expired records. Later runs remove the rest.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(10);
const CONCURRENT_REMOVALS: usize = 32;
/// Time limit for writing a status.
const STATUS_TIME_MAX: Duration = Duration::from_secs(5);

/// The cluster's time. A host whose own clock is wrong must not make the records of all jobs expire.
pub struct ClusterClock {
    granted: SystemTime,
    read_at: Instant,
}

impl ClusterClock {
    /// Reads the time at which the cluster granted this hold, which was a moment ago.
    pub async fn read(client: &Client, name: &str, hold: &Hold) -> Result<Self> {
        let holders = client.locks().describe(name.to_owned()).await?.map(|lock| lock.holders);
        let ours = holders.into_iter().flatten().find(|holder| holder.claim == hold.claim());
        match ours.map(|holder| holder.state) {
            Some(PlaceState::Holding { since, .. }) => Ok(Self { granted: since, read_at: Instant::now() }),
            _ => Err(Error::NotHeld {
                what: name.to_owned(),
                cause: "it was lost before the job began".into(),
            }),
        }
    }

    /// Returns the milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        whole_ms(
            self.granted.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default() + self.read_at.elapsed(),
        )
    }
}

/// Reads the record of a run; `None` if there is none, or if it has expired. The inner error is for another value.
pub async fn read(client: &Client, key: &str, now_ms: u64) -> Result<serde_json::Result<Option<JobRecord>>> {
    let Some(stored) = client.get(key.to_owned()).await? else { return Ok(Ok(None)) };
    let record = serde_json::from_slice::<JobRecord>(&stored.value);
    Ok(record.map(|record| Some(record).filter(|record| !record.is_expired(now_ms))))
}

/// Writes or deletes the record of a run, unless its lock is lost.
pub async fn write(session: &Session, name: &str, hold: &Hold, record: Option<&JobRecord>) -> Result<()> {
    let name = name.to_owned();
    match record {
        Some(record) => {
            let value = serde_json::to_vec(record).expect("text and numbers become JSON");
            session.put(name, value).guard(hold.guard()).await.map(drop)
        }
        None => session.delete(key(name)).guard(hold.guard()).await.map(drop),
    }
}

/// Returns the key of the status of the job to which a run belongs.
pub fn status_key(run: &str) -> String {
    format!("{JOBS_PREFIX}{}", run.rsplit_once('/').map_or(run, |(job, _)| job))
}

/// Notes an event in the status that doctor and the console show. `now_ms` is the cluster's time.
pub async fn note_status(
    session: &Session,
    run: &str,
    event: &JobEvent,
    expect_every: Option<Duration>,
    now_ms: u64,
) -> Result<()> {
    let client = session.client();
    let this_run = UnfinishedRun { name: run.to_owned(), session: session.id() };
    let change = |before| JobStatus::after_event(before, event, &this_run, expect_every, now_ms);
    match tokio::time::timeout(STATUS_TIME_MAX, change_status(client, &status_key(run), &change)).await {
        // A user without this permission has not asked for monitoring, and must not get a warning for each run.
        Ok(Err(error)) if error.code() == Some(ErrorCode::PermissionDenied) && expect_every.is_none() => {
            Ok(())
        }
        Ok(outcome) => outcome,
        Err(_) => Err(Error::Unknown { message: "the cluster does not answer".into() }),
    }
}

async fn change_status(
    client: &Client,
    name: &str,
    change: &(dyn Fn(Option<JobStatus>) -> Option<JobStatus> + Sync),
) -> Result<()> {
    // Runs of one job may end at the same time, on several hosts.
    loop {
        let stored = client.get(name.to_owned()).await?;
        let before = stored.as_ref().map(|stored| serde_json::from_slice(&stored.value).unwrap_or_default());
        let after = change(before.clone());
        if after == before {
            return Ok(());
        }

        let change = match after {
            Some(status) => {
                op::put(name.to_owned(), serde_json::to_vec(&status).expect("it has only text and numbers"))
            }
            None => op::delete(key(name.to_owned())),
        };
        let unchanged =
            compare::mod_revision(name.to_owned()).eq(stored.map_or(0, |stored| stored.mod_revision));
        if client.txn().when(unchanged).then(change).await?.succeeded {
            return Ok(());
        }
    }
}

/// Deletes expired records and statuses, as far as the time and the user's permissions allow.
pub async fn remove_expired(client: &Client, run: &str, now_ms: u64) -> Result<()> {
    let is_old_record =
        |value: &[u8]| serde_json::from_slice(value).is_ok_and(|one: JobRecord| one.is_expired(now_ms));
    let is_old_status = |value: &[u8]| {
        serde_json::from_slice(value)
            .is_ok_and(|one: JobStatus| one.expires_unix_ms.is_some_and(|end| end <= now_ms))
    };
    let removal = async {
        let records = remove_permitted(client, RUNS_PREFIX, run, &is_old_record).await;
        records.and(remove_permitted(client, JOBS_PREFIX, run, &is_old_status).await)
    };
    tokio::time::timeout(REMOVAL_TIME_MAX, removal).await.unwrap_or(Ok(()))
}

/// Function that says whether a stored value has expired.
type ExpiryCheck<'c> = dyn Fn(&[u8]) -> bool + Sync + 'c;

/// Scans the widest folder on the way from `root` to this run that the user may use. Nobody else may clean it up.
async fn remove_permitted(
    client: &Client,
    root: &str,
    run: &str,
    is_expired: &ExpiryCheck<'_>,
) -> Result<()> {
    let ends: Vec<usize> = run.match_indices('/').map(|(slash, _)| slash + 1).collect();
    for end in std::iter::once(0).chain(ends) {
        match scan(client, &format!("{root}{}", &run[..end]), is_expired).await {
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {}
            outcome => return outcome,
        }
    }
    Ok(())
}

async fn scan(client: &Client, folder: &str, is_expired: &ExpiryCheck<'_>) -> Result<()> {
    // With many records, only some runs read them all. So the average cost of a run does not grow.
    let count = client.range(prefix(folder.to_owned())).count().await?;
    if count == 0 || rand::random_range(0..count) >= SCANNED_PER_RUN {
        return Ok(());
    }
    let remove_if_expired = |stored: KeyValue| async move {
        if is_expired(&stored.value) {
            // The job may have started again in the meantime.
            let unchanged = compare::mod_revision(stored.key.clone()).eq(stored.mod_revision);
            client.txn().when(unchanged).then(op::delete(key(stored.key))).await?;
        }
        Ok(())
    };
    client
        .range(prefix(folder.to_owned()))
        .stream()
        .try_for_each_concurrent(CONCURRENT_REMOVALS, remove_if_expired)
        .await
}
