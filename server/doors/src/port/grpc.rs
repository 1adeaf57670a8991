//! gRPC services as tables from path to handler.
//!
//! A server that tonic generates has its own copy of tonic's code for each method. Here all unary methods share one
//! copy, which passes encoded messages. Only decoding and encoding is compiled for each method.

#![allow(clippy::result_large_err, reason = "tonic's services return `Status`, which is large, by value")]

use super::h2::Limit;
use super::stream_codec::{decode_requests, encode_stream};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream};
use oarlock_proto::methods::{MethodList, MethodVisitor, RawCodec, ServiceMethod, UnaryMessage, decode};
use prost::Message;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use tonic::body::Body;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataValue};
use tonic::server::Grpc;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::service_fn;

/// Largest message of a service that receives no users' data. It is gRPC's usual limit.
pub const DEFAULT_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// Start of tonic's error for a message that is too large. The two numbers in it are the message's size and the limit.
const TOO_LARGE: &str = "Error, decoded message length too large";

type HttpRequest = http::Request<axum::body::Body>;
type Handler = Box<dyn Fn(HttpRequest) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;
/// A unary method that takes and returns encoded messages.
type RawMethod = dyn Fn(Request<Bytes>) -> BoxFuture<'static, Result<Response<Bytes>, Status>> + Send + Sync;

/// Adds `service` to `routes`, with the methods of the generated server `List`.
pub fn add_service<List: MethodList<S>, S: Send + Sync + 'static>(
    routes: &mut Routes,
    service: S,
    limit: Limit,
) {
    let mut builder = TableBuilder { service: Arc::new(service), table: MethodTable::new(limit) };
    List::visit(&mut builder);
    builder.table.add_to(routes, List::NAME);
}

/// The handlers of one service, by path.
struct MethodTable {
    handlers: HashMap<&'static str, Handler>,
    limit: Limit,
}

impl MethodTable {
    fn new(limit: Limit) -> Self {
        Self { handlers: HashMap::new(), limit }
    }

    fn insert_unary(&mut self, path: &'static str, method: Arc<RawMethod>) {
        let limit = self.limit.bytes;
        let handler: Handler = Box::new(move |request| {
            let method = method.clone();
            let method = service_fn(move |request| method(request));
            Box::pin(async move {
                Grpc::new(RawCodec).max_decoding_message_size(limit).unary(method, request).await
            })
        });
        self.handlers.insert(path, handler);
    }

    fn add_to(self, routes: &mut Routes, service_name: &str) {
        let table = Arc::new(self);
        let service = service_fn(move |request| table.clone().call(request).map(Ok::<_, Infallible>));
        let router = routes.axum_router_mut();
        *router = std::mem::take(router).route_service(&format!("/{service_name}/{{*method}}"), service);
    }

    async fn call(self: Arc<Self>, request: HttpRequest) -> http::Response<Body> {
        let Some(handler) = self.handlers.get(request.uri().path()) else {
            return Status::unimplemented("").into_http();
        };
        let response = handler(request).await;
        match response.extensions().get::<Status>().and_then(refused_size) {
            Some(size) => (self.limit.refuse)(size, self.limit.bytes).into_http(),
            None => response,
        }
    }
}

/// Returns the size of the message if `status` is tonic's refusal of a message that is too large.
fn refused_size(status: &Status) -> Option<usize> {
    if status.code() != Code::OutOfRange || !status.message().starts_with(TOO_LARGE) {
        return None;
    }
    status.message().split_ascii_whitespace().find_map(|word| word.parse().ok())
}

struct TableBuilder<S> {
    service: Arc<S>,
    table: MethodTable,
}

impl<S: Send + Sync + 'static> MethodVisitor<S> for TableBuilder<S> {
    fn unary<In: UnaryMessage>(&mut self, method: ServiceMethod<S, In, In::Response>) {
        let service = self.service.clone();
        let raw: Arc<RawMethod> = Arc::new(move |request| {
            let service = service.clone();
            Box::pin(async move {
                let (metadata, extensions, message) = request.into_parts();
                let request = Request::from_parts(metadata, extensions, decode(message)?);
                let (metadata, message, extensions) = method(&service, request).await?.into_parts();
                Ok(Response::from_parts(metadata, message.encode_to_vec().into(), extensions))
            })
        });
        self.table.insert_unary(In::PATH, raw);
    }

    fn server_streaming<In, Out, Responses>(
        &mut self,
        path: &'static str,
        method: ServiceMethod<S, In, Responses>,
    ) where
        In: Message + Default + 'static,
        Out: Message + 'static,
        Responses: Stream<Item = Result<Out, Status>> + Send + 'static,
    {
        let service = self.service.clone();
        let limit = self.table.limit.bytes;
        let handler: Handler = Box::new(move |request| {
            let service = service.clone();
            Box::pin(respond_with_stream(async move {
                let (metadata, extensions, mut messages) = streamed_request(request, limit)?.into_parts();
                let message = messages
                    .message()
                    .await?
                    .ok_or_else(|| Status::internal("the request has no message"))?;
                messages.trailers().await?;
                method(&service, Request::from_parts(metadata, extensions, message)).await
            }))
        });
        self.table.handlers.insert(path, handler);
    }

    fn streaming<In, Out, Responses>(
        &mut self,
        path: &'static str,
        method: ServiceMethod<S, Streaming<In>, Responses>,
    ) where
        In: Message + Default + 'static,
        Out: Message + 'static,
        Responses: Stream<Item = Result<Out, Status>> + Send + 'static,
    {
        let service = self.service.clone();
        let limit = self.table.limit.bytes;
        let handler: Handler = Box::new(move |request| {
            let service = service.clone();
            let call = async move { method(&service, streamed_request(request, limit)?).await };
            Box::pin(respond_with_stream(call))
        });
        self.table.handlers.insert(path, handler);
    }
}

/// Returns a request with its messages, or refuses it if they are compressed.
fn streamed_request<In: Message + Default + 'static>(
    request: HttpRequest,
    limit: usize,
) -> Result<Request<Streaming<In>>, Status> {
    if let Some(encoding) = request.headers().get("grpc-encoding").filter(|name| *name != "identity") {
        let mut status = Status::unimplemented(format!("compression with {encoding:?} is not supported"));
        status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
        return Err(status);
    }
    Ok(Request::from_http(request.map(|body| decode_requests(Body::new(body), limit))))
}

async fn respond_with_stream<Out: Message + 'static>(
    call: impl Future<Output = Result<Response<impl Stream<Item = Result<Out, Status>> + Send + 'static>, Status>>,
) -> http::Response<Body> {
    let (metadata, messages, extensions) = match call.await {
        Ok(response) => response.into_parts(),
        Err(status) => return status.into_http(),
    };
    let mut response = http::Response::new(encode_stream(messages));
    *response.extensions_mut() = extensions;
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tonics_refusal_of_a_large_message_is_recognized() {
        let text =
            "Error, decoded message length too large: found 2097153 bytes, the limit is: 2097152 bytes";
        assert_eq!(refused_size(&Status::out_of_range(text)), Some(2_097_153));
        assert_eq!(refused_size(&Status::internal(text)), None);
        let compacted = Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
        assert_eq!(refused_size(&compacted), None);
    }
}
