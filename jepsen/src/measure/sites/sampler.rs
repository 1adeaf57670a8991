//! Asks members for the status of the sites at short intervals.

use super::member::SiteMember;
use futures::future::join_all;
use oarlock_proto::v1;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Range of the pause between two samples. It varies, so that samples hit every moment between two of the reports that
/// members send every 50 ms.
const INTERVAL_MS: std::ops::Range<u64> = 20..80;

/// Answer of one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberSample {
    pub(super) answered: Instant,
    /// Revision that the member has applied.
    pub(super) applied: u64,
    pub(super) covered: u64,
    /// Upper bound that the member reports for the lag of the observed site.
    pub(super) lag: Option<Duration>,
}

/// Answers of all members to questions that were sent at the same time. Those that failed are missing.
pub(super) struct SiteSample {
    pub(super) asked: Instant,
    pub(super) answers: Vec<MemberSample>,
}

/// Task that collects samples. Dropping it ends the task.
pub(super) struct StatusSampler {
    samples: Arc<Mutex<Vec<SiteSample>>>,
    _task: JoinSet<()>,
}

impl StatusSampler {
    /// Starts to ask `members` for their status, and for the lag of the site with the name `observed`.
    pub(super) fn start(members: &[SiteMember], observed: &'static str) -> Self {
        let mut clients = Vec::from_iter(members.iter().map(SiteMember::sites_client));
        let (samples, mut task) = (Arc::<Mutex<Vec<SiteSample>>>::default(), JoinSet::new());
        let collected = samples.clone();
        task.spawn(async move {
            loop {
                let asked = Instant::now();
                let questions = clients.iter_mut().map(|client| async move {
                    let status = client.status(v1::SiteStatusRequest {}).await.ok()?.into_inner();
                    let site = status.sites.iter().find(|site| site.name == observed);
                    Some(MemberSample {
                        answered: Instant::now(),
                        applied: status.header?.revision,
                        covered: status.covered_revision,
                        lag: site.and_then(|site| site.lag_ms).map(Duration::from_millis),
                    })
                });
                let answers = join_all(questions).await.into_iter().flatten().collect();
                collected.lock().unwrap_or_else(PoisonError::into_inner).push(SiteSample { asked, answers });
                tokio::time::sleep(Duration::from_millis(rand::random_range(INTERVAL_MS))).await;
            }
        });
        Self { samples, _task: task }
    }

    pub(super) fn finish(self) -> Vec<SiteSample> {
        std::mem::take(&mut *self.samples.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
