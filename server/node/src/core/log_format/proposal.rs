//! Conversion of a proposal's envelope: its id, caller, idempotency key and guards.

use super::{FormatResult, command, required};
use oarlock_proto::unstable::log as pb;
use oarlock_types::command::{Guard, IdempotencyKey, TokenScope};
use oarlock_types::{Caller, MemberId, Proposal, ProposalId, RequestId, Revision, SessionId};

/// Converts a proposal for the log and for messages between members.
pub fn proposal_to_proto(proposal: &Proposal) -> pb::Proposal {
    let idempotency = proposal.idempotency.as_ref();
    pb::Proposal {
        id: Some(id_to_proto(proposal.id)),
        request: proposal.request.map(request_to_proto),
        idempotency_key: idempotency.map(|name| name.key.clone()).unwrap_or_default(),
        idempotency_retain_ms: idempotency.map(|name| name.retain_ms).unwrap_or_default(),
        not_after_ms: idempotency.map(|name| name.not_after_ms).unwrap_or_default(),
        request_checksum: idempotency.map(|name| name.checksum).unwrap_or_default(),
        guards: proposal.guards.iter().map(guard_to_proto).collect(),
        principal: principal_to_proto(&proposal.caller),
        by_server: proposal.caller == Caller::Server,
        command: Some(command::to_proto(&proposal.command)),
    }
}

/// Converts the result of [`proposal_to_proto`] back.
///
/// # Errors
/// The message is invalid, or was written by a later version.
pub fn proposal_from_proto(proposal: pb::Proposal) -> FormatResult<Proposal> {
    Ok(Proposal {
        id: id_from_proto(&required(proposal.id, "a proposal's id")?),
        request: proposal.request.map(request_from_proto),
        // Empty keys are refused by the APIs, so an empty field means that there is no key.
        idempotency: (!proposal.idempotency_key.is_empty()).then_some(IdempotencyKey {
            key: proposal.idempotency_key,
            retain_ms: proposal.idempotency_retain_ms,
            not_after_ms: proposal.not_after_ms,
            checksum: proposal.request_checksum,
        }),
        guards: proposal.guards.into_iter().map(guard_from_proto).collect::<FormatResult<_>>()?,
        caller: caller_from_proto(proposal.principal, proposal.by_server),
        command: command::from_proto(required(proposal.command, "a proposal's command")?)?,
    })
}

/// Converts a proposal's id for the log and for messages between members.
pub fn id_to_proto(id: ProposalId) -> pb::ProposalId {
    pb::ProposalId { node: id.node.get(), boot: id.boot, count: id.count }
}

/// Converts the result of [`id_to_proto`] back.
pub fn id_from_proto(id: &pb::ProposalId) -> ProposalId {
    ProposalId { node: MemberId(id.node), boot: id.boot, count: id.count }
}

/// Converts the user that has sent a request. `None` for anonymous clients and for the server itself, which a separate
/// field tells apart.
pub fn principal_to_proto(caller: &Caller) -> Option<pb::Principal> {
    match caller {
        Caller::User(user) => Some(pb::Principal { name: user.name.clone(), proven_at: user.proven_at }),
        Caller::Anonymous | Caller::Server => None,
    }
}

/// Converts the result of [`principal_to_proto`] back.
pub fn caller_from_proto(principal: Option<pb::Principal>, by_server: bool) -> Caller {
    match principal {
        Some(pb::Principal { name, proven_at }) => Caller::user(name, proven_at),
        None if by_server => Caller::Server,
        None => Caller::Anonymous,
    }
}

fn request_to_proto(request: RequestId) -> pb::RequestId {
    pb::RequestId {
        session: request.session.get(),
        sequence: request.sequence,
        acked_up_to: request.acked_up_to,
    }
}

fn request_from_proto(request: pb::RequestId) -> RequestId {
    RequestId {
        session: SessionId(request.session),
        sequence: request.sequence,
        acked_up_to: request.acked_up_to,
    }
}

fn guard_to_proto(guard: &Guard) -> pb::Guard {
    let scope = match &guard.scope {
        TokenScope::Key(key) => pb::guard::Scope::Key(key.clone()),
        TokenScope::Node(path) => pb::guard::Scope::NodePath(path.clone()),
        TokenScope::Lock(name) => pb::guard::Scope::Lock(name.clone()),
        TokenScope::Election(name) => pb::guard::Scope::Election(name.clone()),
        TokenScope::Shard { pool, shard } => {
            pb::guard::Scope::Shard(pb::ShardName { pool: pool.clone(), shard: shard.clone() })
        }
    };
    pb::Guard { scope: Some(scope), token: guard.token.get() }
}

fn guard_from_proto(guard: pb::Guard) -> FormatResult<Guard> {
    let scope = match required(guard.scope, "a guard's scope")? {
        pb::guard::Scope::Key(key) => TokenScope::Key(key),
        pb::guard::Scope::NodePath(path) => TokenScope::Node(path),
        pb::guard::Scope::Lock(name) => TokenScope::Lock(name),
        pb::guard::Scope::Election(name) => TokenScope::Election(name),
        pb::guard::Scope::Shard(pb::ShardName { pool, shard }) => TokenScope::Shard { pool, shard },
    };
    Ok(Guard { scope, token: Revision(guard.token) })
}
