//! elect: runs a command while leading, and shows who leads.

use super::{etcd_holders, lock, lock_admin, lock_intent};
use crate::args::{AcquireArgs, CommonArgs, ElectVerb, HoldArgs};
use crate::child::{self, CommandEnd, CommandSpec};
use crate::error::CommandError;
use crate::guard;
use crate::output::{self, insert_bytes, print_json, say};
use crate::stop::{RELOAD_SIGNALS, StopSignal};
use crate::text::shell_word;
use futures::StreamExt;
use oarlock_client::lock::ObjectKind;
use oarlock_client::{Client, Error, Leader, Leadership, Observed, Session};
use serde_json::{Map, Value, json};
use std::cell::Cell;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// Shortest and longest pause before the next candidacy. The pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Length of a term after which the next pause is short again.
const GOOD_TERM: Duration = Duration::from_secs(10);

/// Runs a verb on elections.
pub async fn run(common: &CommonArgs, verb: ElectVerb) -> Result<ExitCode, CommandError> {
    match verb {
        ElectVerb::Run { name, value, priority, preempt, again, hold } => {
            let stop = StopSignal::listen_as_wrapper()?;
            if let Some(value) = &value {
                check_value(&name, value, &hold)?;
            } else if hold.command.is_empty() && name.contains('/') {
                lock_intent::check_program_as_word("elect run", " NAME", &name)?;
            }
            lock::warn_if_no_command(&hold.command);
            let value = value.unwrap_or_else(|| lock::metadata(&hold.acquire));
            let has_led = Cell::new(false);
            Candidacy { common, client: OnceCell::new(), name, value, priority, preempt, hold, has_led }
                .run(again, stop)
                .await
        }
        ElectVerb::Leader { name } => leader(common, name).await,
        ElectVerb::Observe { name } => observe(common, name).await,
        ElectVerb::Ls { name: Some(name) } => ls(common, name).await,
        ElectVerb::Ls { name: None } => ls_elections(common).await,
    }
}

/// Finds mistakes in a candidate's value: a command without `--` before it, and a second value in `--metadata`.
fn check_value(name: &str, value: &str, hold: &HoldArgs) -> Result<(), CommandError> {
    if hold.acquire.metadata.as_deref().is_some_and(|metadata| metadata != value) {
        eprintln!(
            "warning: --metadata is not used, because others see the value {value:?} instead. Give only one of them"
        );
    }
    if hold.command.is_empty() {
        lock_intent::check_program_as_word(&format!("elect run {}", shell_word(name)), "", value)?;
    }
    Ok(())
}

struct Candidacy<'a> {
    common: &'a CommonArgs,
    client: OnceCell<Client>,
    name: String,
    value: String,
    priority: u32,
    preempt: bool,
    hold: HoldArgs,
    has_led: Cell<bool>,
}

impl Candidacy<'_> {
    /// Runs for one term, or for one term after another until interrupted.
    async fn run(self, again: bool, stop: StopSignal) -> Result<ExitCode, CommandError> {
        // logrotate and `systemctl reload` do not know which host leads, and must not end the standbys.
        let has_command = !self.hold.command.is_empty();
        let _standing_by = stop.divert(move |signal| has_command && RELOAD_SIGNALS.contains(&signal));

        let mut pause = PAUSE_MIN;
        loop {
            let begun = Instant::now();
            let ended = self.session(&stop).await;
            if !again || stop.is_requested() {
                return ended.map(ExitCode::from);
            }
            match ended {
                Ok(_) => {}
                Err(CommandError::Client(error)) if has_passing_cause(&error) => eprintln!("{error}"),
                Err(failure) => return Err(failure),
            }
            if begun.elapsed() >= GOOD_TERM {
                pause = PAUSE_MIN;
            }
            eprintln!("you will be a candidate again in {pause:?}");
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stop.requested() => return self.end_as_standby().map(ExitCode::from),
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the exit code after an interrupt between terms. It is no success if the command has never run.
    fn end_as_standby(&self) -> Result<u8, CommandError> {
        if self.has_led.get() || self.hold.command.is_empty() {
            return Ok(0);
        }
        Err(CommandError::ConditionFailed(format!("interrupted while waiting to lead {}", self.name)))
    }

    /// Opens a session for one term. Returns the exit code of the command.
    async fn session(&self, stop: &StopSignal) -> Result<u8, CommandError> {
        let (session, acquire) = lock::open_for(self.common, &self.client, &self.hold.acquire, stop).await?;
        let ended = self.term(&session, &acquire, stop).await;
        let code = ended.and_then(|ended| ended.code(&session));
        lock::close_quickly(session).await;
        code
    }

    /// Waits until elected, and runs the command.
    async fn term(
        &self,
        session: &Session,
        acquire: &AcquireArgs,
        stop: &StopSignal,
    ) -> Result<CommandEnd, CommandError> {
        lock::warn_in_jeopardy(session, "your session");
        lock_admin::warn_of_etcd_queue(session.client(), &self.name).await;
        let leadership = tokio::select! {
            elected = self.elected(session, acquire) => elected?,
            never = lock::explain_pause(session, &self.name) => match never {},
            () = stop.requested() => return self.end_as_standby().map(CommandEnd::Interrupted),
        };
        self.has_led.set(true);
        lock::check_read_permission(session, &[leadership.guard()]).await?;
        let (name, token) = (&self.name, leadership.guard().revision);
        eprintln!("you are the leader of {name}: claim {}, fencing token {token}", leadership.claim());
        let variables = vec![
            ("OARLOCK_ELECTION", name.clone()),
            ("OARLOCK_TOKEN", token.to_string()),
            ("OARLOCK_GUARD", guard::format_token(&leadership.guard())),
            ("OARLOCK_SESSION", session.id().to_string()),
        ];
        let lost = leadership.lost();
        let start = CommandSpec::new(&self.hold.command, variables).with_limits(self.hold.limits);
        let lost = async { lock::loss_text(&lost.await, leadership.refusal()) };
        let ended = child::run(start, session, stop, lost).await?;
        match ended {
            CommandEnd::Done(_) | CommandEnd::CutOff(_) | CommandEnd::Interrupted(_) => {
                lock::tolerate_outage(leadership.resign().await)?
            }
            CommandEnd::Lost(_) => {}
        }
        Ok(ended)
    }

    async fn elected(&self, session: &Session, acquire: &AcquireArgs) -> Result<Leadership, CommandError> {
        let mut campaign = session.election(self.name.clone()).campaign(self.value.clone());
        campaign = campaign.priority(self.priority).lock_delay(acquire.lock_delay());
        if self.preempt {
            campaign = campaign.preempt();
        }
        if acquire.at_once {
            return campaign.try_lead().await?.map_err(|busy| {
                let reason = match busy.holders.as_slice() {
                    [] => "is not free: the lock delay of its last leader may not be over".to_owned(),
                    leaders => format!("has another leader: {}", lock_admin::holders_text(leaders)),
                };
                CommandError::ConditionFailed(format!("{} {reason}", self.name))
            });
        }

        // The cluster takes no candidates during a pause or an outage, so `--wait` must limit this step, too.
        let limit = acquire.wait.map_or(Duration::MAX, |wait| wait.saturating_add(self.common.timeout));
        let no_answer =
            |_| Error::Unknown { message: format!("no answer within {limit:?}; the candidacy is given up") };
        let candidate = tokio::time::timeout(limit, campaign.stand()).await.map_err(no_answer)??;
        eprintln!("you are a candidate in {}: claim {}", self.name, candidate.claim());
        let Some(patience) = acquire.wait else { return Ok(candidate.elected().await?) };
        let late = || {
            CommandError::ConditionFailed(format!(
                "you were not elected in {} within {patience:?}",
                self.name
            ))
        };
        tokio::time::timeout(patience, candidate.elected())
            .await
            .map_err(|_| late())?
            .map_err(CommandError::from)
    }
}

/// Returns whether leadership was lost, or not won, for a temporary reason.
fn has_passing_cause(error: &Error) -> bool {
    error.is_passing() || matches!(error, Error::SessionLost { .. } | Error::NotHeld { .. })
}

async fn leader(common: &CommonArgs, name: String) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    let Some(leader) = client.election(name.clone()).leader().await? else {
        return Err(not_found(&client, &name, format!("nobody leads {name:?}")).await);
    };
    lock_admin::warn_of_etcd_queue(&client, &name).await;
    print_observed(common, &Observed::Leader(leader));
    Ok(ExitCode::SUCCESS)
}

/// Creates the error for an election without a leader. It names a leader that uses etcd's API instead, if there is one.
async fn not_found(client: &Client, name: &str, message: String) -> CommandError {
    CommandError::NotFound(match etcd_holders::describe_holder(client, name).await {
        Some(holder) => format!("nobody leads {name:?} through Oarlock's API, but {holder}"),
        None => message,
    })
}

async fn observe(common: &CommonArgs, name: String) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    lock_admin::warn_of_etcd_queue(&client, &name).await;
    let mut observed = client.election(name).observe();
    while let Some(seen) = observed.next().await {
        print_observed(common, &seen?);
    }
    Ok(ExitCode::SUCCESS)
}

async fn ls_elections(common: &CommonArgs) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    let mut elections = client.locks().list("").await?;
    elections.retain(|object| object.kind == ObjectKind::Election);
    lock_admin::print_objects(common, &client, &elections, "there are no elections").await?;
    etcd_holders::mention_holders(&client, "").await;
    Ok(ExitCode::SUCCESS)
}

async fn ls(common: &CommonArgs, name: String) -> Result<ExitCode, CommandError> {
    let client = common.connect().await?;
    let Some(object) = client.locks().describe(name.clone()).await? else {
        let message = format!("the election {name:?} has no leader and no candidates");
        return Err(not_found(&client, &name, message).await);
    };
    lock_admin::warn_of_etcd_queue(&client, &name).await;
    if common.is_json() {
        let all = object.holders.iter().chain(&object.withheld).chain(&object.queue);
        all.for_each(|place| print_json(&lock_admin::place_json(place)));
    } else {
        lock_admin::print_holders_and_waiters(&object);
    }
    Ok(ExitCode::SUCCESS)
}

fn print_observed(common: &CommonArgs, observed: &Observed) {
    match (observed, common.is_json()) {
        (Observed::Leader(leader), true) => print_json(&leader_json(leader)),
        (Observed::Leader(Leader { claim, value, token }), false) => {
            output::print_bytes_line(&[
                &output::terminal_safe(value),
                format!("\t{claim}\ttoken {}", token.revision).as_bytes(),
            ]);
        }
        (Observed::Vacant, true) => print_json(&json!({ "vacant": true })),
        (Observed::Vacant, false) => say!("nobody leads"),
    }
}

fn leader_json(leader: &Leader) -> Value {
    let mut out = Map::new();
    insert_bytes(&mut out, "value", &leader.value);
    out.insert("claim".into(), json!(leader.claim.to_string()));
    out.insert("token".into(), json!(leader.token.revision));
    Value::Object(out)
}
