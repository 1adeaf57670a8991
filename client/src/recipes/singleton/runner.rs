//! Loop behind a singleton: it campaigns, runs the task, resigns and pauses.

use super::{Singleton, Standing, Term, TermPhase};
use crate::election::Leadership;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::shutdown::as_running_work;
use futures::StreamExt;
use futures::future::BoxFuture;
use oarlock_proto::v1::object_refusal::Reason;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// First and longest pause after a failure; pauses double.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);

pub(super) struct SingletonRunner {
    pub(super) singleton: Singleton,
    pub(super) stopped: watch::Receiver<bool>,
    pub(super) standing: watch::Sender<Standing>,
    pub(super) caller: SingletonCaller,
}

/// Way in which the program learns of failures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SingletonCaller {
    /// The program reads them from [`Running::standings`](super::Running::standings).
    Detached,
    /// The program waits in [`Singleton::run`], which logs failures and returns those that cannot pass.
    Waiting,
}

/// Way in which a term ended.
enum TermEnd {
    /// The task returned `Ok`, or the singleton was stopped.
    Done,
    /// The leadership was lost. Try again after the shortest pause.
    Lost(String),
    /// The task failed. Try again after a longer pause.
    Failed(String),
    /// The cluster has rejected the name or the value, as it will each time.
    Invalid(Error),
}

pub(super) type TaskOutcome = std::result::Result<(), String>;

/// The program's task, without type parameters, so that the runner is compiled only once.
pub(super) type SingletonTask<'t> = dyn Fn(Term) -> BoxFuture<'static, TaskOutcome> + Send + Sync + 't;

impl SingletonRunner {
    pub(super) async fn run(self, task: &SingletonTask<'_>) -> Result<()> {
        let mut pause = PAUSE;
        while !self.is_stopped() {
            self.standing.send_replace(Standing::Standby);
            let begun = Instant::now();
            let ended = self.stand(task).await;
            if begun.elapsed() > PAUSE_MAX || matches!(ended, TermEnd::Lost(_)) {
                pause = PAUSE;
            }
            let why = match ended {
                TermEnd::Done => break,
                TermEnd::Lost(why) | TermEnd::Failed(why) => why,
                TermEnd::Invalid(error) if self.caller == SingletonCaller::Waiting => return Err(error),
                TermEnd::Invalid(error) => error.to_string(),
            };

            if self.caller == SingletonCaller::Waiting {
                log::warn!("{} was interrupted: {why}", self.singleton.description());
            }
            self.standing.send_replace(Standing::Pausing { why });
            tokio::select! {
                () = tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))) => {}
                () = self.stopped() => {}
                () = self.singleton.client.stopping() => {}
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
        self.standing.send_replace(Standing::Done);
        Ok(())
    }

    /// Becomes a candidate, leads, and runs the task, once.
    async fn stand(&self, task: &SingletonTask<'_>) -> TermEnd {
        let Singleton { client, name, value, timeout, priority, .. } = &self.singleton;
        let opened = tokio::select! {
            opened = client.session().timeout(*timeout).open_when_available() => opened,
            () = self.stopped() => return TermEnd::Done,
        };
        let session = match opened {
            Ok(session) => session,
            Err(error) => return TermEnd::after(error),
        };

        let campaign = session.election(name.clone()).campaign(value.clone()).priority(*priority);
        let elected = tokio::select! {
            elected = campaign => Some(elected),
            () = self.stopped() => None,
        };
        let ended = match elected {
            None => TermEnd::Done,
            Some(Err(error)) if is_invalid_campaign(&error) => TermEnd::Invalid(error),
            Some(Err(error)) => TermEnd::after(error),
            Some(Ok(leadership)) => self.lead(&session, leadership, task).await,
        };

        // Closing only makes the session end sooner. Everything that the session owns is already over.
        let _ = tokio::time::timeout(Duration::from_secs(1), session.close()).await;
        ended
    }

    async fn lead(&self, session: &Session, leadership: Leadership, task: &SingletonTask<'_>) -> TermEnd {
        let (phase, receiver) = watch::channel(TermPhase::Leading);
        let guard = leadership.guard();
        let term = Term { guard: guard.clone(), session: session.clone(), phase: receiver };
        self.standing.send_replace(Standing::Leading { token: guard });
        let mut work = JoinSet::new();
        work.spawn(as_running_work(task(term)));
        let leadership = Arc::new(leadership);
        let ended = tokio::select! {
            ended = wait_until_over(&leadership, &mut work) => ended,
            () = leadership.stopping() => {
                phase.send_replace(TermPhase::Stopping);
                // The shutdown has a time limit of its own, at which the leadership is lost.
                wait_until_over(&leadership, &mut work).await
            }
            is_stop = self.wait_for_end_request(&leadership) => {
                phase.send_replace(TermPhase::Stopping);
                let in_time = tokio::time::timeout(self.singleton.grace, wait_until_over(&leadership, &mut work)).await;
                match in_time {
                    Ok(TermEnd::Failed(why)) if !is_stop => TermEnd::Failed(why),
                    _ if is_stop => TermEnd::Done,
                    _ => TermEnd::Lost("somebody asked for the lead".to_owned()),
                }
            }
        };
        phase.send_replace(TermPhase::Over);
        // First stops the task and then resigns, so that the task cannot start in another process while it still runs
        // here.
        work.shutdown().await;
        if let Some(leadership) = Arc::into_inner(leadership) {
            // If the leadership is already lost, there is nothing to resign from. If this fails, the session's end does
            // it.
            let _ = leadership.resign().await;
        }
        ended
    }

    /// Completes when the task should end soon. Returns whether it should end for good.
    async fn wait_for_end_request(&self, leadership: &Leadership) -> bool {
        let mut requests = leadership.revocation_requested();
        tokio::select! {
            () = self.stopped() => true,
            Some(_) = requests.next() => false,
        }
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow() || self.singleton.client.is_stopping()
    }

    async fn stopped(&self) {
        let mut stopped = self.stopped.clone();
        // If the sender was dropped, this task is about to be aborted.
        if stopped.wait_for(|stopped| *stopped).await.is_err() {
            std::future::pending().await
        }
    }
}

impl TermEnd {
    /// Returns the end of an attempt that has not become the leader.
    fn after(error: Error) -> Self {
        match error {
            _ if error.is_shutdown() => Self::Done,
            Error::SessionLost { .. } => Self::Lost(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Returns whether the arguments are at fault. A refused login or permission is not, because operators can repair it.
fn is_invalid_campaign(error: &Error) -> bool {
    match error {
        Error::Invalid { .. } => !error.is_shutdown() && !error.wants_login(),
        _ => error.is_refused(Reason::BadRequest) || error.is_refused(Reason::Mismatch),
    }
}

/// Completes when the task has ended, or has to.
async fn wait_until_over(leadership: &Leadership, work: &mut JoinSet<TaskOutcome>) -> TermEnd {
    tokio::select! {
        outcome = work.join_next() => match outcome {
            Some(Ok(Ok(()))) | None => TermEnd::Done,
            Some(Ok(Err(why))) => TermEnd::Failed(why),
            Some(Err(error)) => TermEnd::Failed(format!("the task panicked: {error}")),
        },
        lost = leadership.lost() => TermEnd::Lost(lost.to_string()),
        () = wait_until_invalid(leadership) => TermEnd::Lost("the lead was not confirmed in time".to_owned()),
    }
}

/// Completes when the validity of the leadership has ended.
async fn wait_until_invalid(leadership: &Leadership) {
    loop {
        let left = leadership.valid_for();
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left).await;
    }
}
