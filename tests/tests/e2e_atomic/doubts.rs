//! Measures how long branches are in doubt, by querying the databases repeatedly.

use oarlock_transfers::bank_and_shop::BankAndShop;
use oarlock_transfers::{BANK, SHOP};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Pause between two queries.
const EVERY: Duration = Duration::from_millis(50);

/// Observes both databases until it is dropped.
pub struct InDoubtMonitor {
    /// Time at which each transaction was last seen with a prepared branch.
    last: Arc<Mutex<BTreeMap<String, Instant>>>,
    _looks: JoinSet<()>,
}

impl InDoubtMonitor {
    /// Starts to observe the databases.
    pub fn watch(books: &BankAndShop) -> Self {
        let last = Arc::<Mutex<BTreeMap<String, Instant>>>::default();
        let mut looks = JoinSet::new();
        for name in [BANK, SHOP] {
            looks.spawn(look(last.clone(), books.clone(), name));
        }
        Self { last, _looks: looks }
    }

    /// Returns for how long after `since` the transaction was still in doubt.
    pub fn after(&self, since: Instant, id: &str) -> Duration {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.get(id).map_or(Duration::ZERO, |last| last.saturating_duration_since(since))
    }
}

async fn look(last: Arc<Mutex<BTreeMap<String, Instant>>>, books: BankAndShop, name: &str) {
    loop {
        // A stopped database cannot answer, although it still has its branches on disk.
        // Not a timeout: the query is repeated.
        if let Ok(Ok(found)) = tokio::time::timeout(Duration::from_secs(1), books.in_doubt_at(name)).await {
            let now = Instant::now();
            let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
            last.extend(found.into_iter().map(|id| (id, now)));
        }
        tokio::time::sleep(EVERY).await;
    }
}
