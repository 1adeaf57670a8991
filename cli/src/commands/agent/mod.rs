//! agent: registers the services of a machine, checks them, and keeps them registered. It also decides
//! transactions over several databases for programs of the machine, runs shims in front of services, and runs
//! replicas of services in other languages.

#[cfg(feature = "atomic")]
mod atomic;
pub(super) mod hold;
mod local_api;
mod offline;
mod replicas;
mod services;
mod shims;
#[cfg(not(feature = "atomic"))]
mod without_drivers;

use super::agent_file::{Config, check_replicas};
use super::monitor::{MonitorWorker, RunningMonitor};
#[cfg(feature = "atomic")]
use super::outbox::OutboxRelays;
use crate::args::{AgentArgs, CommonArgs};
use crate::error::CommandError;
use crate::output;
use crate::stop::{ReloadSignal, StopSignal};
#[cfg(feature = "atomic")]
use atomic::TransactionSettings;
use oarlock_client::recipes::singleton;
use oarlock_client::registry::RegistrationState;
use oarlock_replicated::shim::Running;
use replicas::Replicas;
use serde_json::{Value, json};
use services::{AgentServices, ServiceSettings};
use shims::Shims;
use std::path::Path;
use std::process::ExitCode;
#[cfg(not(feature = "atomic"))]
use without_drivers::{NoOutboxRelays as OutboxRelays, NoTransactionSettings as TransactionSettings};

/// Runs until told to stop, then drains and deregisters the services.
pub async fn run(common: &CommonArgs, args: AgentArgs) -> Result<ExitCode, CommandError> {
    let config = Config::load(&args.config)?;
    // An agent starts with its machine, even if the cluster is out of reach.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    let registry = client.registry();
    ServiceSettings::all(&registry, &config)?;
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
    let (stop, reloads) = StopSignal::listen_as_daemon()?;
    let offline = offline::start(&client, config.offline.as_ref()).await?;
    let shims = shims.start().await?;
    let _responders = hold::start(responders).await?;
    let mut services = AgentServices::start(registry, &config, of_responders, common.is_json())?;
    let transactions = plan.map(|plan| plan.start(&client, common.is_json()));
    let relays = relays.start(common.is_json());
    let mut replicas = Replicas::start(&client, &config.replica, config.session_timeout, common.is_json());
    let monitor = monitor.map(|monitor| monitor.start(common.is_json()));

    let mut routes = local_api::reports(services.registrations()).merge(offline);
    routes = monitor.iter().fold(routes, |routes, monitor| routes.merge(monitor.routes()));
    routes = transactions.iter().fold(routes, |routes, transactions| routes.merge(transactions.routes()));
    let has_other_work = transactions.is_some()
        || monitor.is_some()
        || config.offline.is_some()
        || !(config.shim.is_empty() && config.replica.is_empty() && config.hold.is_empty());
    let outcome = tokio::select! {
        () = stop.requested() => Ok(ExitCode::SUCCESS),
        failure = local_api::serve(config.http, routes) => failure.map(|()| ExitCode::SUCCESS),
        failure = replicas.failure() => Err(failure),
        () = follow_reloads(&args.config, &config, &mut services, has_other_work, reloads, &stop) => {
            let message = "no service is registered any more; all were removed or taken over";
            Err(CommandError::ConditionFailed(message.into()))
        }
    };

    futures::future::join_all(monitor.map(RunningMonitor::stop)).await;
    // Replicas may still call through the shims, so they stop first.
    replicas.stop().await;
    let _ = futures::future::join_all(shims.into_iter().map(Running::stop)).await;
    futures::future::join_all(relays.into_iter().map(singleton::Running::stop)).await;
    if let Some(transactions) = transactions {
        transactions.stop().await;
    }
    if outcome.is_ok() {
        services.drain(&stop).await;
    }
    services.leave().await;
    outcome
}

/// Applies the file's services again at each SIGHUP. Completes when the agent has nothing left to do.
async fn follow_reloads(
    path: &Path,
    at_start: &Config,
    services: &mut AgentServices,
    has_other_work: bool,
    mut reloads: ReloadSignal,
    stop: &StopSignal,
) {
    loop {
        tokio::select! {
            () = reloads.requested() => {}
            () = services.all_ended(), if !has_other_work => return,
        }

        let reloaded = async {
            let config = Config::load_again(path)?;
            services.reload(&config, stop).await?;
            Ok::<_, CommandError>(config.needs_restart_after(at_start))
        };
        match reloaded.await {
            Ok(sections) if sections.is_empty() => eprintln!("reloaded {}", path.display()),
            Ok(sections) => eprintln!(
                "warning: reloaded the services of {}, but the changes of {} need a restart",
                path.display(),
                sections.join(", ")
            ),
            Err(error) => eprintln!("warning: not reloaded, so the earlier settings stay: {error}"),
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
