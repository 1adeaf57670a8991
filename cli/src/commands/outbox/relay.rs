//! outbox relay: sends the messages of outboxes. Of several relays for an outbox, one works at a time.

use super::route::OutboxRoute;
use crate::args::{CommonArgs, RelayArgs, WhenRefusedArg};
use crate::commands::atomic::KnownDatabases;
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use crate::text;
use futures::StreamExt;
use oarlock_atomic::outbox::{self, Refusal, Relay, WhenRefused};
use oarlock_atomic::{Participant, connect};
use oarlock_client::Client;
use oarlock_client::recipes::singleton::{Running, Singleton, Standing};
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::mpsc;

/// Prefix of the elections between relays, for outboxes without an election in their route.
const ELECTION_PREFIX: &str = "/outbox/";

/// Time that `--once` waits for another relay to end: longer than the session of one that has died.
const TURN_TIMEOUT: Duration = Duration::from_secs(15);

/// A relay between a database and a broker, ready to start.
pub struct OutboxRelay {
    resource: String,
    relay: Relay,
    singleton: Singleton,
    /// Name of the election of `singleton`.
    pub(super) election: String,
}

/// Prints what a relay does.
#[derive(Clone)]
pub struct RelayReporter {
    is_json: bool,
}

impl RelayReporter {
    /// Prints text for people, or JSON for programs.
    pub fn new(is_json: bool) -> Self {
        Self { is_json }
    }

    /// Prints a refusal if an operator should know of it: the first one, a new reason to wait, and the last attempt.
    fn report_refusal(&self, resource: &str, refusal: &Refusal) {
        let Refusal { number, id, topic, attempts, reason, is_aside } = refusal;
        if *attempts > 1 && !is_aside {
            return;
        }
        if self.is_json {
            output::print_json(&json!({
                "outbox": resource, "number": number, "id": id, "topic": topic, "attempts": attempts, "reason": reason,
                "aside": is_aside,
            }));
        } else {
            say!("{resource}: {refusal}");
        }
    }

    fn report_standing(&self, resource: &str, standing: &Standing) {
        let (state, why) = match standing {
            Standing::Standby => ("standby", None),
            Standing::Leading { .. } => ("sending", None),
            Standing::Pausing { why } => ("pausing", Some(why)),
            Standing::Done => return,
        };
        if self.is_json {
            output::print_json(&json!({ "outbox": resource, "state": state, "cause": why }));
            return;
        }
        match (state, why) {
            ("standby", _) => say!("{resource}: waits for its turn to send messages"),
            (_, None) => say!("{resource}: sends messages"),
            (_, Some(why)) => say!("{resource}: tries again soon: {why}"),
        }
    }
}

impl OutboxRelay {
    /// Prepares a relay for one of the known databases. Connects to nothing yet.
    pub fn new(
        client: &Client,
        known: &KnownDatabases,
        resource: &str,
        route: OutboxRoute,
    ) -> Result<Self, CommandError> {
        let Some(url) = known.urls().get(resource) else {
            return Err(CommandError::Usage(format!(
                "the outbox of {resource:?} needs a database of that name"
            )));
        };
        let wrong =
            |error| CommandError::Usage(format!("the database {resource:?} has a wrong address: {error}"));
        let table = outbox::open(url).map_err(wrong)?;
        let relay = Relay::between(table, route.broker(client)?);
        let relay = route.attempts.into_iter().fold(relay, Relay::attempts);
        let relay = match route.when_refused {
            Some(WhenRefusedArg::Hold) => relay.when_refused(WhenRefused::Hold),
            Some(WhenRefusedArg::Skip) => relay.when_refused(WhenRefused::Skip),
            // Unlike an explicit `skip`, the default ends no hold.
            None => relay,
        };
        let relay = route.keep.into_iter().fold(relay, Relay::keep);
        let election = match route.election {
            Some(election) => election,
            None => format!("{ELECTION_PREFIX}{}", database_place(url).map_err(wrong)?),
        };
        let singleton = Singleton::new(client, election.clone()).value(format!(
            "{} {}",
            text::host_name(),
            std::process::id()
        ));
        Ok(Self { resource: resource.to_owned(), relay, singleton, election })
    }

    /// Sends messages whenever no other relay does.
    pub fn start(self, reporter: RelayReporter) -> Running {
        let Self { resource, relay, singleton, .. } = self;
        let (name, refusal_reporter) = (resource.clone(), reporter.clone());
        let running =
            relay.report(move |refusal| refusal_reporter.report_refusal(&name, refusal)).start(singleton);
        let mut standings = running.standings();
        tokio::spawn(async move {
            while let Some(standing) = standings.next().await {
                reporter.report_standing(&resource, &standing);
            }
        });
        running
    }

    /// Like [`start`](Self::start), but prints nothing.
    pub fn start_silently(self) -> Running {
        self.relay.start(self.singleton)
    }

    /// Sends the messages that are there now, once no other relay does. Returns their number, or `None` if
    /// another relay has not ended in time.
    async fn once(self, reporter: RelayReporter) -> Result<Option<u64>, CommandError> {
        let Self { resource, relay, singleton, .. } = self;
        let relay = relay.report(move |refusal| reporter.report_refusal(&resource, refusal));
        let (outcome_sender, mut outcomes) = mpsc::channel(1);
        let running = singleton.start(move |_term| {
            let (relay, outcome_sender) = (relay.clone(), outcome_sender.clone());
            async move {
                // The receiver may have ended.
                let _ = outcome_sender.send(relay.pass().await).await;
                Ok::<(), String>(())
            }
        });
        let mut standings = running.standings();
        let turn = async {
            while let Some(standing) = standings.next().await {
                if matches!(standing, Standing::Leading { .. } | Standing::Done) {
                    break;
                }
            }
        };
        if tokio::time::timeout(TURN_TIMEOUT, turn).await.is_err() {
            running.stop().await;
            return Ok(None);
        }
        let outcome = outcomes.recv().await;
        running.stop().await;
        let sent =
            outcome.ok_or_else(|| CommandError::Local("the relay has ended without a result".into()))?;
        sent.map(Some).map_err(|failure| oarlock_atomic::Error::from(failure).into())
    }
}

/// Returns a database's address without user and password, for the names of elections. All processes that reach it at
/// the same address share an election.
pub fn database_place(url: &str) -> Result<String, oarlock_atomic::Error> {
    let address = match connect(url)? {
        Participant::Database(database) => database.describe(),
        Participant::Follower(follower) => follower.describe(),
    };
    // Such as "PostgreSQL at 10.0.0.5:5432/bank".
    let place = address.split_once(" at ").map_or(&*address, |(_, place)| place);
    // On another machine, the same path is another file.
    let host = if url.starts_with("sqlite:") { text::host_name() } else { String::new() };
    Ok(format!("{host}{place}"))
}

/// Sends messages until told to stop, or with `--once` those that are there now.
pub async fn run(
    common: &CommonArgs,
    known: &KnownDatabases,
    routes: Vec<(String, OutboxRoute)>,
    args: RelayArgs,
) -> Result<ExitCode, CommandError> {
    let (stop, _reloads) = StopSignal::listen_as_daemon()?;
    let routes = match OutboxRoute::of(&args)? {
        Some(route) => {
            let meant = known.urls().keys().filter(|name| known.is_selected(name));
            // Another destination is no reason to give up the order that the file asks for.
            let when_refused = |name| routes.iter().find(|(known, _)| known == name)?.1.when_refused;
            meant
                .map(|name| (name.clone(), OutboxRoute { when_refused: when_refused(name), ..route.clone() }))
                .collect()
        }
        None => routes.into_iter().filter(|(name, _)| known.is_selected(name)).collect::<Vec<_>>(),
    };
    if routes.is_empty() {
        let what = "say which database and where to: --resource NAME=URL --to URL, or an [[outbox]] in the file of --config";
        return Err(CommandError::Usage(what.into()));
    }
    let reporter = RelayReporter::new(common.is_json());
    let client = if args.once {
        common.connect().await?
    } else {
        common.builder()?.connect_lazy(common.endpoints.clone())?
    };
    let relay = |(name, route): (String, OutboxRoute)| {
        let route =
            OutboxRoute { keep: args.keep, when_refused: args.when_refused.or(route.when_refused), ..route };
        Ok((name.clone(), OutboxRelay::new(&client, known, &name, route)?))
    };
    let relays = routes.into_iter().map(relay).collect::<Result<Vec<_>, CommandError>>()?;
    if !args.once {
        let running: Vec<Running> =
            relays.into_iter().map(|(_, relay)| relay.start(reporter.clone())).collect();
        stop.requested().await;
        futures::future::join_all(running.into_iter().map(Running::stop)).await;
        return Ok(ExitCode::SUCCESS);
    }
    for (name, relay) in relays {
        let sending = async {
            let late = || {
                let what =
                    format!("another relay sends the messages of {name}; this one has not had its turn");
                CommandError::ConditionFailed(what)
            };
            relay.once(reporter.clone()).await?.ok_or_else(late)
        };
        let sent = stop.run_unless_stopped("sending messages", sending).await?;
        if common.is_json() {
            output::print_json(&json!({ "outbox": name, "sent": sent }));
        } else {
            say!("messages of {name} that were sent: {sent}");
        }
    }
    Ok(ExitCode::SUCCESS)
}
