//! Conversion of writes: the options that every write can have, and single puts, deletes and transactions.

use super::{Form, invalid, key, txn};
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_proto::v1;
use oarlock_types::command::{IdempotencyKey, KvOp, KvPut, KvTxn};
use oarlock_types::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use oarlock_types::{Command, RequestId, SessionId};

/// Adds the options to a command: request id, idempotency key, guards and timeout.
pub fn write(command: Command, options: Option<v1::WriteOptions>) -> Form<WriteRequest> {
    let Some(options) = options else { return Ok(WriteRequest::of(command)) };
    if options.request.is_some() && options.idempotency.is_some() {
        return Err(invalid("a write is named twice, by request and by idempotency; it can have one name"));
    }
    if options.not_after_ms != 0 && options.idempotency.is_none() {
        return Err(invalid("not_after_ms needs an idempotency key; add one, or leave the deadline out"));
    }
    Ok(WriteRequest {
        request: options.request.map(request_id).transpose()?,
        idempotency: options.idempotency.map(|name| idempotency(name, options.not_after_ms)).transpose()?,
        guards: key::guards(options.guards)?,
        command,
        timeout_ms: options.timeout_ms,
    })
}

fn request_id(id: v1::RequestId) -> Form<RequestId> {
    if id.session == 0 {
        return Err(invalid("request.session is 0; leave out `request` for a write without a session"));
    }
    if id.sequence == 0 {
        return Err(invalid("request.sequence is 0; a session's writes count from 1"));
    }
    if id.acked_up_to >= id.sequence {
        return Err(invalid(format!(
            "request.acked_up_to {} covers the request's own sequence {}; a write cannot acknowledge itself",
            id.acked_up_to, id.sequence
        )));
    }
    Ok(RequestId { session: SessionId(id.session), sequence: id.sequence, acked_up_to: id.acked_up_to })
}

fn idempotency(name: v1::IdempotencyKey, not_after_ms: u64) -> Form<IdempotencyKey> {
    if name.key.is_empty() || name.key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return Err(invalid(format!(
            "the idempotency key has {} bytes; it must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX}",
            name.key.len()
        )));
    }
    if name.retain_ms == 0 {
        return Err(invalid("idempotency.retain_ms is 0; say for how long the outcome is to be remembered"));
    }
    Ok(IdempotencyKey { key: name.key, retain_ms: name.retain_ms, not_after_ms, checksum: 0 })
}

/// Refuses options of a transaction's operation that could prevent the write. They apply only to a whole request.
fn check_inner_options(options: Option<&v1::WriteOptions>) -> Form<()> {
    let Some(v1::WriteOptions { guards, request, idempotency, not_after_ms, timeout_ms: _ }) = options else {
        return Ok(());
    };
    let fields = [
        ("guards", !guards.is_empty()),
        ("request", request.is_some()),
        ("idempotency", idempotency.is_some()),
        ("not_after_ms", *not_after_ms != 0),
    ];
    match fields.into_iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => Err(invalid(format!(
            "an operation within a transaction cannot have its own {name}; use `options.{name}` of the request, \
             beside `txn`"
        ))),
        None => Ok(()),
    }
}

/// Converts a put into an operation of a transaction.
pub fn put_op(request: v1::PutRequest) -> Form<KvOp> {
    check_inner_options(request.options.as_ref())?;
    if request.keep_value && !request.value.is_empty() {
        return Err(invalid("keep_value comes with a value; leave one of them out"));
    }
    if request.keep_owner && request.owner != 0 {
        return Err(invalid("keep_owner comes with an owner; leave one of them out"));
    }
    if request.if_absent && (request.keep_value || request.keep_owner) {
        return Err(invalid("if_absent wants the key absent, keep_value and keep_owner want it present"));
    }
    Ok(KvOp::Put(KvPut {
        key: key::key(request.key)?,
        value: key::value(request.value)?,
        owner: key::owner(request.owner),
        want_previous: request.want_previous,
        keep_value: request.keep_value,
        keep_owner: request.keep_owner,
        if_absent: request.if_absent,
    }))
}

/// Converts a delete into an operation of a transaction.
pub fn delete_op(request: v1::DeleteRequest) -> Form<KvOp> {
    check_inner_options(request.options.as_ref())?;
    let (range, limit) = match (request.range, request.first_keys) {
        (range, None) => (range, 0),
        (None, Some(first)) if first.limit > 0 => (first.range, first.limit),
        (None, Some(_)) => return Err(invalid("the limit of first_keys is 0; delete at least one key")),
        (Some(_), Some(_)) => return Err(invalid("first_keys comes in place of range; leave one out")),
    };
    Ok(KvOp::Delete { range: key::range(range)?, want_previous: request.want_previous, limit })
}

/// Converts a single put.
pub fn put(mut request: v1::PutRequest) -> Form<WriteRequest> {
    let options = request.options.take();
    write(single(put_op(request)?), options)
}

/// Converts a single delete.
pub fn delete(mut request: v1::DeleteRequest) -> Form<WriteRequest> {
    let options = request.options.take();
    write(single(delete_op(request)?), options)
}

/// Converts a transaction. It becomes a read if neither branch changes anything and it has no request id,
/// idempotency key or guards; otherwise a write.
pub fn txn(request: v1::TxnRequest) -> Form<MemberRequest> {
    let Some(body) = request.txn else {
        return Err(invalid("the transaction is missing"));
    };
    let body = txn::txn(body)?;
    let named = request.options.as_ref().is_some_and(|options| {
        options.request.is_some() || options.idempotency.is_some() || !options.guards.is_empty()
    });
    if txn::reads_only(&body) && !named {
        return super::read::read_txn(body, request.read_options.as_ref());
    }
    Ok(MemberRequest::Write(write(Command::Txn(body), request.options)?))
}

fn single(op: KvOp) -> Command {
    Command::Txn(KvTxn { compare: Vec::new(), then: vec![op], otherwise: Vec::new() })
}
