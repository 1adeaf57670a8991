//! The `Registry` service: keeps the record of an instance without undoing what an operator has done to it.
//!
//! The member remembers nothing between two calls. The record has a stamp that names its registration, and the client
//! carries the rest from call to call; see [`record`]. Each write has the condition that the key is as it was read.

mod record;

use super::composed::{self, delete, header_at, if_unchanged, no_options, put_owned, serve, to_json};
use super::convert::outcome::Out;
use super::convert::{Form, invalid, session};
use super::door::{NativeDoor, signed};
use super::errors;
use super::following::read_session;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, WatchSpec, WriteRequest};
use oarlock_proto::registry::{self, Instance};
use oarlock_proto::v1::register_response::Status as RegistrationStatus;
use oarlock_proto::v1::{self, registry_server::Registry};
use oarlock_types::command::{KeyHistoryQuery, KeyRange, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::level::Gate;
use oarlock_types::{Cause, Query, Revision, Timeline};
use record::{CarriedState, InstanceOwner, StoredInstance};
use std::sync::Arc;
use tonic::{Request, Response, Status};

signed!(RegisterResponse, DeregisterResponse);

/// Number of a key's last changes in which a missing record is looked up.
const CHANGES_READ: u64 = 16;

/// Implements the `Registry` service.
pub struct RegistryService {
    door: Arc<NativeDoor>,
}

impl RegistryService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Registry for RegistryService {
    async fn register(
        &self,
        request: Request<v1::RegisterRequest>,
    ) -> Result<Response<v1::RegisterResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, register).await
    }

    async fn deregister(
        &self,
        request: Request<v1::DeregisterRequest>,
    ) -> Result<Response<v1::DeregisterResponse>, Status> {
        serve(&self.door, Gate::ComposedCalls, request, deregister).await
    }
}

fn instance_key(service: &str, instance: &str) -> Form<Bytes> {
    for (field, name) in [("service", service), ("instance", instance)] {
        if !registry::is_name(name) {
            return Err(invalid(format!(
                "the name of the {field} must have 1 to 63 of a-z, 0-9 and hyphens, without a hyphen at either end"
            )));
        }
    }
    Ok(registry::key(service, instance).into())
}

fn registrant(registration: u64, session: u64) -> Form<InstanceOwner> {
    if registration == 0 {
        return Err(invalid("registration is 0; choose a random number, and keep it for all calls"));
    }
    Ok(InstanceOwner { id: format!("{registration:016x}"), session: session::id(session)? })
}

/// A validated `RegisterRequest`.
struct RegisterCall {
    key: Bytes,
    registrant: InstanceOwner,
    own: Instance,
    sequence: u64,
    /// `None` in the first call of a registration.
    state: Option<CarriedState>,
    options: WriteRequest,
}

async fn register(door: Arc<NativeDoor>, request: v1::RegisterRequest) -> Out<v1::RegisterResponse> {
    let deadline = composed::deadline_after(request.wait_ms);
    let may_wait = request.wait_ms > 0;
    let mut call = door.valid(RegisterCall::of(request))?;
    let known = call.state.clone();
    let (revision, status) = call.reconcile(&door).await?;
    let RegisterCall { key, state, .. } = call;
    let state = state.unwrap_or_default();

    if may_wait && status != RegistrationStatus::Deregistered && known.as_ref() == Some(&state) {
        let _charge = door.charge_wait(0)?;
        door.wait_for_event(WatchSpec::of(Keyspace::Kv, KeyRange::Key(key), revision.next()), deadline)
            .await?;
    }
    Ok(v1::RegisterResponse {
        header: header_at(revision),
        status: status.into(),
        state: to_json(&state),
        mod_revision: if status == RegistrationStatus::Registered { state.revision } else { 0 },
        health_override: state.health_override.map(Into::into),
    })
}

impl RegisterCall {
    fn of(request: v1::RegisterRequest) -> Form<Self> {
        let options = composed::write_options(request.options)?;
        if options.request.is_some() || !options.guards.is_empty() {
            return Err(invalid("a registration can have neither a request id nor guards"));
        }
        let state = Some(&request.state).filter(|state| !state.is_empty());
        Ok(Self {
            key: instance_key(&request.service, &request.instance)?,
            registrant: registrant(request.registration, request.session)?,
            own: record::parse_own(&request.record)?,
            sequence: request.sequence,
            state: state.map(|state| CarriedState::parse(state)).transpose()?,
            options,
        })
    }

    /// Brings the key in line with the request, and updates the state. Returns a revision at which the status was true.
    async fn reconcile(&mut self, door: &NativeDoor) -> Out<(Revision, RegistrationStatus)> {
        loop {
            let (revision, current) = door.read_key(&self.key, Consistency::Linearizable).await?;
            let stored = current.as_ref().map(StoredInstance::of);
            let own =
                stored.as_ref().filter(|stored| stored.belongs_to(&self.registrant, self.state.as_ref()));

            match (&stored, own, &mut self.state) {
                // Another process has the key. Only the first call of a registration takes it over.
                (Some(_), None, Some(state)) => {
                    state.revision = 0;
                    return Ok((revision, RegistrationStatus::Replaced));
                }
                (None, _, Some(state)) => {
                    let is_removed =
                        is_deregistered(door, &self.key, &self.registrant, state, revision).await?;
                    if is_removed {
                        return Ok((revision, RegistrationStatus::Deregistered));
                    }
                }
                _ => {}
            }

            let carried = self.state.as_ref().and_then(|state| state.health_override.clone());
            let health_override = match own {
                // A process that registers the instance anew ends the override, as a restart does.
                Some(own) if self.state.is_none() && own.is_older_than(self.sequence) => None,
                Some(own) => own.latest_override(carried),
                None => carried,
            };
            let wanted = self.registrant.stamp(&self.own, self.sequence, health_override.clone());
            let session = self.registrant.session;
            let registered_at =
                |revision| Some(CarriedState { session: session.get(), revision, health_override });
            if let Some(own) = own.filter(|own| own.needs_no_write(&wanted, session)) {
                self.state = registered_at(own.mod_revision.get());
                return Ok((revision, RegistrationStatus::Registered));
            }

            // The idempotency key goes with the first write only. Its outcome would answer all later ones.
            let options = std::mem::replace(&mut self.options, no_options());
            let write = vec![put_owned(self.key.clone(), to_json(&wanted), session)];
            let (header, reply) =
                door.write_txn(if_unchanged(&self.key, current.as_ref(), write), &options).await?;
            if reply.succeeded {
                self.state = registered_at(header.revision);
                if !header.repeated {
                    return Ok((Revision(header.revision), RegistrationStatus::Registered));
                }
                // An earlier copy of the call has written the record, and somebody has changed it since.
            }
        }
    }
}

/// Returns true if somebody has deleted the registration's own record. The key was missing at `revision`. Adds an
/// override to the state that was written after the last call, and has ended with the session.
async fn is_deregistered(
    door: &NativeDoor,
    key: &Bytes,
    registrant: &InstanceOwner,
    state: &mut CarriedState,
    revision: Revision,
) -> Out<bool> {
    let written = Revision(state.revision);
    // Another process had the key, or a failover or a recovery may have lost the write.
    if written == Revision(0) || written > revision || Timeline::of(written) != Timeline::of(revision) {
        return Ok(false);
    }

    let query = KeyHistoryQuery { range: KeyRange::Key(key.clone()), after: None, limit: CHANGES_READ };
    let (_, QueryReply::KeyHistory { events, .. }) =
        door.query(Query::KeyHistory(query), Consistency::Serializable).await?
    else {
        return Err(errors::internal("a question for history was answered with something else"));
    };
    let mut was_own = false;
    for event in events.into_iter().rev().filter(|event| event.revision >= written) {
        let is_request = event.cause == Cause::Request;
        match event.into_key_value().as_ref().map(StoredInstance::of) {
            Some(stored) if stored.belongs_to(registrant, Some(state)) => {
                state.health_override = stored.latest_override(state.health_override.take());
                was_own = true;
            }
            // Another process has taken the key and left again, between two calls.
            Some(_) => return Ok(false),
            None if was_own && is_request => return Ok(true),
            // The record has ended with a session.
            None => was_own = false,
        }
    }

    // The history may be compacted. The session is read after the key: if it lives, its end has not removed the record.
    if state.session != registrant.session.get() {
        return Ok(false);
    }
    read_session(door, registrant.session).await.map(|_| true)
}

async fn deregister(door: Arc<NativeDoor>, request: v1::DeregisterRequest) -> Out<v1::DeregisterResponse> {
    let key = door.valid(instance_key(&request.service, &request.instance))?;
    let registrant = door.valid(registrant(request.registration, request.session))?;
    let state = CarriedState { session: request.session, ..CarriedState::default() };
    loop {
        let (_, current) = door.read_key(&key, Consistency::Linearizable).await?;
        let own = current.filter(|current| StoredInstance::of(current).belongs_to(&registrant, Some(&state)));

        // Without an own record, the condition is that the key is absent. So the write only checks the permission.
        let txn = if_unchanged(&key, own.as_ref(), vec![delete(key.clone())]);
        let (header, reply) = door.write_txn(txn, &no_options()).await?;
        if reply.succeeded || own.is_none() {
            return Ok(v1::DeregisterResponse { header: Some(header) });
        }
    }
}
