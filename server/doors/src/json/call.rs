//! Calls to the port's own gRPC services, within the process and with messages that stay encoded.

use bytes::Bytes;
use futures::Stream;
use http::uri::PathAndQuery;
use oarlock_proto::methods::RawCodec;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::{Extensions, Request, Status, Streaming};

/// A gRPC client of the services in this process.
#[derive(Clone)]
pub(super) struct ServiceChannel {
    services: Routes,
}

impl ServiceChannel {
    pub(super) fn new(services: Routes) -> Self {
        Self { services }
    }

    pub(super) async fn unary(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let request = Request::from_parts(metadata, Extensions::default(), message);
        let replied = self.ready().await?.unary(request, path, RawCodec).await?;
        Ok(replied.into_inner())
    }

    pub(super) async fn server_stream(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        message: Bytes,
    ) -> Result<Streaming<Bytes>, Status> {
        let request = Request::from_parts(metadata, Extensions::default(), message);
        let replied = self.ready().await?.server_streaming(request, path, RawCodec).await?;
        Ok(replied.into_inner())
    }

    pub(super) async fn both_streams(
        &self,
        path: PathAndQuery,
        metadata: MetadataMap,
        messages: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        let request = Request::from_parts(metadata, Extensions::default(), messages);
        let replied = self.ready().await?.streaming(request, path, RawCodec).await?;
        Ok(replied.into_inner())
    }

    async fn ready(&self) -> Result<Grpc<Routes>, Status> {
        // The services limit the size of requests. The size of responses is up to them.
        let mut grpc = Grpc::new(self.services.clone()).max_decoding_message_size(usize::MAX);
        let Ok(()) = grpc.ready().await;
        Ok(grpc)
    }
}
