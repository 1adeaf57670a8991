//! Locks, leads and shards that the driver holds, and the notices about them.

use crate::protocol::{CallFailure, CallOutcome, boot_time_ns, lock_loss_name, print_line};
use crate::work::WorkSignals;
use bytes::Bytes;
use futures::FutureExt;
use oarlock_client::wire::{ErrorCode, object_refusal::Reason};
use oarlock_client::{Error, Hold, Leadership, LossCause, Token};
use serde_json::json;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// Interval at which the driver checks a hold.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The library's handle of a hold.
pub enum DriverGrant {
    Lock(Hold),
    Lead(Leadership),
    Work(Arc<dyn WorkSignals>),
}

/// Hold that the runner knows by a name.
pub struct NamedHold {
    pub guard: Token,
    /// `None` from the start of the release on, which consumes the library's handle.
    grant: Mutex<Option<Arc<DriverGrant>>>,
    /// The loss after which the driver has dropped the handle by itself.
    final_loss: OnceLock<LossCause>,
}

impl NamedHold {
    pub fn of_grant(grant: DriverGrant) -> Self {
        let guard = match &grant {
            DriverGrant::Lock(hold) => hold.guard(),
            DriverGrant::Lead(lead) => lead.guard(),
            DriverGrant::Work(work) => work.guard(),
        };
        Self { guard, grant: Mutex::new(Some(Arc::new(grant))), final_loss: OnceLock::new() }
    }

    /// Asks the library whether the program may still act.
    pub fn check(&self) -> CallOutcome<()> {
        match self.grant.lock().expect("no panic").as_deref() {
            Some(DriverGrant::Lock(hold)) => self.check_token(&hold.token()?),
            Some(DriverGrant::Lead(lead)) => self.check_token(&lead.token()?),
            Some(DriverGrant::Work(work)) => {
                work.loss().map_or(Ok(()), |cause| Err(CallFailure::NotHeld(cause)))
            }
            None => Err(self.dropped_error()),
        }
    }

    /// Fails if a failover has given the holder a new token, because the work with the old one must stop.
    fn check_token(&self, current: &Token) -> CallOutcome<()> {
        if *current == self.guard {
            Ok(())
        } else {
            Err(CallFailure::NotHeld(lock_loss_name(LossCause::Unconfirmed)))
        }
    }

    /// Checks the hold, and prints a notice if it is valid.
    pub fn report_validity(&self, name: &str) {
        let at_ns = boot_time_ns();
        if self.check().is_ok() {
            print_line(json!({ "notice": "valid", "hold": name }), at_ns);
        }
    }

    /// Prints a notice when the library reports the loss of a lock or a lead.
    pub fn report_loss(self: &Arc<Self>, name: &str) {
        let lost = match self.grant().as_deref() {
            Some(DriverGrant::Lock(hold)) => hold.lost().boxed(),
            Some(DriverGrant::Lead(lead)) => lead.lost().boxed(),
            Some(DriverGrant::Work(_)) | None => return,
        };
        let mut notice = json!({ "notice": "lost", "hold": name });
        let hold = self.clone();
        tokio::spawn(async move {
            let cause = lost.await.cause;
            notice["cause"] = lock_loss_name(cause).into();
            print_line(notice, boot_time_ns());
            // In Rust, a preempted leader remains a candidate, until the program stands again or drops the handle.
            if cause == LossCause::Preempted {
                hold.final_loss.get_or_init(|| cause);
                hold.grant.lock().expect("no panic").take();
            }
        });
    }

    /// Prints a notice when the library asks the holder of a lock or a lead to stop.
    pub fn report_stop(&self, name: &str) {
        let stopping = match self.grant().as_deref() {
            Some(DriverGrant::Lock(hold)) => hold.stopping().boxed(),
            Some(DriverGrant::Lead(lead)) => lead.stopping().boxed(),
            Some(DriverGrant::Work(_)) | None => return,
        };
        let notice = json!({ "notice": "stop", "hold": name });
        tokio::spawn(stopping.map(|()| print_line(notice, boot_time_ns())));
    }

    /// Checks a lock or a lead at intervals, until its release.
    pub fn keep_checking(self: &Arc<Self>, name: &str) {
        let hold = self.clone();
        let name = name.to_owned();
        tokio::spawn(async move {
            while hold.grant.lock().expect("no panic").is_some() {
                hold.report_validity(&name);
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
    }

    pub async fn release(&self) -> CallOutcome {
        let grant = self.grant.lock().expect("no panic").take();
        // If a `proclaim` still uses the handle, it is released when that call drops it.
        let released = match grant.and_then(Arc::into_inner) {
            Some(DriverGrant::Lock(hold)) => hold.release().await,
            Some(DriverGrant::Lead(lead)) => lead.resign().await,
            Some(DriverGrant::Work(_)) => return Err(CallFailure::driver("a work has no release")),
            None => Ok(()),
        };
        match released {
            // Rust reports that the hold was lost before its release. In the protocol, that is a success.
            Ok(()) | Err(Error::SessionLost { .. }) => Ok(json!({})),
            Err(error) if error.refusal().is_some_and(|refusal| refusal.reason() == Reason::NotHeld) => {
                Ok(json!({}))
            }
            Err(error) if error.code() == Some(ErrorCode::SessionNotFound) => Ok(json!({})),
            Err(error) => Err(error.into()),
        }
    }

    pub async fn proclaim(&self, value: Bytes) -> CallOutcome {
        match self.grant().as_deref() {
            Some(DriverGrant::Lock(hold)) => hold.set_metadata(value).await?,
            Some(DriverGrant::Lead(lead)) => lead.proclaim(value).await?,
            Some(DriverGrant::Work(_)) => return Err(CallFailure::driver("a work has no value")),
            None => return Err(self.dropped_error()),
        }
        Ok(json!({}))
    }

    fn dropped_error(&self) -> CallFailure {
        CallFailure::NotHeld(lock_loss_name(self.final_loss.get().copied().unwrap_or(LossCause::Released)))
    }

    fn grant(&self) -> Option<Arc<DriverGrant>> {
        self.grant.lock().expect("no panic").clone()
    }
}
