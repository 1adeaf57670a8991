//! Calls to the port's own gRPC services, within the process and with messages that stay encoded.

use crate::port::stream_codec::{put_prefix, split_response};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::HeaderMap;
use http::uri::PathAndQuery;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap};
use tonic::service::Routes;
use tonic::{Code, Status, Streaming};
use tower::Service;

/// A gRPC client of the services in this process.
#[derive(Clone)]
pub(super) struct ServiceChannel {
    services: Routes,
}

impl ServiceChannel {
    pub(super) fn new(services: Routes) -> Self {
        Self { services }
    }

    /// Returns the headers of the response, and its message.
    pub(super) async fn unary(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        message: Bytes,
    ) -> Result<(HeaderMap, Bytes), Status> {
        let response = self.send(path, metadata, stream::iter([message])).await?;
        let headers = response.headers().clone();
        let mut replies = split_response(response);
        let reply = replies.message().await?;
        replies.trailers().await?;
        Ok((headers, reply.ok_or_else(|| Status::internal("the response has no message"))?))
    }

    pub(super) async fn server_stream(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        message: Bytes,
    ) -> Result<Streaming<Bytes>, Status> {
        self.both_streams(path, metadata, stream::iter([message])).await
    }

    pub(super) async fn both_streams(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        messages: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        self.send(path, metadata, messages).await.map(split_response)
    }

    async fn send(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        messages: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<http::Response<tonic::body::Body>, Status> {
        let chunks = messages.map(|message| {
            let mut chunk = Vec::new();
            put_prefix(&mut chunk, message.len())?;
            chunk.extend_from_slice(&message);
            Ok::<_, Status>(chunk)
        });
        let mut request = http::Request::new(axum::body::Body::from_stream(chunks));
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = path.into();
        *request.headers_mut() = metadata.into_headers();
        request.headers_mut().insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);

        let Ok(response) = self.services.clone().call(request).await;
        match Status::from_header_map(response.headers()) {
            Some(status) if status.code() != Code::Ok => Err(status),
            Some(_) | None => Ok(response),
        }
    }
}
