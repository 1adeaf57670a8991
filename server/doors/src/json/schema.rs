//! Conversion of messages between JSON and Protobuf, by the compiled-in schemas.
//!
//! In JSON, fields have the names of the schema, 64-bit numbers are strings, bytes are in base64, values of
//! enumerations are names, and fields with their default value are left out. Requests may use everything that
//! Protobuf's JSON mapping allows, and their unknown fields are ignored, except for [`conditions`].

use super::pieces::JsonPieces;
use super::{JsonApi, JsonMethod, SchemaError, conditions, workers};
use axum::BoxError;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use oarlock_base::ledger::{Charge, MemoryUse};
use oarlock_base::net::remote;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde_json::Value;
use tonic::Status;

const REPLY_FORM: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);
/// Size of the largest request or encoded reply that is converted on the thread of its socket.
const SMALL_MESSAGE_BYTES: usize = 8 << 10;
/// Memory of a text, as a multiple of its encoded reply.
const TEXT_FACTOR: usize = 3;

/// Schemas of all gRPC services in this program.
pub(super) struct Schemas {
    pool: DescriptorPool,
}

/// Schema of one gRPC method.
#[derive(Clone)]
pub(super) struct CallSchema {
    /// API that has the method.
    pub(super) api: &'static JsonApi,
    method: MethodDescriptor,
    path: PathAndQuery,
}

impl Schemas {
    pub(super) fn compiled_in() -> Result<Self, SchemaError> {
        let pool = DescriptorPool::decode(oarlock_proto::DESCRIPTORS);
        Ok(Self { pool: pool.map_err(|error| SchemaError(error.to_string()))? })
    }

    pub(super) fn call(
        &self,
        api: &'static JsonApi,
        (_, service, method): JsonMethod,
    ) -> Result<CallSchema, SchemaError> {
        let missing = || SchemaError(format!("they have no {service}.{method}"));
        let described = self.pool.get_service_by_name(service).ok_or_else(missing)?;
        let found = described.methods().find(|found| found.name() == method).ok_or_else(missing)?;
        let path = format!("/{service}/{method}").parse().map_err(|_| missing())?;
        Ok(CallSchema { api, method: found, path })
    }

    /// Returns the `details` of an error in JSON, if the errors of the API have them.
    pub(super) fn error_details(&self, api: &JsonApi, status: &Status) -> Option<Value> {
        error_details(&self.pool, api, status)
    }
}

impl CallSchema {
    /// Returns the path of the method in gRPC.
    pub(super) fn path(&self) -> PathAndQuery {
        self.path.clone()
    }

    pub(super) fn is_client_streaming(&self) -> bool {
        self.method.is_client_streaming()
    }

    pub(super) fn is_server_streaming(&self) -> bool {
        self.method.is_server_streaming()
    }

    /// Checks the parts of an HTTP request before its body.
    ///
    /// # Errors
    /// The query string or a header has a condition, which would be dropped.
    pub(super) fn check_head(&self, uri: &http::Uri, headers: &http::HeaderMap) -> Result<(), Status> {
        conditions::check_query(&self.method.input(), uri.query().unwrap_or_default())?;
        conditions::check_headers(&self.method.input(), headers)
    }

    /// Converts the first message of a text that may go on. Returns the encoded message and the length of its text.
    /// There is no message if the text ends before the message does.
    ///
    /// # Errors
    /// The text is not JSON, does not fit the schema, or has a condition that would be dropped.
    pub(super) fn request_from_json(&self, text: &[u8]) -> Result<(Option<Bytes>, usize), Status> {
        let mut values = serde_json::Deserializer::from_slice(text).into_iter::<serde::de::IgnoredAny>();
        match values.next() {
            None => return Ok((None, 0)),
            Some(Err(error)) if error.is_eof() || ends_within_number(text) => return Ok((None, 0)),
            Some(Err(error)) => return Err(Status::invalid_argument(error.to_string())),
            Some(Ok(_)) => {}
        }
        let taken = values.byte_offset();
        let message = from_json(self.method.input(), &text[..taken])?;
        conditions::check_request(&self.method.input(), &text[..taken])?;
        Ok((Some(message), taken))
    }

    /// Converts the message of a body that has only one. As in etcd, other text may follow it.
    ///
    /// # Errors
    /// The text is not JSON, is incomplete, or does not fit the schema.
    pub(super) fn only_request_from_json(&self, text: &[u8]) -> Result<Bytes, Status> {
        let (message, taken) = self.request_from_json(text)?;
        let message = message.ok_or_else(|| Status::invalid_argument("unexpected end of JSON input"))?;
        conditions::check_trailing_text(&self.method.input(), &text[taken..])?;
        Ok(message)
    }

    /// Runs `convert` on a request's text. A large one goes to the [`workers`], so that it delays no other clients.
    pub(super) async fn convert_request<T: Send + 'static>(
        &self,
        text: Bytes,
        convert: fn(&Self, &[u8]) -> T,
    ) -> T {
        if text.len() <= SMALL_MESSAGE_BYTES {
            return convert(self, &text);
        }
        let call = self.clone();
        workers::run(move || convert(&call, &text)).await
    }

    /// Converts a reply to JSON.
    ///
    /// # Errors
    /// The service's reply does not fit the schema.
    pub(super) fn reply_to_json(&self, reply: Bytes) -> Result<Vec<u8>, Status> {
        to_json(self.method.output(), reply).map_err(|error| (self.api.internal_error)(error.to_string()))
    }

    /// Converts a reply to JSON without delaying other clients. The current client is charged for it meanwhile.
    ///
    /// # Errors
    /// The service's reply does not fit the schema.
    pub(super) async fn convert_reply(&self, reply: Bytes) -> Result<Vec<u8>, Status> {
        if reply.len() <= SMALL_MESSAGE_BYTES {
            return self.reply_to_json(reply);
        }
        let _reply = charge_with_text(&reply);
        let call = self.clone();
        workers::run(move || call.reply_to_json(reply)).await
    }

    /// Returns the length of a large reply in JSON, without keeping the text.
    ///
    /// # Errors
    /// The service's reply does not fit the schema.
    pub(super) async fn json_length(&self, reply: Bytes) -> Result<usize, Status> {
        let _reply = charge_with_text(&reply);
        let pieces = JsonPieces::new(self.method.output(), reply).into_stream();
        let length = pieces.try_fold(0, |length, piece| std::future::ready(Ok(length + piece.len())));
        length.await.map_err(|error| (self.api.internal_error)(error.to_string()))
    }

    /// Converts a large reply piece by piece. The current client is charged for the reply meanwhile.
    pub(super) fn reply_to_pieces(
        &self,
        reply: Bytes,
    ) -> impl Stream<Item = Result<Bytes, BoxError>> + use<> {
        let mut text = remote::account().charge(MemoryUse::Responses, TEXT_FACTOR * reply.len());
        let pieces = JsonPieces::new(self.method.output(), remote::account().until_sent(reply));
        pieces.into_stream().inspect(move |piece| text.release(piece.as_ref().map_or(0, Bytes::len)))
    }

    /// Returns the `details` of an error in JSON, if the errors of the API have them.
    pub(super) fn error_details(&self, status: &Status) -> Option<Value> {
        error_details(self.method.parent_pool(), self.api, status)
    }
}

/// Charges a reply together with its future text. Otherwise many replies would be admitted before any has grown.
fn charge_with_text(reply: &Bytes) -> Charge {
    remote::account().charge(MemoryUse::Responses, (1 + TEXT_FACTOR) * reply.len())
}

fn error_details(pool: &DescriptorPool, api: &JsonApi, status: &Status) -> Option<Value> {
    let error = (api.details?)(status).encode_to_vec();
    let message = DynamicMessage::decode(pool.get_message_by_name("oarlock.v1.Error")?, &error[..]).ok()?;
    message.serialize_with_options(serde_json::value::Serializer, &REPLY_FORM).ok()
}

/// Returns true if a text lacks only further digits to be the beginning of JSON. `serde_json` reports a number that
/// ends after its sign, point or `e` as invalid, and not as incomplete.
fn ends_within_number(text: &[u8]) -> bool {
    if !matches!(text.last(), Some(b'-' | b'+' | b'.' | b'e' | b'E')) {
        return false;
    }
    let continued = serde_json::from_slice::<serde::de::IgnoredAny>(&[text, b"0"].concat());
    continued.err().is_none_or(|error| error.is_eof())
}

/// Converts an encoded message to JSON.
pub(super) fn to_json(kind: MessageDescriptor, message: Bytes) -> Result<Vec<u8>, BoxError> {
    let message = DynamicMessage::decode(kind, message)?;
    let mut text = Vec::new();
    message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &REPLY_FORM)?;
    Ok(text)
}

fn from_json(kind: MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(kind, &mut deserializer, &options)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(message.encode_to_vec().into())
}
