//! Registration of an instance, as the registering program sees it.

use super::check::{self, Check, CheckResult};
use super::check_name;
use super::desired::DesiredRegistration;
use super::names::RegistrationTarget;
use super::registration_task::{RegistrationStatus, RegistrationTask, SessionSource};
use crate::error::{Error, Result};
use crate::shutdown::ClientLifecycle;
use futures::Stream;
use oarlock_proto::registry::{Health, Instance};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle};

/// State of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistrationState {
    /// The instance is not registered yet, or its session was lost, or not confirmed within its timeout. The client
    /// continues to try.
    Pending {
        /// The reason why the instance is not registered.
        cause: String,
    },
    /// The record is in the cluster.
    Registered {
        /// The session that owns the record.
        session: u64,
        /// Revision of the record's last change.
        revision: u64,
    },
    /// The record was removed because the instance was critical for too long. It is written again when the checks pass.
    Withdrawn,
    /// The registration has ended: the instance was deregistered, removed or taken over by another client, or the
    /// caller's session was lost.
    Ended {
        /// The reason.
        cause: String,
    },
}

/// Builder of a registration.
#[must_use = "nothing happens until it is started"]
pub struct Register {
    source: SessionSource,
    service: String,
    instance: String,
    record: Instance,
    checks: Vec<Check>,
    remove_after: Option<Duration>,
    target: Option<String>,
    predecessor: Option<DesiredRegistration>,
}

impl Register {
    pub(super) fn new(source: SessionSource, service: &str, instance: &str, record: Instance) -> Self {
        Self {
            source,
            service: service.to_owned(),
            instance: instance.to_owned(),
            record,
            checks: Vec::new(),
            remove_after: None,
            target: None,
            predecessor: None,
        }
    }

    /// Sets how long the cluster waits for a sign of life of this process before it removes the instance.
    /// Default: 10 s. Does not change a session that the caller provides.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        if let SessionSource::Own { timeout: own, .. } = &mut self.source {
            *own = timeout;
        }
        self
    }

    /// Adds a health check, which this process runs. With several checks, the worst result counts.
    pub fn check(mut self, check: Check) -> Self {
        self.checks.push(check);
        self
    }

    /// Sets the time after which the record of a critical instance is removed. It is written again when the checks
    /// pass.
    pub fn remove_after(mut self, critical: Duration) -> Self {
        self.remove_after = Some(critical);
        self
    }

    /// Makes the service a [name](super::names), and the instance a part of this target. The instance is then usable
    /// only while the name points at it. The caller needs permission to read the name's key.
    pub fn target(mut self, target: impl Into<String>) -> Self {
        self.target = Some(target.into());
        self
    }

    /// Changes a registered instance without a gap: until its own checks have results, this registration has the health
    /// of the earlier one, and it keeps an operator's override. Keep the earlier one until it has
    /// [ended](RegistrationState::Ended), which happens when this one has taken the record over.
    pub fn succeeding(mut self, earlier: &Registration) -> Self {
        self.predecessor = Some(earlier.desired.borrow().clone());
        self
    }

    /// Checks names, address and health checks as [`start`](Self::start) does, without registering.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names, addresses and checks.
    pub fn validate(&self) -> Result<()> {
        check_name("service", &self.service)?;
        check_name("instance", &self.instance)?;
        self.target.iter().try_for_each(|target| check_name("target", target))?;
        self.record.check().map_err(|message| Error::Invalid { message })?;
        self.checks.iter().try_for_each(Check::validate)
    }

    /// Registers the instance, and keeps it registered until it is [deregistered](Registration::deregister)
    /// or the registration is dropped. Returns when the record is in the cluster.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names, addresses and checks; the error if the cluster rejects the request;
    /// [`Error::NotProposed`] if the cluster does not respond. After an error nothing stays registered.
    pub async fn start(self) -> Result<Registration> {
        let mut registration = self.start_in_background()?;
        registration.first().await?;
        Ok(registration)
    }

    /// Registers the instance like [`start`](Self::start), but returns at once and tries until it succeeds, even if the
    /// cluster is unreachable for a long time. Use this for services that can also work while clients cannot discover
    /// them.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names, addresses and checks.
    pub fn start_in_background(self) -> Result<Registration> {
        self.validate()?;
        let mut desired = DesiredRegistration::new(self.record, self.checks.len());
        if let Some(predecessor) = self.predecessor {
            desired.inherit_health(predecessor);
        }
        let desired = Arc::new(watch::Sender::new(desired));
        let reports = Arc::new(watch::Sender::new(None));
        let (status, state) = watch::channel(RegistrationStatus::pending("it is being registered"));
        let deadline = self.source.client().inner.options.deadline;
        let checks = self.checks.into_iter().enumerate().map(|(position, check)| {
            let desired = desired.clone();
            let tell = move |result| note(&desired, position, result);
            tokio::spawn(check::run(check, reports.subscribe(), tell))
        });
        let checks: Vec<JoinHandle<()>> = checks.collect();
        let shutdown = follow_shutdown(self.source.client().inner.lifecycle.clone(), desired.clone());
        let task = RegistrationTask::new(
            self.source,
            (&self.service, &self.instance),
            self.target.map(|target| RegistrationTarget::new(&self.service, &self.instance, target)),
            self.remove_after,
            desired.clone(),
            reports.clone(),
            status,
        );
        // Nobody would read the results of checks after the registration's end.
        let probes: Vec<_> = checks.iter().map(JoinHandle::abort_handle).collect();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                never = shutdown => match never {},
                () = task.run() => {}
            }
            probes.iter().for_each(AbortHandle::abort);
        });
        let (service, instance) = (self.service, self.instance);
        Ok(Registration { service, instance, desired, reports, state, checks, deadline })
    }
}

/// Lets the instance drain while the client shuts down, and deregisters it afterwards.
async fn follow_shutdown(
    lifecycle: Arc<ClientLifecycle>,
    desired: Arc<watch::Sender<DesiredRegistration>>,
) -> Infallible {
    lifecycle.stopping().await;
    desired.send_modify(|desired| desired.is_shutting_down = true);
    lifecycle.over().await;
    desired.send_modify(|desired| desired.leave = true);
    std::future::pending().await
}

fn note(desired: &watch::Sender<DesiredRegistration>, position: usize, result: CheckResult) {
    desired.send_if_modified(|desired| {
        let known = &mut desired.checks[position];
        let is_news = *known != result;
        *known = result;
        is_news
    });
}

/// Registered instance. Dropping this value deregisters it.
pub struct Registration {
    service: String,
    instance: String,
    desired: Arc<watch::Sender<DesiredRegistration>>,
    reports: Arc<watch::Sender<Option<CheckResult>>>,
    state: watch::Receiver<RegistrationStatus>,
    checks: Vec<JoinHandle<()>>,
    deadline: Duration,
}

impl Registration {
    /// Returns the name of the service.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Returns the name of the instance.
    pub fn instance(&self) -> &str {
        &self.instance
    }

    /// Returns the current state.
    pub fn state(&self) -> RegistrationState {
        self.state.borrow().state.clone()
    }

    /// Returns a stream of states, beginning with the current one. States that follow each other too quickly are
    /// skipped. The stream ends after the registration.
    pub fn states(&self) -> impl Stream<Item = RegistrationState> + Send + Unpin + use<> {
        use futures::StreamExt;
        let states = tokio_stream::wrappers::WatchStream::new(self.state.clone());
        states.map(|status| status.state)
    }

    /// Returns the desired record, including the results of checks.
    pub fn record(&self) -> Instance {
        self.desired.borrow().record()
    }

    /// Sets the health of the instance. Checks can make it worse than this, but not better. Returns when the
    /// record is written.
    ///
    /// # Errors
    /// [`Error::Unknown`] if the record could not be written within the client's deadline; it will be written
    /// when the cluster answers. [`Error::SessionLost`] if the registration has ended.
    pub async fn set_health(&self, health: Health, reason: impl Into<String>) -> Result<()> {
        let reason = reason.into();
        self.change(|record| (record.health, record.health_reason) = (health, reason)).await
    }

    /// Marks the instance as draining: it gets no new work, and can finish the work that it has.
    ///
    /// # Errors
    /// Same as for [`set_health`](Self::set_health).
    pub async fn drain(&self) -> Result<()> {
        self.set_health(Health::Draining, "it is draining").await
    }

    /// Changes the instance's share of the load.
    ///
    /// # Errors
    /// Same as for [`set_health`](Self::set_health).
    pub async fn set_weight(&self, weight: u32) -> Result<()> {
        self.change(|record| record.weight = weight).await
    }

    /// Replaces the metadata.
    ///
    /// # Errors
    /// Same as for [`set_health`](Self::set_health).
    pub async fn update(&self, metadata: BTreeMap<String, String>) -> Result<()> {
        self.change(|record| record.metadata = metadata).await
    }

    /// Reports to the instance's [`Check::ttl`] that it is healthy.
    pub fn pass(&self) {
        self.report(Health::Passing, "");
    }

    /// Reports the health of the instance to its [`Check::ttl`].
    pub fn report(&self, health: Health, reason: impl Into<String>) {
        self.reports.send_replace(Some(CheckResult::new(health, reason)));
    }

    /// Removes the record and ends the registration. Returns when the record is removed.
    ///
    /// # Errors
    /// [`Error::Unknown`] if the cluster does not answer; the record then disappears with its session.
    pub async fn deregister(self) -> Result<()> {
        self.leave().await
    }

    /// Deregisters the instance like [`deregister`](Self::deregister), but through a shared reference.
    ///
    /// # Errors
    /// Same as for [`deregister`](Self::deregister).
    pub async fn leave(&self) -> Result<()> {
        self.desired.send_modify(|desired| desired.leave = true);
        let mut state = self.state.clone();
        let ended = state.wait_for(|status| matches!(status.state, RegistrationState::Ended { .. }));
        match tokio::time::timeout(self.deadline, ended).await {
            Ok(_ended) => Ok(()),
            Err(_late) => Err(self.late()),
        }
    }

    /// Waits for the first success or the first failure.
    async fn first(&mut self) -> Result<()> {
        let settled = self.state.wait_for(|status| match status.state {
            RegistrationState::Pending { .. } => status.error.is_some(),
            RegistrationState::Registered { .. }
            | RegistrationState::Withdrawn
            | RegistrationState::Ended { .. } => true,
        });
        let status = settled.await.map(|status| status.clone());
        match status {
            Ok(RegistrationStatus { state: RegistrationState::Registered { .. }, .. }) => Ok(()),
            Ok(RegistrationStatus { error: Some(error), .. }) => Err(error),
            Ok(RegistrationStatus { state, .. }) => Err(ended(&state)),
            Err(_gone) => Err(ended(&self.state())),
        }
    }

    async fn change(&self, change: impl FnOnce(&mut Instance)) -> Result<()> {
        let mut number = 0;
        self.desired.send_modify(|desired| {
            change(&mut desired.record);
            desired.number += 1;
            number = desired.number;
        });
        let mut state = self.state.clone();
        let written = state.wait_for(|status| {
            status.written >= number || matches!(status.state, RegistrationState::Ended { .. })
        });
        match tokio::time::timeout(self.deadline, written).await {
            Ok(Ok(status)) if status.written >= number => Ok(()),
            Ok(Ok(status)) => Err(ended(&status.state)),
            Ok(Err(_gone)) => Err(ended(&self.state())),
            Err(_late) => Err(self.late()),
        }
    }

    fn late(&self) -> Error {
        let Self { service, instance, deadline, .. } = self;
        let message = format!(
            "{service}/{instance} could not be written within {deadline:?}; it will be, once the cluster answers"
        );
        Error::Unknown { message }
    }
}

fn ended(state: &RegistrationState) -> Error {
    let cause = match state {
        RegistrationState::Ended { cause } | RegistrationState::Pending { cause } => cause.clone(),
        RegistrationState::Registered { .. } | RegistrationState::Withdrawn => "it is over".to_owned(),
    };
    Error::SessionLost { session: 0, cause }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.checks.iter().for_each(JoinHandle::abort);
        self.desired.send_modify(|desired| desired.leave = true);
    }
}
