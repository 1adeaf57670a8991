//! Table of the calls that are served without a task of their own.

use super::UnaryBody;
use super::frame::{self, Limit};
use crate::port::unary::{CallResult, CallStep, Unary, UnaryRequest};
use bytes::Bytes;
use foldhash::fast::RandomState;
use futures::FutureExt;
use http::{Request, header};
use oarlock_base::observe::calls::{Calls, Method, RunningCall};
use oarlock_node::core::request;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Code, Response, Status};

/// Header with the compression of messages.
const ENCODING: &str = "grpc-encoding";

/// Unary calls by path.
#[derive(Default)]
pub struct CallTable {
    calls: HashMap<&'static str, Box<dyn RegisteredCall>, RandomState>,
    counts: Calls,
}

impl CallTable {
    /// Creates an empty table, whose calls are counted in `counts`.
    pub fn new(counts: Calls) -> Self {
        Self { calls: HashMap::default(), counts }
    }

    /// Adds a call of `service`, whose messages must keep to `limit`.
    #[must_use]
    pub fn with<C: Unary>(mut self, service: &C::Service, limit: Limit) -> Self {
        let counts = self.counts.method(C::PATH).cloned();
        let entry = CallEntry::<C> { service: service.clone(), limit, counts, call: PhantomData };
        self.calls.insert(C::PATH, Box::new(entry));
        self
    }

    /// Returns true if clients may send any number of messages to this path.
    pub(super) fn is_stream(&self, path: &str) -> bool {
        self.counts.method(path).is_some_and(|method| method.is_client_stream())
    }

    /// Returns the call at this path.
    pub(super) fn at(&self, path: &str) -> Option<&dyn RegisteredCall> {
        self.calls.get(path).map(|call| &**call)
    }

    /// Returns the call that a request makes, if the table has it and nothing about the request is unusual.
    pub(super) fn find<B>(&self, request: &Request<B>) -> Option<&dyn RegisteredCall> {
        let call = self.at(request.uri().path())?;
        let value = |name: &str| request.headers().get(name).map(|value| value.as_bytes());
        let is_plain = is_plain(value(header::CONTENT_TYPE.as_str()), value(ENCODING));
        (request.method() == http::Method::POST && is_plain).then_some(call)
    }
}

/// Returns true if the messages of a request are protobuf without compression, by its `content-type` and
/// `grpc-encoding`.
pub(super) fn is_plain(kind: Option<&[u8]>, encoding: Option<&[u8]>) -> bool {
    matches!(kind, Some(b"application/grpc" | b"application/grpc+proto"))
        && matches!(encoding, None | Some(b"identity"))
}

/// Call in the table, independent of the types of its messages.
pub(super) trait RegisteredCall: Send + Sync {
    /// Maximum length of the request message.
    fn limit(&self) -> Limit;

    /// Turns the request message into a request for the node.
    ///
    /// # Errors
    /// Fails if the call is refused without asking the node.
    fn begin(&self, metadata: &MetadataMap, message: Bytes) -> Result<UnaryRequest<BoxedCall>, Status>;
}

/// Second half of a call, which runs after the node has replied.
pub(super) trait CallContinuation: Send {
    /// Turns the node's reply into the response, whose message is in its frame.
    fn end(self: Box<Self>, reply: request::RequestResult) -> CallStep<UnaryBody>;
}

/// Second half of any call.
pub(super) type BoxedCall = Box<dyn CallContinuation>;

struct CallEntry<C: Unary> {
    service: C::Service,
    limit: Limit,
    counts: Option<Arc<Method>>,
    call: PhantomData<fn() -> C>,
}

impl<C: Unary> RegisteredCall for CallEntry<C> {
    fn limit(&self) -> Limit {
        self.limit
    }

    fn begin(&self, metadata: &MetadataMap, message: Bytes) -> Result<UnaryRequest<BoxedCall>, Status> {
        let running = Counting(self.counts.as_ref().map(Method::begin));
        let begun = frame::decode(message).and_then(|message| C::begin(&self.service, metadata, message));
        match begun {
            Ok(UnaryRequest { who, ask, call }) => {
                let call: BoxedCall = Box::new(OpenCall { service: self.service.clone(), call, running });
                Ok(UnaryRequest { who, ask, call })
            }
            Err(status) => running.end(Err(status)),
        }
    }
}

struct OpenCall<C: Unary> {
    service: C::Service,
    call: C,
    running: Counting,
}

/// Metrics of a running call, if calls of its path are counted.
struct Counting(Option<RunningCall>);

impl Counting {
    /// Counts the call with its status, and returns the result unchanged.
    fn end<T>(self, outcome: Result<T, Status>) -> Result<T, Status> {
        if let Some(running) = self.0 {
            running.end(outcome.as_ref().map_or_else(Status::code, |_| Code::Ok));
        }
        outcome
    }
}

impl<C: Unary> CallContinuation for OpenCall<C> {
    fn end(self: Box<Self>, reply: request::RequestResult) -> CallStep<UnaryBody> {
        let Self { service, call, running } = *self;
        match call.end(&service, reply) {
            CallStep::Now(answer) => CallStep::Now(running.end(answer.and_then(framed::<C>))),
            CallStep::Later(answer) => {
                CallStep::Later(answer.map(|answer| running.end(answer.and_then(framed::<C>))).boxed())
            }
        }
    }
}

fn framed<C: Unary>(response: Response<C::ResponseMessage>) -> CallResult<UnaryBody> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, C::encode(message)?, extensions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_protobuf_is_served_here() {
        for (kind, encoding, expected) in [
            (Some("application/grpc"), None, true),
            (Some("application/grpc+proto"), Some("identity"), true),
            (Some("application/grpc"), Some("gzip"), false),
            (Some("application/grpc-web"), None, false),
            (Some("application/grpc+json"), None, false),
            (None, None, false),
        ] {
            let is_served = is_plain(kind.map(str::as_bytes), encoding.map(str::as_bytes));
            assert_eq!(is_served, expected, "{kind:?} {encoding:?}");
        }
    }
}
