//! APIs in JSON over plain HTTP.
//!
//! Calls are converted without knowledge of their meaning. The path names the gRPC method ([`JsonApi`]), the schema
//! describes the JSON of its messages ([`schema`]), and the port's own gRPC services are called within the process
//! ([`call`]). So calls in JSON get the same checks, refusals and permissions as those in gRPC. Streams are lines of
//! JSON ([`lines`]).

mod call;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod lines;
mod refusal;
mod schema;
#[cfg(test)]
mod tests;

use crate::port::meter::{self, BufferedBytes};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use call::ServiceChannel;
use refusal::refused;
use schema::{CallSchema, Schemas};
use std::sync::Arc;
use tokio::sync::OnceCell;
use tonic::Status;
use tonic::metadata::{MetadataKey, MetadataMap, MetadataValue};
use tonic::service::Routes;

/// Prefix of HTTP headers that become metadata of the call.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// A path and the gRPC method that it calls: path without prefix, service, method.
pub type JsonMethod = (&'static str, &'static str, &'static str);

/// An API that is offered in JSON, with the errors of this module itself.
pub struct JsonApi {
    /// Prefixes of the paths. Every path exists with each of them.
    pub prefixes: &'static [&'static str],
    /// Paths of the API, with their methods.
    pub paths: &'static [JsonMethod],
    /// Paths of calls whose stream of requests ends with the HTTP body. On other paths, the call stays open after that.
    pub end_with_body: &'static [&'static str],
    /// Returns the error for a message that is too large.
    pub too_large: fn() -> Status,
    /// Returns the error for a fault of the server, with its description.
    pub internal_error: fn(String) -> Status,
}

/// A path that the compiled-in schemas do not describe. This is an error of the build.
#[derive(Debug, thiserror::Error)]
#[error("the compiled-in schemas cannot be used for JSON: {0}")]
struct SchemaError(String);

/// A path of an API, with what is needed to call its method.
struct JsonRoute {
    api: &'static JsonApi,
    path: JsonMethod,
    /// Schemas, read at the first call in JSON. They take 5 MiB, and many clusters never use JSON.
    schemas: Arc<OnceCell<Schemas>>,
    channel: ServiceChannel,
    /// Maximum bytes of one message in JSON.
    bytes_max: usize,
}

/// A call that is being served.
struct JsonCall<'w> {
    route: &'w JsonRoute,
    call: CallSchema,
}

/// Creates the routes for all paths of an API. Each path calls one of `services`.
pub fn routes(api: &'static JsonApi, services: &Routes, request_bytes: usize) -> Router {
    let schemas = Arc::<OnceCell<Schemas>>::default();
    // In JSON, keys and values grow by a third, and names of fields are written out.
    let bytes_max = 2 * request_bytes;
    let mut router = Router::new();
    for &path in api.paths {
        let channel = ServiceChannel::new(services.clone());
        let way = Arc::new(JsonRoute { api, path, schemas: schemas.clone(), channel, bytes_max });
        for prefix in api.prefixes {
            router = router.route(&format!("{prefix}{}", path.0), any(serve).with_state(way.clone()));
        }
    }
    for prefix in api.prefixes {
        router = router.route(&format!("{prefix}/{{*path}}"), any(path_not_found));
    }
    router
}

async fn path_not_found() -> Response {
    refused(&Status::not_found("Not Found"))
}

async fn serve(State(way): State<Arc<JsonRoute>>, request: Request) -> Response {
    if request.method() != http::Method::POST {
        return refused(&Status::unimplemented("Method Not Allowed"));
    }
    way.forward(request).await.unwrap_or_else(|status| refused(&status))
}

impl JsonRoute {
    async fn forward(&self, request: Request) -> Result<Response, Status> {
        let schemas = self.schemas.get_or_try_init(read_schemas).await.map_err(self.api.internal_error)?;
        let call = schemas
            .call(self.api, self.path)
            .map_err(|error| (self.api.internal_error)(error.to_string()))?;
        let streams = (call.is_client_streaming(), call.is_server_streaming());
        let gate = JsonCall { route: self, call };
        let metadata = metadata(request.headers());
        let kept = request.extensions().get::<BufferedBytes>().cloned().unwrap_or_default();
        let body = request.into_body();
        match streams {
            (false, false) => gate.unary(metadata, body).await,
            (false, true) => gate.server_stream(metadata, body).await,
            (true, _) => gate.both_streams(metadata, (body, kept)).await,
        }
    }
}

/// Reads the schemas on a thread of their own, because that takes longer than other requests should wait.
async fn read_schemas() -> Result<Schemas, String> {
    let read = tokio::task::spawn_blocking(Schemas::compiled_in).await;
    read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

impl JsonCall<'_> {
    async fn unary(&self, metadata: MetadataMap, body: Body) -> Result<Response, Status> {
        let message = self.only_message(body).await?;
        let reply = self.route.channel.unary(self.call.path(), metadata, message).await?;
        let text = self.call.reply_to_json(reply)?;
        Ok(as_json(Body::from(text)))
    }

    async fn server_stream(&self, metadata: MetadataMap, body: Body) -> Result<Response, Status> {
        let message = self.only_message(body).await?;
        let replies = self.route.channel.server_stream(self.call.path(), metadata, message).await?;
        Ok(as_json(lines::reply_lines(self.call.clone(), replies, None).await?))
    }

    async fn both_streams(
        &self,
        metadata: MetadataMap,
        body: (Body, BufferedBytes),
    ) -> Result<Response, Status> {
        let outlives_body = !self.route.api.end_with_body.contains(&self.route.path.0);
        let (messages, mut broken) =
            lines::messages(self.call.clone(), body, self.route.bytes_max, outlives_body);
        let replies = tokio::select! {
            biased;
            status = &mut broken => return Err(status),
            replies = self.route.channel.both_streams(self.call.path(), metadata, messages) => replies?,
        };
        Ok(as_json(lines::reply_lines(self.call.clone(), replies, Some(broken)).await?))
    }

    /// Reads the only message of a body. An empty body is a message without fields.
    async fn only_message(&self, body: Body) -> Result<bytes::Bytes, Status> {
        let unread = |error| meter::refusal(error).unwrap_or_else(self.route.api.too_large);
        let bytes = axum::body::to_bytes(body, self.route.bytes_max).await.map_err(unread)?;
        let mut bytes: &[u8] = &bytes;
        if bytes.trim_ascii().is_empty() {
            bytes = b"{}";
        }
        let (message, _) = self.call.request_from_json(bytes)?;
        message.ok_or_else(|| Status::invalid_argument("unexpected end of JSON input"))
    }
}

fn as_json(body: Body) -> Response {
    let json = HeaderValue::from_static("application/json");
    ([(header::CONTENT_TYPE, json)], body).into_response()
}

/// Returns the metadata of the call: the token, and the headers that the client wants to be passed on.
fn metadata(headers: &HeaderMap) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    for (name, value) in headers {
        let name = name.as_str();
        let key = match name.strip_prefix(METADATA_PREFIX) {
            Some(key) => key,
            None if name == header::AUTHORIZATION.as_str() => name,
            None => continue,
        };
        let key = MetadataKey::from_bytes(key.as_bytes());
        if let (Ok(key), Ok(value)) = (key, MetadataValue::try_from(value.as_bytes())) {
            metadata.append(key, value);
        }
    }
    metadata
}
