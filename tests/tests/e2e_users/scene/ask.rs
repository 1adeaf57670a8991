//! Makes a single call through one API, and returns the answer.

use super::routes::gateway_paths;
use super::{Caller, signed};
use bytes::{Buf, BufMut, Bytes};
use futures::StreamExt;
use oarlock_proto::v1;
use oarlock_test_cluster::{MemberProcess, PATIENCE};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::Service;
use tonic::codegen::http::{self, HeaderValue, header::CONTENT_TYPE};
use tonic::transport::Channel;

/// Time without a message after which a call counts as open.
const QUIET: Duration = Duration::from_millis(200);

/// API and encoding of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// gRPC as clients use it. The connection's own task serves the most frequent calls.
    Grpc,
    /// gRPC with parameters in the content type, which disables that fast path.
    Ordinary,
    /// JSON over HTTP.
    Json,
}

impl Door {
    /// Makes a call with this message on each of its paths. For each path, returns the first refusal, or the last
    /// answer if there was none.
    pub async fn ask(
        self,
        member: &MemberProcess,
        caller: &Caller,
        (method, json): (&MethodDescriptor, &str),
        is_refused: bool,
    ) -> Vec<String> {
        let quiet = if is_refused { PATIENCE } else { QUIET };
        let mut answers = Vec::new();
        if self == Self::Json {
            for path in json_paths(method) {
                answers.push(http(member, caller, ("POST", &path), json, quiet).await);
            }
        } else {
            let channel = member.channel_with(caller.tls.as_ref()).await.expect("it listens");
            let channel = Typed { channel, is_ordinary: self == Self::Ordinary };
            answers.push(grpc(channel, caller, method, json, quiet).await);
        }
        for answer in &mut answers {
            if method.name() == "LeaseKeepAlive" && !answer.contains("TTL") {
                answer.push_str(": permission denied, in etcd's way");
            }
        }
        answers
    }
}

/// Returns whether an answer reports a missing permission.
pub fn is_refusal(text: &str) -> bool {
    let words =
        ["permission denied", "user name is empty", "invalid auth token", "log in first", "log in again"];
    words.iter().any(|words| text.contains(words))
}

/// Returns whether an answer has a native error that asks for a login.
pub fn needs_login(text: &str) -> bool {
    ["\"needs_login\":true", "\"needsLogin\":true"].iter().any(|field| text.contains(field))
}

/// Returns all calls in the protobuf schemas.
pub fn methods() -> Vec<MethodDescriptor> {
    let pool = DescriptorPool::decode(oarlock_proto::DESCRIPTORS).expect("the schemas are readable");
    pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect()
}

pub fn path(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

/// Returns the paths at which a call can be made in JSON.
fn json_paths(method: &MethodDescriptor) -> Vec<String> {
    static PATHS: LazyLock<BTreeMap<(String, String), Vec<String>>> = LazyLock::new(gateway_paths);
    let call = (method.parent_service().full_name().to_owned(), method.name().to_owned());
    PATHS.get(&call).into_iter().flatten().cloned().chain(application_path(method)).collect()
}

/// Returns the path below `/v1/api` that a call must have, if it is one of those for applications.
pub fn application_path(method: &MethodDescriptor) -> Option<String> {
    let (service, _) = method.full_name().strip_prefix("oarlock.v1.")?.split_once('.')?;
    let is_offered = match (service, method.name()) {
        ("Sessions", name) => name != "Stream",
        ("Kv" | "Watch" | "Locks" | "Pools" | "Identity", _)
        | ("Auth", "Login")
        | ("Cluster", "ListMembers")
        | ("Sites", "WaitUntilCovered") => true,
        _ => false,
    };
    is_offered.then(|| format!("/v1/api/{service}/{}", method.name()))
}

/// Returns the message of a status, and `needs_login` from its details as JSON has it.
fn describe(status: &Status) -> String {
    let details = status
        .metadata()
        .get_bin("oarlock-error-bin")
        .map(|details| v1::Error::decode(details.to_bytes().expect("base64")).expect("an error"));
    format!("{} \"needs_login\":{}", status.message(), details.is_some_and(|error| error.needs_login))
}

async fn grpc(
    channel: Typed,
    caller: &Caller,
    method: &MethodDescriptor,
    json: &str,
    quiet: Duration,
) -> String {
    let mut text = serde_json::Deserializer::from_str(json);
    let message = DynamicMessage::deserialize(method.input(), &mut text).expect(json);
    let message = Bytes::from(message.encode_to_vec());
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.expect("it listens");
    // A client stream remains open, because the server may answer its first message. Other requests end before the
    // answer.
    let more = if method.is_client_streaming() {
        futures::stream::pending().boxed()
    } else {
        futures::stream::empty().boxed()
    };
    let request = signed(futures::stream::iter([message]).chain(more), caller.token.as_deref());
    let path = format!("/{}", path(method)).parse().expect("a path");
    let mut last = "nothing".to_owned();
    let talk = async {
        let mut replies = match grpc.streaming(request, path, Encoded).await {
            Ok(replies) => replies.into_inner(),
            Err(status) => return last = describe(&status),
        };
        while !is_refusal(&last) {
            match replies.message().await {
                Ok(Some(reply)) => {
                    let reply = DynamicMessage::decode(method.output(), reply).expect("as described");
                    last = serde_json::to_string(&reply).expect("plain data");
                }
                Ok(None) => return,
                Err(status) => last = describe(&status),
            }
        }
    };
    let _ = tokio::time::timeout(quiet, talk).await;
    last
}

/// Sends a request over HTTP/1.1, and reads the response until a refusal, the end, or silence.
pub async fn http(
    member: &MemberProcess,
    caller: &Caller,
    (method, path): (&str, &str),
    body: &str,
    quiet: Duration,
) -> String {
    let token = caller.token.iter().map(|token| format!("authorization: {token}\r\n")).collect::<String>();
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{token}content-length: {length}\r\n\r\n{body}"
    );
    let socket = TcpStream::connect(("127.0.0.1", member.options.client_port)).await.expect("it listens");
    let mut said = Vec::new();
    let talked = match &caller.tls {
        Some(tls) => {
            let stream = tls.connect("127.0.0.1", socket).await.expect("its certificate is believed");
            tokio::time::timeout(quiet, talk(stream, &request, &mut said)).await
        }
        None => tokio::time::timeout(quiet, talk(socket, &request, &mut said)).await,
    };
    talked.unwrap_or(Ok(())).expect("the connection holds");
    String::from_utf8_lossy(&said).into_owned()
}

async fn talk(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    said: &mut Vec<u8>,
) -> io::Result<()> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let has_whole_refusal = |said: &[u8]| said.ends_with(b"\n") && is_refusal(&String::from_utf8_lossy(said));
    while !has_whole_refusal(said) && stream.read_buf(said).await? > 0 {}
    Ok(())
}

/// A connection that sets the content type of its requests.
struct Typed {
    channel: Channel,
    is_ordinary: bool,
}

impl Service<http::Request<Body>> for Typed {
    type Response = <Channel as Service<http::Request<Body>>>::Response;
    type Error = <Channel as Service<http::Request<Body>>>::Error;
    type Future = <Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if self.is_ordinary {
            let kind = HeaderValue::from_static("application/grpc; charset=utf-8");
            request.headers_mut().insert(CONTENT_TYPE, kind);
        }
        self.channel.call(request)
    }
}

/// Codec that passes encoded messages through unchanged.
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }
    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
