//! APIs in JSON over plain HTTP.
//!
//! Calls are converted without knowledge of their meaning. The path names the gRPC method ([`JsonApi`]), the schema
//! describes the JSON of its messages ([`schema`]), and the port's own gRPC services are called within the process
//! ([`call`]). So calls in JSON get the same checks, refusals and permissions as those in gRPC. Streams are lines of
//! JSON ([`lines`]). Only [`conditions`] knows what fields mean, because the services never see an unknown one.

mod call;
mod conditions;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod lines;
mod pieces;
mod refusal;
mod schema;
#[cfg(test)]
mod tests;
mod workers;

use crate::port::meter::BufferedBytes;
use axum::Router;
use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use call::ServiceChannel;
use futures::StreamExt;
use oarlock_proto::v1;
use refusal::refused;
use schema::{CallSchema, Schemas};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tonic::Status;
use tonic::metadata::{MetadataKey, MetadataMap, MetadataValue};
use tonic::service::Routes;

/// Prefix of HTTP headers that carry the metadata of a call or of its response.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// Size of the largest encoded reply that is converted at once.
const WHOLE_REPLY_BYTES: usize = 4 * pieces::PIECE_BYTES;
/// Time limit for reading the rest of a body that is too large.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// Returns the `details` of an error. etcd's errors have none.
    pub details: Option<fn(&Status) -> v1::Error>,
}

/// A path that the compiled-in schemas do not describe. This is an error of the build.
#[derive(Debug, thiserror::Error)]
#[error("the compiled-in schemas cannot be used for JSON: {0}")]
struct SchemaError(String);

/// Schemas for all APIs in JSON, read at the first call. They take 5 MiB, and many clusters never use JSON.
#[derive(Clone, Default)]
struct LazySchemas(Arc<OnceCell<Schemas>>);

/// A path of an API, with what is needed to call its method.
struct JsonRoute {
    api: &'static JsonApi,
    path: JsonMethod,
    schemas: LazySchemas,
    channel: ServiceChannel,
    /// Maximum bytes of one message in JSON.
    bytes_max: usize,
}

/// A call that is being served.
struct JsonCall<'w> {
    route: &'w JsonRoute,
    call: CallSchema,
}

/// Creates the routes for all paths of the APIs. Each path calls one of `services`.
pub fn routes(apis: &[&'static JsonApi], services: &Routes, request_bytes: usize) -> Router {
    let schemas = LazySchemas::default();
    let routes = apis.iter().map(|api| routes_of(api, &schemas, services, request_bytes));
    routes.fold(Router::new(), Router::merge)
}

fn routes_of(
    api: &'static JsonApi,
    schemas: &LazySchemas,
    services: &Routes,
    request_bytes: usize,
) -> Router {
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
        let not_found = any(path_not_found).with_state((api, schemas.clone()));
        router = router.route(&format!("{prefix}/{{*path}}"), not_found);
    }
    router
}

async fn path_not_found(State((api, schemas)): State<(&'static JsonApi, LazySchemas)>, uri: Uri) -> Response {
    let message = match api.details {
        Some(_) => format!("{} is not offered here", uri.path()),
        // etcd's exact words.
        None => "Not Found".to_owned(),
    };
    schemas.refuse(api, &Status::not_found(message)).await
}

async fn serve(State(way): State<Arc<JsonRoute>>, request: Request) -> Response {
    match way.forward(request).await {
        Ok(response) => response,
        Err(status) => way.schemas.refuse(way.api, &status).await,
    }
}

impl LazySchemas {
    async fn get(&self) -> Result<&Schemas, String> {
        self.0.get_or_try_init(read_schemas).await
    }

    /// Returns the response to a call that is refused as a whole.
    async fn refuse(&self, api: &JsonApi, status: &Status) -> Response {
        let schemas = self.get().await.ok();
        refused(status, schemas.and_then(|schemas| schemas.error_details(api, status)))
    }
}

impl JsonRoute {
    async fn forward(&self, request: Request) -> Result<Response, Status> {
        if request.method() != http::Method::POST {
            return Err(Status::unimplemented("Method Not Allowed"));
        }
        let schemas = self.schemas.get().await.map_err(self.api.internal_error)?;
        let call = schemas
            .call(self.api, self.path)
            .map_err(|error| (self.api.internal_error)(error.to_string()))?;
        call.check_head(request.uri(), request.headers())?;
        let streams = (call.is_client_streaming(), call.is_server_streaming());
        let gate = JsonCall { route: self, call };
        let metadata = metadata(request.headers());
        let kept = request.extensions().get::<BufferedBytes>().cloned().unwrap_or_default();
        let body = (request.into_body(), kept);
        match streams {
            (false, false) => gate.unary(metadata, body).await,
            (false, true) => gate.server_stream(metadata, body).await,
            (true, _) => gate.both_streams(metadata, body).await,
        }
    }
}

/// Reads the schemas on a thread of their own, because that takes longer than other requests should wait.
async fn read_schemas() -> Result<Schemas, String> {
    let read = tokio::task::spawn_blocking(Schemas::compiled_in).await;
    read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

impl JsonCall<'_> {
    async fn unary(&self, metadata: MetadataMap, body: (Body, BufferedBytes)) -> Result<Response, Status> {
        let message = self.only_message(body).await?;
        let (headers, reply) = self.route.channel.unary(self.call.path(), metadata, message).await?;
        let mut response = self.unary_response(reply).await?;
        response.headers_mut().extend(own_metadata(&headers));
        Ok(response)
    }

    async fn unary_response(&self, reply: Bytes) -> Result<Response, Status> {
        if reply.len() > WHOLE_REPLY_BYTES {
            // Simple clients cannot read a response without a length.
            let length = self.call.json_length(reply.clone()).await?;
            let mut response = as_json(Body::from_stream(self.call.reply_to_pieces(reply)));
            response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
            return Ok(response);
        }
        let text = self.call.convert_reply(reply).await?;
        Ok(as_json(Body::from(text)))
    }

    async fn server_stream(
        &self,
        metadata: MetadataMap,
        body: (Body, BufferedBytes),
    ) -> Result<Response, Status> {
        let message = self.only_message(body).await?;
        let replies = self.route.channel.server_stream(self.call.path(), metadata, message).await?;
        Ok(as_stream(lines::reply_lines(self.call.clone(), replies, None).await?))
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
        Ok(as_stream(lines::reply_lines(self.call.clone(), replies, Some(broken)).await?))
    }

    /// Reads the only message of a body. An empty body is a message without fields.
    async fn only_message(&self, (body, kept): (Body, BufferedBytes)) -> Result<bytes::Bytes, Status> {
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(lines::unreadable)?;
            if bytes.len() + chunk.len() > self.route.bytes_max {
                drop(bytes);
                discard(chunks, &kept).await;
                return Err((self.route.api.too_large)());
            }
            bytes.extend_from_slice(&chunk);
        }
        let text = if bytes.trim_ascii().is_empty() { Bytes::from_static(b"{}") } else { bytes.into() };
        self.call.convert_request(text, CallSchema::only_request_from_json).await
    }
}

/// Reads the rest of a body that is too large. Many clients read the response only when they have sent everything. If
/// the connection were closed before that, they could not know that the request was refused.
async fn discard(mut chunks: BodyDataStream, kept: &BufferedBytes) {
    let read_all = async {
        kept.set(0);
        while let Some(Ok(_)) = chunks.next().await {
            kept.set(0);
        }
    };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, read_all).await;
}

fn as_json(body: Body) -> Response {
    let json = HeaderValue::from_static("application/json");
    ([(header::CONTENT_TYPE, json)], body).into_response()
}

/// Returns the response for a stream. Without the header, nginx would hold lines back until its buffer is full.
fn as_stream(lines: Body) -> Response {
    ([("x-accel-buffering", "no")], as_json(lines)).into_response()
}

/// Returns Oarlock's own metadata among the headers of a gRPC response, as HTTP headers.
fn own_metadata(headers: &HeaderMap) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    let own = headers.iter().filter(|(name, _)| name.as_str().starts_with("oarlock-"));
    own.filter_map(|(name, value)| Some((format!("{METADATA_PREFIX}{name}").parse().ok()?, value.clone())))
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
