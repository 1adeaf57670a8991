//! Records stalls of the machine's own disk in the history. As during a fault, a leader steps down and sessions last
//! longer, so the checks need these times.

use oarlock_faults::history::Journal;
use serde_json::{Value, json};
use std::fs::File;
use std::future::Future;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Name of a stall in the history.
const NAME: &str = "machine-disk-stall";
/// Interval between two writes.
const EVERY: Duration = Duration::from_millis(200);
/// Duration from which a write counts as a stall. A leader steps down after a second.
const STALLED: Duration = Duration::from_millis(500);

/// Writes to a file repeatedly until the run is over, and records slow writes.
pub(super) async fn watch(journal: Journal, path: PathBuf, mut over: oneshot::Receiver<()>) {
    while timeout(EVERY, &mut over).await.is_err() {
        let path = path.clone();
        let written = tokio::task::spawn_blocking(move || write(&path));
        // If the disk is full, the servers report it.
        let _ = noted(&journal, written).await;
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(b"?")?;
    file.sync_all()
}

/// Waits for `work`. If it is slow, records a fault from that moment until its end.
async fn noted<T>(journal: &Journal, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if let Ok(done) = timeout(STALLED, &mut work).await {
        return done;
    }
    journal.fault_begins(NAME);
    let done = work.await;
    journal.fault_ends(NAME, json!([]), Value::Null);
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_faults::history::History;
    use tokio::time::sleep;

    #[tokio::test]
    async fn what_lasts_is_a_fault() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let journal =
            Journal::create(file.path(), &oarlock_faults::testing::header()).expect("it is writable");
        noted(&journal, async {}).await;
        // The second timer starts only after the first has fired, which is after the stall was noticed.
        let slow = async {
            sleep(STALLED * 2).await;
            sleep(EVERY).await;
        };
        noted(&journal, slow).await;
        journal.flush().expect("it is writable");
        let history = History::read(file.path()).expect("it was just written");
        let [stall] = history.faults.as_slice() else { panic!("{:?}", history.faults) };
        assert_eq!(stall.fault, NAME);
        assert!(stall.ended.is_some_and(|ended| ended > stall.began));
    }
}
