//! Task that puts a session in jeopardy when it has not been confirmed in time, and announces the end of its validity.
//!
//! This is a separate task, because the session's main task may be waiting for a member. It is also the only one that
//! notices when the machine has resumed from a suspension, and wakes the others.

use super::JEOPARDY_DIVISOR;
use super::state::{SessionState, SessionValidity};
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::watch;

/// Sets the session's state to jeopardy whenever less than a third of its timeout is left, and notifies the receivers
/// again when nothing is left. Returns when the session ends. It looks for a suspension every `resume_check`.
pub(super) async fn watch(
    sender: Weak<watch::Sender<SessionValidity>>,
    timeout: Duration,
    resume_check: Duration,
) {
    let Some(mut changes) = sender.upgrade().map(|sender| sender.subscribe()) else { return };
    let jeopardy = timeout / JEOPARDY_DIVISOR;
    // True if the end of the current validity was announced.
    let mut is_announced = false;
    loop {
        let validity = changes.borrow_and_update().clone();
        if validity.is_over() {
            return;
        }
        is_announced &= validity.state == SessionState::Jeopardy && validity.time_left().is_zero();
        let margin = if validity.state == SessionState::Healthy { jeopardy } else { Duration::ZERO };
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = validity.end.sleep_until_within(margin, resume_check), if !is_announced => {
                let Some(sender) = sender.upgrade() else { return };
                sender.send_modify(|validity| {
                    // A confirmation may have arrived in the meantime.
                    let left = validity.time_left();
                    if validity.state == SessionState::Healthy && left <= jeopardy {
                        validity.state = SessionState::Jeopardy;
                    }
                    is_announced = left.is_zero();
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::BootInstant;
    use std::sync::Arc;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn jeopardy_begins_with_a_third_of_the_timeout_left_and_ends_with_a_confirmation() {
        // Long, because the boot clock cannot be paused.
        let timeout = Duration::from_secs(600);
        let begun = Instant::now();
        let (sender, mut states) = watch::channel(SessionValidity::new(BootInstant::now() + timeout, 0));
        let sender = Arc::new(sender);
        let watching = tokio::spawn(watch(Arc::downgrade(&sender), timeout, Duration::MAX));
        states.changed().await.expect("the sender lives");
        assert_eq!(states.borrow_and_update().state, SessionState::Jeopardy);
        assert!(begun.elapsed() >= timeout * 2 / 3, "too early: {:?}", begun.elapsed());
        sender.send_replace(SessionValidity::new(BootInstant::now() + timeout, 0));
        states.mark_unchanged();
        states.changed().await.expect("the sender lives");
        assert_eq!(states.borrow().state, SessionState::Jeopardy, "the second time, too");
        drop(sender);
        watching.await.expect("it ends with the session");
    }
}
