//! Runtime of a replica in production: calls other services over HTTP, and starts tasks in this process.

use crate::backend::{Backend, shown};
use crate::call::CallId;
use crate::caller::{CallerIdentity, HttpCaller};
use crate::core::runtime::{OutgoingCall, ReplicaRuntime, SendOutcome};
use crate::shim_lookup::ShimLookup;
use async_trait::async_trait;
use futures::future::BoxFuture;
use oarlock_client::Client;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// First and longest pause between attempts.
const PAUSE: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Function that receives reports for operators.
pub(crate) type ReportListener = Arc<dyn Fn(&str) + Send + Sync>;

#[derive(Clone)]
pub(crate) struct ProcessRuntime {
    pub(crate) client: Client,
    /// Name of the service.
    pub(crate) name: String,
    pub(crate) backends: Arc<BTreeMap<String, CalledBackend>>,
    /// Name of this replica, if it votes.
    pub(crate) replica: Option<String>,
    pub(crate) report: ReportListener,
    pub(crate) started: Instant,
}

/// Called service, with the connections to it.
pub(crate) struct CalledBackend {
    settings: Backend,
    caller: HttpCaller,
    shim: ShimLookup,
}

impl CalledBackend {
    pub(crate) fn new(settings: Backend) -> Self {
        Self { caller: HttpCaller::of(&settings), settings, shim: ShimLookup::default() }
    }
}

impl ProcessRuntime {
    /// Returns the token by which shims authenticate this service.
    async fn token(&self) -> Option<String> {
        // Without a token, the shim's response says what is missing.
        self.client.token().await.ok().flatten()
    }
}

#[async_trait]
impl ReplicaRuntime for ProcessRuntime {
    fn random(&self) -> u64 {
        rand::random()
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    async fn pause(&self, attempt: u32) {
        let pause = PAUSE.saturating_mul(1 << attempt.min(16)).min(PAUSE_MAX);
        tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
    }

    async fn has_shim(&self, backend: &str) -> Result<bool, String> {
        let Some(CalledBackend { settings, caller, shim }) = self.backends.get(backend) else {
            return Err("it is not in the settings".to_owned());
        };
        let tell = |has_shim| {
            let url = shown(&settings.url);
            self.report(match has_shim {
                true => format!("there is a shim for {backend:?} at {url} now"),
                false => format!(
                    "there is no shim at {url}, where the settings have one for {backend:?}: it is treated as `plain`, so \
                     interrupted calls are unknown. Start the shim, or correct the address"
                ),
            });
        };
        shim.has_shim(caller, settings, &self.name, tell).await
    }

    async fn call(&self, call: OutgoingCall) -> SendOutcome {
        let Some(CalledBackend { settings, caller, shim }) = self.backends.get(&call.backend) else {
            return SendOutcome::Misconfigured(format!("this service has no backend {:?}", call.backend));
        };
        let token = if call.has_shim { self.token().await } else { None };
        let whose = CallerIdentity { replica: self.replica.clone(), token };
        let has_shim = call.has_shim;
        let (sent, is_marked) = caller.call(settings, call, whose).await;
        if has_shim && matches!(sent, SendOutcome::Answered(_)) {
            shim.note_response(is_marked);
        }
        sent
    }

    fn acknowledge(&self, backend: &str, call: CallId) {
        let (shell, backend) = (self.clone(), backend.to_owned());
        tokio::spawn(async move {
            let Some(CalledBackend { settings, caller, .. }) = shell.backends.get(&backend) else { return };
            if settings.is_shim() && shell.has_shim(&backend).await == Ok(true) {
                let token = shell.token().await;
                // If this message is lost, the shim deletes the responses after a day.
                let _ = caller.acknowledge(settings, &call, true, token).await;
            }
        });
    }

    fn spawn(&self, work: BoxFuture<'static, ()>) {
        tokio::spawn(work);
    }

    fn report(&self, what: String) {
        (self.report)(&what);
    }
}
