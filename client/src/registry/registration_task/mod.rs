//! Task that keeps an instance's record in the cluster, even if sessions are lost.

mod calls;
mod keys;

use super::check::CheckResult;
use super::desired::DesiredRegistration;
use super::names::RegistrationTarget;
use super::registration::RegistrationState;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::release_level::RecipeProtocol;
use crate::session::{Session, SessionValidity};
use calls::RegisterCalls;
use keys::FormerOwner;
use oarlock_proto::registry::{self as records, Health};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// First and longest pause between attempts to register; pauses double.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Source of the session that owns the record.
pub(super) enum SessionSource {
    /// Session that the registration opens itself, and replaces when it is lost.
    Own { client: Client, timeout: Duration },
    /// Session of the caller. The registration ends with it.
    Given(Session),
}

impl SessionSource {
    pub(super) fn client(&self) -> &Client {
        match self {
            Self::Own { client, .. } => client,
            Self::Given(session) => session.client(),
        }
    }

    async fn session(&self) -> Result<Session> {
        match self {
            Self::Own { client, timeout } => {
                client.session().timeout(*timeout).without_resume_check().open().await
            }
            Self::Given(session) => Ok(session.clone()),
        }
    }
}

/// State of the registration, as its handle sees it.
#[derive(Clone, Debug)]
pub(super) struct RegistrationStatus {
    pub(super) state: RegistrationState,
    /// Number of the latest change of the desired record that was written.
    pub(super) written: u64,
    /// The latest error, while the registration is pending.
    pub(super) error: Option<Error>,
}

impl RegistrationStatus {
    pub(super) fn pending(cause: &str) -> Self {
        let state = RegistrationState::Pending { cause: cause.to_owned() };
        Self { state, written: 0, error: None }
    }
}

/// Reason why a session does not carry the registration any more.
enum RegistrationEnd {
    /// The registration has ended, for this reason.
    Final(String),
    /// The registration must continue with another session.
    Retry(Error),
}

/// State of the task.
pub(super) struct RegistrationTask {
    source: SessionSource,
    key: String,
    calls: RegisterCalls,
    /// Target of the instance, if its service is a name.
    target: Option<RegistrationTarget>,
    remove_after: Option<Duration>,
    desired: Arc<watch::Sender<DesiredRegistration>>,
    reports: Arc<watch::Sender<Option<CheckResult>>>,
    status: watch::Sender<RegistrationStatus>,
    /// Time since which the record should be critical.
    critical_since: Option<Instant>,
    /// Owners from which the next session may take the key over.
    former_owner: FormerOwner,
    /// The timeline in which the previous session was opened.
    timeline_before: u64,
    /// Number of replacements of the cluster that the client had followed then.
    replacements_before: u32,
}

/// Returns whether the servers may have ended a session, without the client having heard of it.
fn has_lapsed(validity: &SessionValidity) -> bool {
    !validity.is_over() && validity.time_left().is_zero()
}

/// Waits until a session has lapsed, or until a lapsed one is confirmed again. Returns `false` if it has ended.
async fn lapse_changes(validity: &mut watch::Receiver<SessionValidity>, was_lapsed: bool) -> bool {
    validity.wait_for(|validity| !validity.is_over() && has_lapsed(validity) != was_lapsed).await.is_ok()
}

/// Returns the reason for the end of a registration, after the attempt to remove its record.
fn deregistered(removal: Result<()>) -> std::result::Result<String, RegistrationEnd> {
    let left = "it was deregistered".to_owned();
    match removal {
        Ok(()) | Err(Error::SessionLost { .. }) => Ok(left),
        Err(error) => {
            Err(RegistrationEnd::Final(format!("{left}; its record goes with its session: {error}")))
        }
    }
}

impl RegistrationTask {
    pub(super) fn new(
        source: SessionSource,
        (service, instance): (&str, &str),
        target: Option<RegistrationTarget>,
        remove_after: Option<Duration>,
        desired: Arc<watch::Sender<DesiredRegistration>>,
        reports: Arc<watch::Sender<Option<CheckResult>>>,
        status: watch::Sender<RegistrationStatus>,
    ) -> Self {
        Self {
            source,
            key: records::key(service, instance),
            calls: RegisterCalls::new(service, instance),
            target,
            remove_after,
            desired,
            reports,
            status,
            critical_since: None,
            former_owner: FormerOwner::Anybody,
            timeline_before: 0,
            replacements_before: 0,
        }
    }

    pub(super) async fn run(mut self) {
        let mut pause = PAUSE;
        loop {
            let begun = Instant::now();
            let error = match self.run_under_session().await {
                Ok(cause) => return self.end(cause, None),
                Err(RegistrationEnd::Final(cause)) => return self.end(cause, None),
                Err(RegistrationEnd::Retry(error)) => error,
            };
            let is_given = matches!(self.source, SessionSource::Given(_));
            if matches!(error, Error::SessionLost { .. }) && is_given {
                return self.end(error.to_string(), Some(error));
            }
            self.fail(error);
            if begun.elapsed() > PAUSE_MAX {
                pause = PAUSE;
            }
            let mut changes = self.desired.subscribe();
            tokio::select! {
                () = tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.5))) => {}
                _ = changes.wait_for(|desired| desired.leave) => {
                    return self.end("it was deregistered".into(), None);
                }
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn end(&self, cause: String, error: Option<Error>) {
        self.status.send_modify(|status| {
            (status.state, status.error) = (RegistrationState::Ended { cause }, error);
        });
    }

    fn fail(&self, error: Error) {
        self.status.send_modify(|status| {
            status.state = RegistrationState::Pending { cause: error.to_string() };
            status.error = Some(error);
        });
    }

    /// Registers the instance with one session, and keeps its record until the session or the registration ends.
    /// Returns the reason for the end of the registration.
    async fn run_under_session(&mut self) -> std::result::Result<String, RegistrationEnd> {
        let session = self.source.session().await.map_err(RegistrationEnd::Retry)?;
        // In another cluster, the registration begins anew. The key there may be its own, from an earlier stay.
        let replacements = self.replacements();
        if std::mem::replace(&mut self.replacements_before, replacements) != replacements {
            self.former_owner = FormerOwner::Anybody;
            self.calls.forget_state();
        }

        // The two protocols recognize their own records in different ways, so a registration stays with the keys once
        // it has used them.
        let protocol = session.client().recipe_protocol().await.map_err(RegistrationEnd::Retry)?;
        let is_given = matches!(self.source, SessionSource::Given(_));
        let needs_keys = is_given || self.target.is_some() || self.remove_after.is_some();
        if protocol == RecipeProtocol::Calls
            && !needs_keys
            && matches!(self.former_owner, FormerOwner::Anybody)
        {
            self.run_with_calls(&session).await
        } else {
            self.run_with_keys(session).await
        }
    }

    /// Returns the number of replacements of the cluster that the client has followed.
    fn replacements(&self) -> u32 {
        self.source.client().inner.endpoints.epoch().lineages
    }

    /// Uses the health that another client has written as an override. It also counts as a report, so that any program
    /// that can write keys can report to a check that waits for reports.
    fn override_health(&self, foreign: CheckResult) {
        self.desired.send_modify(|desired| desired.override_health(foreign.clone()));
        if foreign.health != Health::Draining {
            self.reports.send_replace(Some(foreign));
        }
    }

    fn lapsed(&self, session: &Session) {
        let cause = format!("no member has confirmed its session for {:?}", session.timeout());
        self.status.send_modify(|status| status.state = RegistrationState::Pending { cause });
    }
}
