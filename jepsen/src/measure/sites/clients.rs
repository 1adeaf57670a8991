//! Clients of one site that write new keys and take turns at a lock, and record what they were told.

use super::audit::FailoverEvidence;
use super::findings::SiteFindings;
use super::testbed::{FailoverSummary, SITE_NAMES, SiteTestbed};
use crate::measure::cannot;
use crate::measure::load::{Call, CallKind, Mix, OpenLoopLoad, numbered_key};
use crate::measure::testbed::READY;
use crate::run::RunError;
use oarlock_client::{Client, prefix};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Prefix of all keys of these clients.
const RECORDED: &str = "/recorded/";
/// The lock for which the clients of both sites compete.
const LOCK: &str = "/turns";
/// Number of sessions at each site that compete for the lock.
const CONTENDERS: usize = 2;
/// Timeout of their sessions. A killed holder blocks the lock for so long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a contender holds the lock, and for which it waits after an error.
const HOLD_TIME: Duration = Duration::from_millis(10);
/// Divisor of a site's writes: one of so many waits until it is covered.
const WRITES_PER_COVERED: u32 = 10;
/// Maximum number of keys that one call deletes.
const DELETE_KEYS_MAX: u64 = 5_000;

/// A write whose success a client was told.
#[derive(Clone, Debug)]
pub(super) struct AcknowledgedWrite {
    pub(super) key: String,
    pub(super) revision: u64,
    pub(super) at: Instant,
    pub(super) is_covered: bool,
}

/// Writers at one site. Dropping them cancels their calls.
pub(super) struct SiteWriters {
    /// Each load with the prefix of its keys. The first one does not wait until its writes are covered.
    loads: Vec<(String, OpenLoopLoad)>,
}

impl SiteWriters {
    /// Starts `rate` inserts a second, below [`RECORDED`] and the number of the round.
    pub(super) fn start(
        sites: &SiteTestbed,
        site: usize,
        round: u32,
        rate: u32,
        with_covered: bool,
    ) -> Result<Self, RunError> {
        let covered = if with_covered { rate / WRITES_PER_COVERED } else { 0 };
        let plain = Mix { kinds: &[CallKind::Insert], rate: rate - covered };
        let covered = Mix { kinds: &[CallKind::CoveredInsert], rate: covered };
        let mut loads = Vec::new();
        for (name, mix) in
            [("plain", plain), ("covered", covered)].into_iter().filter(|(_, mix)| mix.rate > 0)
        {
            let prefix = format!("{RECORDED}{round}/{}/{name}/", SITE_NAMES[site]);
            let load = sites.load_at(site, mix, &prefix)?;
            loads.push((prefix, load));
        }
        Ok(Self { loads })
    }

    /// Returns the time of the first successful write with this revision or a higher one.
    pub(super) fn first_write_from(&self, revision: u64) -> Option<Instant> {
        self.loads[0].1.first_write_from(revision)
    }

    /// Returns whether each kind of write has succeeded.
    pub(super) fn have_written(&self) -> bool {
        self.loads.iter().all(|(_, load)| load.first_write_from(1).is_some())
    }

    /// Ends the writers as if they had died.
    pub(super) async fn cancel(self) -> Vec<AcknowledgedWrite> {
        let mut writes = Vec::new();
        for (prefix, load) in self.loads {
            writes.extend(acknowledged(&prefix, &load.cancel().await));
        }
        writes
    }

    /// Ends the writers after their calls.
    pub(super) async fn finish(self) -> Result<Vec<AcknowledgedWrite>, RunError> {
        let finish = |(prefix, load): (String, OpenLoopLoad)| async move {
            Ok::<_, RunError>(acknowledged(&prefix, &load.finish().await?))
        };
        Ok(futures::future::try_join_all(self.loads.into_iter().map(finish)).await?.concat())
    }
}

fn acknowledged(prefix: &str, calls: &[Call]) -> Vec<AcknowledgedWrite> {
    let write = |call: &Call| {
        Some(AcknowledgedWrite {
            at: call.succeeded?,
            key: numbered_key(prefix, call.number),
            revision: call.revision,
            is_covered: call.kind == CallKind::CoveredInsert,
        })
    };
    calls.iter().filter_map(write).collect()
}

/// Tokens that clients were given for the lock, in the order in which they got them.
#[derive(Clone, Default)]
pub(super) struct GrantedTokens(Arc<Mutex<Vec<u64>>>);

impl GrantedTokens {
    fn list(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts sessions at a site that take turns at the lock, until the result is dropped.
    pub(super) fn contend_at(&self, sites: &SiteTestbed, site: usize) -> Result<JoinSet<()>, RunError> {
        let (client, runtime) = sites.client_at(site)?;
        let mut contenders = JoinSet::new();
        for _ in 0..CONTENDERS {
            let (tokens, client) = (self.clone(), client.clone());
            let contend = async move {
                loop {
                    // Errors are expected: a failover ends the sessions that have seen something lost.
                    let _ = tokens.take_turns(&client).await;
                    sleep(HOLD_TIME).await;
                }
            };
            contenders.spawn_on(contend, runtime);
        }
        Ok(contenders)
    }

    async fn take_turns(&self, client: &Client) -> oarlock_client::Result<()> {
        let session = client.session().timeout(SESSION_TIMEOUT).open().await?;
        loop {
            let hold = session.mutex(LOCK).acquire().await?;
            self.list().push(hold.token()?.revision);
            sleep(HOLD_TIME).await;
            hold.release().await?;
        }
    }

    /// Waits until a token of this revision or a higher one has been given.
    pub(super) async fn wait_for(&self, sites: &mut SiteTestbed, revision: u64) -> Result<(), RunError> {
        let is_given = async |_: &SiteTestbed| match self.list().iter().max() {
            Some(&highest) if highest >= revision => Ok(()),
            highest => Err(format!("the highest token is {highest:?}, not {revision} or more")),
        };
        sites.retry("get the lock", READY, is_given).await
    }

    pub(super) fn report(&self, findings: &mut SiteFindings) {
        findings.figure("tokens given", self.list().len());
        findings.check("tokens given twice", &self.given_twice());
    }

    /// Returns the tokens that were given more than once.
    fn given_twice(&self) -> Vec<String> {
        let mut tokens = self.list().clone();
        tokens.sort_unstable();
        tokens.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0].to_string()).collect()
    }
}

/// Collects the keys of a round and the list of lost writes, after the return of a site. Then deletes the writers'
/// keys, so that each return copies as little as the first.
pub(super) async fn take_evidence(
    sites: &SiteTestbed,
    round: u32,
    summary: FailoverSummary,
    writes: Vec<AcknowledgedWrite>,
) -> Result<FailoverEvidence, RunError> {
    let (client, of_round) = (sites.inspector_of(sites.leading)?, format!("{RECORDED}{round}/"));
    let page =
        client.range(prefix(of_round.clone())).keys_only().all().await.map_err(cannot("read the keys"))?;
    let keys =
        page.records.iter().map(|record| (String::from_utf8_lossy(&record.key).into(), record.mod_revision));
    let listed =
        sites.take_listed_losses()?.into_iter().filter(|loss| loss.key.starts_with(&of_round)).collect();
    let delete = || client.delete(prefix(RECORDED)).limit(DELETE_KEYS_MAX);
    while delete().await.map_err(cannot("delete the keys"))?.deleted > 0 {}
    Ok(FailoverEvidence {
        summary,
        writes,
        present: keys.collect(),
        listed,
        covered_revision: 0,
        promised_until: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_two_clients_got_is_found() {
        let tokens = GrantedTokens::default();
        tokens.list().extend([7, 9, 8]);
        assert!(tokens.given_twice().is_empty());
        tokens.list().push(7);
        assert_eq!(tokens.given_twice(), ["7"]);
    }
}
