//! Unary calls in two halves: the first makes a request for the node, the second makes the response from the node's
//! reply.
//!
//! Most calls ask the node once and do nothing else. In two halves they need neither a task nor a future while the node
//! works, so [`super::h2`] can keep thousands of them in a table. tonic's services, and through them JSON over HTTP,
//! run the same halves with [`run`].

use super::h2::UnaryBody;
use futures::future::BoxFuture;
use oarlock_node::core::request::{self, MemberRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_types::Caller;
use prost::Message;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// Result of a call: the response message with its metadata, or the status of a refusal.
pub type CallResult<T> = Result<Response<T>, Status>;

/// Unary call. The value holds what the first half passes to the second.
pub trait Unary: Sized + Send + 'static {
    /// Service that the call belongs to.
    type Service: Clone + Send + Sync + 'static;
    /// Request message.
    type RequestMessage: Message + Default;
    /// Response message.
    type ResponseMessage: Message + 'static;
    /// Path of the call in HTTP requests.
    const PATH: &'static str;

    /// Checks the message, and turns it into a request for the node.
    ///
    /// # Errors
    /// Fails if the call is refused without asking the node.
    fn begin(
        service: &Self::Service,
        metadata: &MetadataMap,
        message: Self::RequestMessage,
    ) -> Result<UnaryRequest<Self>, Status>;

    /// Turns the node's reply into the response.
    fn end(self, service: &Self::Service, reply: request::RequestResult) -> CallStep<Self::ResponseMessage>;

    /// Encodes the response.
    ///
    /// # Errors
    /// Fails if the message is too long.
    fn encode(response: Self::ResponseMessage) -> Result<UnaryBody, Status> {
        UnaryBody::whole(&response)
    }
}

/// Request for the node that a call makes.
pub struct UnaryRequest<C> {
    /// Caller whose permissions apply.
    pub who: Caller,
    /// Request for the node.
    pub ask: MemberRequest,
    /// Call, whose second half takes the node's reply.
    pub call: C,
}

/// Result of the second half of a call.
pub enum CallStep<T> {
    /// Result of the whole call.
    Now(CallResult<T>),
    /// Future that asks the node again, and completes with the result of the whole call.
    Later(BoxFuture<'static, CallResult<T>>),
}

/// Runs both halves of a call.
///
/// # Errors
/// Fails with the status of the refusal.
pub async fn run<C: Unary>(
    service: &C::Service,
    handle: &Handle,
    request: Request<C::RequestMessage>,
) -> CallResult<C::ResponseMessage> {
    let (metadata, _, message) = request.into_parts();
    let UnaryRequest { who, ask, call } = C::begin(service, &metadata, message)?;
    match call.end(service, handle.call_as(&who, ask).await) {
        CallStep::Now(answer) => answer,
        CallStep::Later(answer) => answer.await,
    }
}
