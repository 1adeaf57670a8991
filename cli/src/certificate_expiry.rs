//! Tells the operator when the client certificate of a running command has expired. The members then close its
//! connections, and the command itself can only report that nobody answers.

use oarlock_tls::facts::Facts;
use oarlock_tls::files;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Pause between two checks. The file may be replaced, and the clock may be set.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Watches a certificate for as long as the process runs. Commands that end at once never read it.
pub fn watch(path: PathBuf) {
    let watch = move || {
        let mut reported = None;
        loop {
            std::thread::sleep(CHECK_EVERY);
            let expired = expiry(&path).filter(|until| *until < SystemTime::now());
            if expired != reported
                && let Some(until) = expired
            {
                eprintln!(
                    "warning: the certificate {} expired at {}, so the cluster refuses this program. Replace the \
                     file; no restart is needed",
                    path.display(),
                    humantime::format_rfc3339_seconds(until)
                );
            }
            reported = expired;
        }
    };
    // A thread, because a disk that hangs must not hold up the runtime's end. Without it, only the warning is missing.
    let _ = std::thread::Builder::new().name("certificate".into()).spawn(watch);
}

fn expiry(path: &Path) -> Option<SystemTime> {
    // Reading a pipe would take its content away from the connection.
    if !path.is_file() {
        return None;
    }
    Some(Facts::of(files::certificates(path).ok()?.first()?).ok()?.until)
}
