//! Registration with the call `Register`, in which the server tells this process's writes from those of others.

use super::{RegistrationEnd, RegistrationTask, has_lapsed, lapse_changes};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::recipes::common::while_alive;
use crate::registry::check::CheckResult;
use crate::registry::registration::RegistrationState;
use crate::rpc;
use crate::session::Session;
use oarlock_proto::v1::{self, register_response::Status};
use std::time::Duration;

/// Pause after a temporary error.
const PAUSE: Duration = Duration::from_millis(100);

/// State of a registration that lasts from call to call, and from session to session.
pub(super) struct RegisterCalls {
    /// The next request, without its options.
    request: v1::RegisterRequest,
    /// Revision of the latest override that was applied.
    override_revision: u64,
}

/// Purpose of a call of `Register`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RegisterPurpose {
    /// The cluster has not confirmed this record, and a caller may wait for that.
    Write,
    /// The record is written, so the call waits for changes by others.
    Poll,
}

impl RegisterCalls {
    pub(super) fn new(service: &str, instance: &str) -> Self {
        let request = v1::RegisterRequest {
            service: service.to_owned(),
            instance: instance.to_owned(),
            registration: rand::random_range(1..=u64::MAX),
            ..Default::default()
        };
        Self { request, override_revision: 0 }
    }

    pub(super) fn forget_state(&mut self) {
        self.request.state.clear();
    }

    async fn register(&self, client: &Client, purpose: RegisterPurpose) -> Result<v1::RegisterResponse> {
        let client = if purpose == RegisterPurpose::Poll { client.for_long_polls() } else { client.clone() };
        let idempotency = client.new_idempotency_key();
        let send = |connection: rpc::CallConnection, not_after_ms| {
            let wait_ms = if purpose == RegisterPurpose::Poll { connection.wait_ms() } else { 0 };
            let options =
                v1::WriteOptions { idempotency: idempotency.clone(), not_after_ms, ..Default::default() };
            rpc::register(
                connection,
                v1::RegisterRequest { wait_ms, options: Some(options), ..self.request.clone() },
            )
        };
        client.named_write(idempotency.is_some(), send, |response| response.header.as_ref()).await
    }
}

impl RegistrationTask {
    /// Keeps the record until the session or the registration ends. Returns the reason for the registration's end.
    pub(super) async fn run_with_calls(
        &mut self,
        session: &Session,
    ) -> std::result::Result<String, RegistrationEnd> {
        self.calls.request.session = session.id();
        let mut changes = self.desired.subscribe();
        let mut validity = session.validity();
        let mut purpose = RegisterPurpose::Write;
        loop {
            let desired = changes.borrow_and_update().clone();
            if desired.leave {
                // Closing removes the record, and no delayed call can bring it back.
                return super::deregistered(session.clone().close().await);
            }
            let record = serde_json::to_string(&desired.record())
                .map_err(|error| RegistrationEnd::Final(error.to_string()))?;
            if record != self.calls.request.record {
                self.calls.request.record = record;
                self.calls.request.sequence += 1;
                purpose = RegisterPurpose::Write;
            }
            let is_lapsed = has_lapsed(&validity.borrow());
            if is_lapsed {
                self.lapsed(session);
            }

            // A write is not given up for a change. Without its response, the next call would replace any other process.
            let is_poll = purpose == RegisterPurpose::Poll;
            let outcome = tokio::select! {
                outcome = while_alive(session, self.calls.register(session.client(), purpose)) => outcome,
                _ = changes.changed(), if is_poll => {
                    purpose = RegisterPurpose::Write;
                    continue;
                }
                true = lapse_changes(&mut validity, is_lapsed), if is_poll || !is_lapsed => {
                    purpose = RegisterPurpose::Write;
                    continue;
                }
            };

            purpose = match outcome {
                Ok(response) => self.registered(session, response, desired.number)?,
                Err(error) if error.is_passing() => {
                    self.status.send_modify(|status| status.error = Some(error));
                    tokio::time::sleep(PAUSE).await;
                    RegisterPurpose::Write
                }
                Err(error) => return Err(RegistrationEnd::Retry(session.lost_if_not_found(error))),
            };
        }
    }

    /// Handles the response for the desired record with this number. Returns the purpose of the next call.
    fn registered(
        &mut self,
        session: &Session,
        response: v1::RegisterResponse,
        number: u64,
    ) -> std::result::Result<RegisterPurpose, RegistrationEnd> {
        // The call may reach another cluster before the session does. The key there was not taken away.
        if self.replacements() != self.replacements_before {
            let cause = "another cluster has replaced the one that had it".into();
            return Err(RegistrationEnd::Retry(Error::SessionLost { session: session.id(), cause }));
        }
        match response.status() {
            Status::Registered | Status::Unspecified => {}
            Status::Replaced => {
                return Err(RegistrationEnd::Final("somebody else registered the same instance".into()));
            }
            Status::Deregistered => {
                return Err(RegistrationEnd::Final("its record was removed by somebody else".into()));
            }
        }
        self.calls.request.state = response.state;

        if let Some(foreign) = response.health_override
            && std::mem::replace(&mut self.calls.override_revision, foreign.revision) != foreign.revision
            && let Ok(health) = serde_json::from_value(foreign.health.into())
        {
            self.override_health(CheckResult::new(health, foreign.reason));
            // A poll writes nothing after it has waited, so the record may still be the other client's.
            return Ok(RegisterPurpose::Write);
        }

        if !has_lapsed(&session.validity().borrow()) {
            let state =
                RegistrationState::Registered { session: session.id(), revision: response.mod_revision };
            self.status.send_if_modified(|status| {
                let is_news = status.state != state || status.written < number;
                status.state = state;
                status.written = status.written.max(number);
                status.error = None;
                is_news
            });
        }
        Ok(RegisterPurpose::Poll)
    }
}
