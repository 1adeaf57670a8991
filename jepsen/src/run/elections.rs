//! Records elections in the history. On a busy machine, followers may replace a leader without any fault. The new
//! leader gives all sessions their full timeout again, so the checks need these times.

use crate::cluster::term_at;
use crate::workload::Address;
use futures::future::join_all;
use oarlock_faults::history::Journal;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Name of the note that is written when a member reports a higher term than any before.
pub const ELECTION: &str = "election";
/// Pause between two rounds of status requests.
const EVERY: Duration = Duration::from_millis(500);

/// Asks all members for their terms until the task is stopped.
pub(super) async fn watch(journal: Journal, members: watch::Receiver<Arc<Vec<Address>>>) {
    let mut highest = None;
    loop {
        let members = members.borrow().clone();
        let terms = join_all(members.iter().map(|member| term_at(member.endpoint.clone()))).await;
        let term = terms.into_iter().flatten().max();
        if highest.is_some() && term > highest {
            journal.note(ELECTION, json!({ "term": term }));
        }
        highest = highest.max(term);
        tokio::time::sleep(EVERY).await;
    }
}
