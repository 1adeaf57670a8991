//! Simulated service that counts how often it executes a call.

use crate::shim::core::service::{BackendCall, ForwardError};
use crate::shim::records::StoredReply;
use async_trait::async_trait;
use oarlock_steps::testing::{self, EffectKind, SimulatedWorld};
use std::time::Duration;

/// Status with which the service says that it is still executing a call.
pub(super) const BUSY: u16 = 409;
/// Name of the effect that may execute the call.
pub(super) const CALL: &str = "calls the service";

pub(super) type World = SimulatedWorld<ServiceModel>;
pub(super) type WorldHandle = testing::WorldHandle<ServiceModel>;

/// Defects that a test injects.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShimDefects {
    /// The HTTP client sends a call again when its connection breaks.
    pub(super) client_repeats: bool,
    /// Records are deleted with the session of their shim.
    pub(super) records_end: bool,
}

/// Proxy before the service, which answers a call itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProxyFault {
    pub(super) status: u16,
    /// True if the proxy has passed the call on before it gives up.
    pub(super) is_passed_on: bool,
}

pub(super) struct ServiceModel {
    /// Fault of the proxy that the next copy of the call meets.
    pub(super) proxy_fault: Option<ProxyFault>,
    /// Time by which the time of day has jumped ahead.
    pub(super) jumped: Duration,
    /// Number of executions of the call.
    pub(super) executions: u32,
    /// True if the service recognises a call that it has executed, and repeats its response.
    remembers: bool,
    /// Number of copies to which such a service still responds with 409, as if it were executing the first one.
    busy: u32,
    pub(super) defects: ShimDefects,
}

impl ServiceModel {
    pub(super) fn new(remembers: bool, defects: ShimDefects) -> Self {
        Self { proxy_fault: None, jumped: Duration::ZERO, executions: 0, remembers, busy: 2, defects }
    }

    /// Passes the call through the proxy.
    fn receive(&mut self) -> StoredReply {
        let Some(ProxyFault { status, is_passed_on }) = self.proxy_fault.take() else {
            return self.execute();
        };
        if is_passed_on {
            self.execute();
        }
        StoredReply { status, ..StoredReply::default() }
    }

    /// Executes the call. The response contains the number of the execution, so that tests notice a caller that gets
    /// the response of another execution.
    fn execute(&mut self) -> StoredReply {
        if self.remembers && self.executions > 0 {
            let is_busy = self.busy > 0;
            self.busy = self.busy.saturating_sub(1);
            return if is_busy {
                StoredReply { status: BUSY, ..StoredReply::default() }
            } else {
                self.reply()
            };
        }
        self.executions += 1;
        self.reply()
    }

    pub(super) fn reply(&self) -> StoredReply {
        StoredReply { status: 200, headers: Vec::new(), body: self.executions.to_string().into() }
    }
}

pub(super) struct CalledService(pub(super) WorldHandle);

#[async_trait]
impl BackendCall for CalledService {
    async fn forward(&self) -> Result<StoredReply, ForwardError> {
        let execute = || self.0.effect(EffectKind::Write, CALL, |world| world.model.receive());
        let mut reply = execute().await;
        if reply.is_none() && self.0.lock().model.defects.client_repeats {
            reply = execute().await;
        }
        reply.ok_or_else(|| ForwardError::Cut("it broke".to_owned()))
    }

    async fn ask(&self) -> Option<StoredReply> {
        let tell = |world: &mut World| (world.model.executions > 0).then(|| world.model.reply());
        self.0.effect(EffectKind::Read, "asks the service", tell).await.flatten()
    }
}
