//! Loop that runs a check for as long as its instance is registered.

use super::streak::ResultStreak;
use super::{Check, CheckResult, Probe, probe};
use oarlock_proto::registry::Health;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

/// Probes the instance until the future is dropped, and calls `tell` with each result that may change its health or its
/// reason. `reports` contains the instance's own reports; its sender exists as long as the registration.
pub(in crate::registry) async fn run(
    check: Check,
    reports: watch::Receiver<Option<CheckResult>>,
    mut tell: impl FnMut(CheckResult) + Send,
) {
    match check.probe {
        Probe::Ttl(silence) => listen(silence, reports, tell).await,
        _ => {
            let tls = check.tls.tls();
            let mut streak = ResultStreak::new(check.failures, check.successes);
            let mut beat = tokio::time::interval(check.interval);
            beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                beat.tick().await;
                let result = probe::run_probe(&check.probe, &tls, check.timeout).await;
                if let Some(news) = streak.note(result) {
                    tell(news);
                }
            }
        }
    }
}

/// Forwards each report, and sends a critical result when the last report is too old.
async fn listen(
    silence: Duration,
    mut reports: watch::Receiver<Option<CheckResult>>,
    mut tell: impl FnMut(CheckResult) + Send,
) {
    let mut until = Instant::now() + silence;
    let mut is_silent = false;
    loop {
        tokio::select! {
            changed = reports.changed() => {
                if changed.is_err() {
                    return;
                }
                let report = reports.borrow_and_update().clone();
                if let Some(report) = report {
                    (until, is_silent) = (Instant::now() + silence, false);
                    tell(report);
                }
            }
            () = tokio::time::sleep_until(until), if !is_silent => {
                is_silent = true;
                tell(CheckResult::new(Health::Critical, format!("no report for {silence:?}")));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    fn started(check: Check) -> (watch::Sender<Option<CheckResult>>, mpsc::Receiver<CheckResult>) {
        let (reports, receiver) = watch::channel(None);
        let (sender, results) = mpsc::channel(64);
        let tell = move |result| {
            let _ = sender.try_send(result);
        };
        tokio::spawn(run(check, receiver, tell));
        (reports, results)
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_critical_until_the_next_report() {
        let silence = Duration::from_millis(800);
        let (reports, mut results) = started(Check::ttl(silence));
        let begun = Instant::now();
        let first = results.recv().await.expect("running");
        assert!(first.health == Health::Critical && first.reason.contains("800ms"), "{first:?}");
        assert!(begun.elapsed() >= silence, "too early: {:?}", begun.elapsed());
        for _ in 0..3 {
            reports.send_replace(Some(CheckResult::new(Health::Passing, "")));
            assert_eq!(results.recv().await.expect("running").health, Health::Passing);
            tokio::time::sleep(silence / 8).await;
        }
        assert!(results.try_recv().is_err(), "reports came in time");
        assert_eq!(results.recv().await.expect("running").health, Health::Critical);
        drop(reports);
        assert!(results.recv().await.is_none(), "it ends with the registration");
    }

    #[tokio::test]
    async fn probes_are_repeated_and_single_failures_ignored() {
        // This socket keeps the port while nobody listens.
        let reserved = tokio::net::TcpSocket::new_v4().expect("a socket");
        reserved.set_reuseaddr(true).expect("an option");
        reserved.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let address = reserved.local_addr().expect("bound");
        let listener = tokio::net::TcpListener::bind(address).await.expect("the port is shared");
        let check = Check::tcp(address.to_string()).every(Duration::from_millis(5)).failures(3);
        let (_reports, mut results) = started(check.timeout(oarlock_wait::PATIENCE));
        assert_eq!(results.recv().await.expect("running").health, Health::Passing);
        drop(listener);
        let mut next = results.recv().await.expect("running");
        while next.health == Health::Passing {
            next = results.recv().await.expect("running");
        }
        assert_eq!(next.health, Health::Critical);
        let _again = tokio::net::TcpListener::bind(address).await.expect("the port is free again");
        while next.health == Health::Critical {
            next = results.recv().await.expect("running");
        }
        assert_eq!(next.health, Health::Passing);
    }
}
