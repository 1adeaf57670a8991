//! The instances that the agent keeps registered, and their changes when it reloads its file.

use super::{hold, state_json};
use crate::commands::agent_file::{Config, Service};
use crate::commands::service::{drain_all, is_same_state};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use futures::StreamExt;
use oarlock_client::registry::{Check, Instance, Register, Registration, RegistrationState, Registry};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// The current registrations, for the API of local programs.
pub(super) type Registrations = watch::Receiver<Vec<Arc<Registration>>>;

/// Everything that the file says about an instance.
#[derive(Clone, PartialEq)]
pub(super) struct ServiceSettings {
    name: String,
    instance: String,
    record: Instance,
    checks: Vec<Check>,
    target: Option<String>,
    remove_after: Option<Duration>,
    session_timeout: Duration,
}

impl ServiceSettings {
    /// Reads and validates the settings of all services of a file.
    pub(super) fn all(registry: &Registry, config: &Config) -> Result<Vec<Self>, CommandError> {
        let read = |service: &Service| {
            let settings = Self {
                name: service.name.clone(),
                instance: service.instance.clone(),
                record: service.record(),
                checks: service.checks(&config.resource)?,
                target: service.target.clone(),
                remove_after: service.remove_after,
                session_timeout: config.session_timeout,
            };
            let invalid =
                |error| CommandError::Usage(format!("{}/{}: {error}", service.name, service.instance));
            settings.register(registry).validate().map_err(invalid)?;
            Ok(settings)
        };
        config.service.iter().map(read).collect()
    }

    fn register(&self, registry: &Registry) -> Register {
        let mut register = registry.register(&self.name, &self.instance, self.record.clone());
        register = self.checks.iter().cloned().fold(register, Register::check);
        register = self.target.iter().fold(register, Register::target);
        register = self.remove_after.into_iter().fold(register, Register::remove_after);
        register.timeout(self.session_timeout)
    }
}

/// An instance that the agent keeps registered.
struct KeptInstance {
    /// `None` for the instance of a `[[hold]]`, which a reload does not touch.
    settings: Option<ServiceSettings>,
    registration: Arc<Registration>,
    /// Registrations with earlier settings. They keep the record until the current one has taken it over.
    predecessors: Vec<Arc<Registration>>,
    printer: AbortHandle,
}

impl KeptInstance {
    fn is(&self, service: &ServiceSettings) -> bool {
        self.registration.service() == service.name && self.registration.instance() == service.instance
    }
}

/// The set of instances that the agent keeps registered.
pub(super) struct AgentServices {
    registry: Registry,
    is_json: bool,
    drain: Duration,
    kept: Vec<KeptInstance>,
    /// A task for each instance, which prints its states until its registration has ended.
    printers: JoinSet<()>,
    current: watch::Sender<Vec<Arc<Registration>>>,
}

impl AgentServices {
    /// Begins to register the services, and the instances of responders.
    pub(super) fn start(
        registry: Registry,
        config: &Config,
        responders: Vec<Register>,
        is_json: bool,
    ) -> Result<Self, CommandError> {
        let services = ServiceSettings::all(&registry, config)?;
        let mut all = Self {
            registry,
            is_json,
            drain: config.drain,
            kept: Vec::new(),
            printers: JoinSet::new(),
            current: watch::Sender::default(),
        };

        for service in services {
            all.keep(service.register(&all.registry), Some(service), Vec::new())?;
        }
        for register in responders {
            all.keep(register, None, Vec::new())?;
        }
        all.publish();
        Ok(all)
    }

    pub(super) fn registrations(&self) -> Registrations {
        self.current.subscribe()
    }

    /// Completes when no registration is left.
    pub(super) async fn all_ended(&mut self) {
        while self.printers.join_next().await.is_some() {}
    }

    /// Changes the instances to those of a new file. After an error, nothing has changed.
    pub(super) async fn reload(&mut self, config: &Config, stop: &StopSignal) -> Result<(), CommandError> {
        let services = ServiceSettings::all(&self.registry, config)?;
        hold::prepare(&self.registry, config)?;
        self.drain = config.drain;

        let is_removed =
            |kept: &mut KeptInstance| kept.settings.is_some() && !services.iter().any(|one| kept.is(one));
        let removed: Vec<KeptInstance> = self.kept.extract_if(.., is_removed).collect();
        for service in services {
            self.update(service)?;
        }
        self.publish();

        // Last, so that callers of a renamed instance have its successor while it drains.
        drain(&removed, self.drain, stop).await;
        leave(&removed).await;
        Ok(())
    }

    /// Registers a service with these settings, unless it is registered with them already.
    fn update(&mut self, service: ServiceSettings) -> Result<(), CommandError> {
        let register = service.register(&self.registry);
        let Some(position) = self.kept.iter().position(|kept| kept.is(&service)) else {
            return self.keep(register, Some(service), Vec::new());
        };

        let known = &self.kept[position];
        let has_ended = matches!(known.registration.state(), RegistrationState::Ended { .. });
        if known.settings.is_none() || (known.settings.as_ref() == Some(&service) && !has_ended) {
            return Ok(());
        }

        let KeptInstance { registration, mut predecessors, printer, .. } = self.kept.remove(position);
        printer.abort();
        let register = if has_ended { register } else { register.succeeding(&registration) };
        // One that is not registered has no record to keep, and might take the instance back from its successor.
        predecessors.push(registration);
        predecessors.retain(|one| matches!(one.state(), RegistrationState::Registered { .. }));
        self.keep(register, Some(service), predecessors)
    }

    fn keep(
        &mut self,
        register: Register,
        settings: Option<ServiceSettings>,
        predecessors: Vec<Arc<Registration>>,
    ) -> Result<(), CommandError> {
        let registration = Arc::new(register.start_in_background()?);
        let printer = self.printers.spawn(print_states(self.is_json, &registration));
        self.kept.push(KeptInstance { settings, registration, predecessors, printer });
        Ok(())
    }

    fn publish(&self) {
        self.current.send_replace(self.kept.iter().map(|kept| kept.registration.clone()).collect());
    }

    /// Tells the callers of all instances to go elsewhere, and waits for them to notice.
    pub(super) async fn drain(&self, stop: &StopSignal) {
        drain(&self.kept, self.drain, stop).await;
    }

    /// Deregisters all instances.
    pub(super) async fn leave(mut self) {
        self.printers.abort_all();
        leave(&self.kept).await;
    }
}

async fn drain(instances: &[KeptInstance], time: Duration, stop: &StopSignal) {
    let registrations: Vec<&Registration> = instances.iter().map(|kept| &*kept.registration).collect();
    if !registrations.is_empty() {
        drain_all(&registrations, time, stop).await;
    }
}

async fn leave(instances: &[KeptInstance]) {
    let all = instances.iter().flat_map(|kept| kept.predecessors.iter().chain([&kept.registration]));
    // If this fails, the records disappear with their sessions.
    let _ = futures::future::join_all(all.map(|registration| registration.leave())).await;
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
