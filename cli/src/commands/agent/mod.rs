//! agent: registers the services of a machine, checks them, and keeps them registered. It also decides
//! transactions over several databases for programs of the machine, runs shims in front of services, and runs
//! replicas of services in other languages.

#[cfg(feature = "atomic")]
mod atomic;
pub(super) mod hold;
mod local_api;
mod offline;
mod replicas;
mod shims;
#[cfg(not(feature = "atomic"))]
mod without_drivers;

use super::agent_file::{Config, Service, check_replicas};
use super::monitor::{MonitorWorker, RunningMonitor};
#[cfg(feature = "atomic")]
use super::outbox::OutboxRelays;
use crate::args::{AgentArgs, CommonArgs};
use crate::commands::service::{drain_all, is_same_state};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
#[cfg(feature = "atomic")]
use atomic::{RunningTransactions, TransactionSettings};
use futures::StreamExt;
use oarlock_client::recipes::singleton;
use oarlock_client::registry::{Register, Registration, RegistrationState, Registry};
use oarlock_replicated::shim::Running;
use replicas::Replicas;
use serde_json::{Value, json};
use shims::Shims;
use std::process::ExitCode;
use std::sync::Arc;
#[cfg(not(feature = "atomic"))]
use without_drivers::{
    NoOutboxRelays as OutboxRelays, NoTransactionSettings as TransactionSettings,
    NoTransactions as RunningTransactions,
};

/// Runs until told to stop, then drains and deregisters the services.
pub async fn run(common: &CommonArgs, args: AgentArgs) -> Result<ExitCode, CommandError> {
    let config = Config::load(&args.config)?;
    let stop = StopSignal::listen()?;
    // An agent starts with its machine, even if the cluster is out of reach.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    let registry = client.registry();
    let prepared = config.service.iter().map(|service| prepare_registration(&registry, &config, service));
    let prepared = prepared.collect::<Result<Vec<_>, _>>()?;
    let (responders, of_responders) = hold::prepare(&registry, &config)?;
    let plan = TransactionSettings::of(&client, &config)?;
    let shims = Shims::of(&client, &config.shim, common.is_json())?;
    let relays = OutboxRelays::of(&client, &config)?;
    let monitor = MonitorWorker::of(&client, &config)?;
    check_replicas(&config.replica)?;
    if args.dry_run {
        if let Some(monitor) = &monitor {
            monitor.dry_run().await?;
        }
        if common.is_json() {
            output::print_json(&json!(config.in_effect));
        } else {
            output::write(format_args!("{}", config.in_effect));
        }
        eprintln!("{} is valid", args.config.display());
        return Ok(ExitCode::SUCCESS);
    }
    let offline = offline::start(&client, config.offline.as_ref()).await?;
    let shims = shims.start().await?;
    let _responders = hold::start(responders).await?;
    let registrations = prepared.into_iter().chain(of_responders).map(Register::start_in_background);
    let registrations: Arc<[Registration]> = registrations.collect::<Result<Vec<_>, _>>()?.into();
    let transactions = plan.map(|plan| plan.start(&client, common.is_json()));
    let relays = relays.start(common.is_json());
    let replicas = Replicas::start(&client, &config.replica, config.session_timeout, common.is_json());
    let monitor = monitor.map(|monitor| monitor.start(common.is_json()));
    let outcome = serve(
        common.is_json(),
        &config,
        &stop,
        registrations.clone(),
        transactions.as_ref(),
        monitor.as_ref(),
        offline,
    )
    .await;
    futures::future::join_all(monitor.map(RunningMonitor::stop)).await;
    // Replicas may still call through the shims, so they stop first.
    replicas.stop().await;
    let _ = futures::future::join_all(shims.into_iter().map(Running::stop)).await;
    futures::future::join_all(relays.into_iter().map(singleton::Running::stop)).await;
    if let Some(transactions) = transactions {
        transactions.stop().await;
    }
    let all: Vec<&Registration> = registrations.iter().collect();
    if outcome.is_ok() && !all.is_empty() {
        drain_all(&all, config.drain, &stop).await;
    }
    let _ = futures::future::join_all(all.into_iter().map(Registration::leave)).await;
    outcome
}

/// Serves the programs of this machine until told to stop, or until nothing is left to do.
async fn serve(
    is_json: bool,
    config: &Config,
    stop: &StopSignal,
    registrations: Arc<[Registration]>,
    transactions: Option<&RunningTransactions>,
    monitor: Option<&RunningMonitor>,
    offline: axum::Router,
) -> Result<ExitCode, CommandError> {
    let printers = registrations.iter().map(|registration| print_states(is_json, registration));
    let printers = futures::future::join_all(printers);
    let printing = async {
        printers.await;
        if transactions.is_some()
            || !config.shim.is_empty()
            || !config.replica.is_empty()
            || !config.hold.is_empty()
            || monitor.is_some()
            || config.offline.is_some()
        {
            std::future::pending::<()>().await; // these go on without services
        }
    };
    let reports = local_api::reports(registrations.clone()).merge(offline);
    let reports = monitor.iter().fold(reports, |routes, monitor| routes.merge(monitor.routes()));
    let routes = match transactions {
        Some(transactions) => reports.merge(transactions.routes()),
        None => reports,
    };
    tokio::select! {
        () = stop.requested() => Ok(ExitCode::SUCCESS),
        failure = local_api::serve(config.http, routes) => failure.map(|()| ExitCode::SUCCESS),
        () = printing => {
            let message = "no service is registered any more; all were removed or taken over";
            Err(CommandError::ConditionFailed(message.into()))
        }
    }
}

/// Prepares the registration of a service.
fn prepare_registration(
    registry: &Registry,
    config: &Config,
    service: &Service,
) -> Result<Register, CommandError> {
    let checks = service.checks(&config.resource)?;
    let mut register =
        registry.register(&service.name, &service.instance, service.record()).timeout(config.session_timeout);
    for check in checks {
        register = register.check(check);
    }
    if let Some(target) = &service.target {
        register = register.target(target);
    }
    if let Some(critical) = service.remove_after {
        register = register.remove_after(critical);
    }
    let Service { name, instance, .. } = service;
    register.validate().map_err(|error| CommandError::Usage(format!("{name}/{instance}: {error}")))?;
    Ok(register)
}

/// Prints the states of a registration until it has ended. Only JSON has a line for each revision of its record.
fn print_states(is_json: bool, registration: &Registration) -> impl Future<Output = ()> + use<> {
    let name = format!("{}/{}", registration.service(), registration.instance());
    let mut states = registration.states();
    async move {
        let mut last = None;
        while let Some(state) = states.next().await {
            if is_json {
                let mut document = state_json(&state);
                document["registration"] = json!(name);
                output::print_json(&document);
            } else if last.replace(state.clone()).is_none_or(|last| !is_same_state(&last, &state)) {
                let document = state_json(&state);
                let why = document["cause"].as_str().map_or_else(String::new, |cause| format!(": {cause}"));
                say!("{name} is {}{why}", document["state"].as_str().unwrap_or_default());
            }
            if matches!(state, RegistrationState::Ended { .. }) {
                return;
            }
        }
    }
}

/// The state of a registration as JSON.
fn state_json(state: &RegistrationState) -> Value {
    match state {
        RegistrationState::Pending { cause } => json!({ "state": "pending", "cause": cause }),
        RegistrationState::Registered { session, revision } => {
            json!({ "state": "registered", "session": output::session_id(*session), "revision": revision })
        }
        RegistrationState::Withdrawn => json!({ "state": "withdrawn" }),
        RegistrationState::Ended { cause } => json!({ "state": "ended", "cause": cause }),
    }
}
