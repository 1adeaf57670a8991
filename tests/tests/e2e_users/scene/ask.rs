//! Makes a single call through one API, and waits for the first answer.

use super::routes::gateway_paths;
use super::{Answer, Caller, PermissionVerdict, Scene, signed};
use bytes::{Buf, BufMut, Bytes};
use futures::StreamExt;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::Service;
use tonic::codegen::http::{self, HeaderValue, header::CONTENT_TYPE};
use tonic::transport::Channel;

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

impl Scene {
    /// Makes a call with this message on each of its paths, and returns the first answer on each.
    pub async fn ask(&self, door: Door, caller: &Caller, called: &str, json: &str) -> Vec<Answer> {
        static METHODS: LazyLock<Vec<MethodDescriptor>> = LazyLock::new(methods);
        let method = METHODS.iter().find(|method| path(method) == called).expect("the schemas have the call");

        let mut answers = Vec::new();
        if door == Door::Json {
            for path in json_paths(method) {
                answers.push(self.http(caller, ("POST", &path), json).await);
            }
        } else {
            let channel =
                self.cluster.members[0].channel_with(caller.tls.as_ref()).await.expect("it listens");
            let channel = Typed { channel, is_ordinary: door == Door::Ordinary };
            answers.push(self.answer_or_silence(grpc(channel, caller, method, json)).await);
        }

        // An error would end the stream for all its leases. So a keep-alive is refused by a response without a time to live.
        if method.name() == "LeaseKeepAlive" {
            for answer in &mut answers {
                if answer.verdict == PermissionVerdict::Permitted && !answer.text.contains("\"TTL\"") {
                    answer.verdict = PermissionVerdict::Refused;
                }
            }
        }
        answers
    }

    /// Sends a request over HTTP/1.1.
    pub async fn http(&self, caller: &Caller, (method, path): (&str, &str), body: &str) -> Answer {
        let token: String = caller.token.iter().map(|token| format!("authorization: {token}\r\n")).collect();
        let head = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{token}");
        let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
        let port = self.cluster.members[0].options.client_port;
        let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");

        let answer = async {
            let answer = match &caller.tls {
                Some(tls) => {
                    let stream = tls.connect("127.0.0.1", socket).await.expect("its certificate is believed");
                    exchange(stream, &request).await
                }
                None => exchange(socket, &request).await,
            };
            answer.unwrap_or_else(|error| Answer {
                verdict: PermissionVerdict::Failed,
                text: error.to_string(),
            })
        };
        self.answer_or_silence(answer).await
    }

    async fn answer_or_silence(&self, answer: impl Future<Output = Answer>) -> Answer {
        // Not a timeout: it is `PATIENCE`, except for a member that a test has paused for good.
        tokio::time::timeout(self.answer_timeout, answer).await.unwrap_or_else(|_| Answer::silence())
    }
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
        ("Kv" | "Watch" | "Locks" | "Pools" | "Queues" | "Registry" | "Jobs" | "Identity", _)
        | ("Departures" | "Leaders" | "Features", _)
        | ("Auth", "Login")
        | ("Cluster", "ListMembers")
        | ("Sites", "WaitUntilCovered") => true,
        _ => false,
    };
    is_offered.then(|| format!("/v1/api/{service}/{}", method.name()))
}

async fn grpc(channel: Typed, caller: &Caller, method: &MethodDescriptor, json: &str) -> Answer {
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

    let mut replies = match grpc.streaming(request, path, Encoded).await {
        Ok(replies) => replies.into_inner(),
        Err(status) => return Answer::of_status(&status),
    };
    loop {
        let reply = match replies.message().await {
            Ok(Some(reply)) => DynamicMessage::decode(method.output(), reply).expect("as described"),
            Ok(None) => return Answer { verdict: PermissionVerdict::Failed, text: "no message".to_owned() },
            Err(status) => return Answer::of_status(&status),
        };
        let reply: Value = serde_json::to_value(&reply).expect("plain data");

        // A session's stream greets every user, before it answers the operation.
        let is_greeting = method.full_name() == "oarlock.v1.Sessions.Stream"
            && reply["items"].is_null()
            && reply["goodbye"].is_null();
        if !is_greeting {
            return Answer::of_message(&reply);
        }
    }
}

/// Sends an HTTP request, and reads the response. Of a stream, it reads only the first line.
async fn exchange(stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> io::Result<Answer> {
    let mut stream = BufReader::new(stream);
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;

    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let status = head[9..12].parse().map_err(io::Error::other)?;

    let mut body = Vec::new();
    if head.contains("transfer-encoding: chunked") {
        while !body.ends_with(b"\n") {
            let mut size = String::new();
            stream.read_line(&mut size).await?;
            let size = u64::from_str_radix(size.trim(), 16).map_err(io::Error::other)?;
            if size == 0 {
                return Err(io::Error::other("the stream has ended without a line"));
            }
            (&mut stream).take(size).read_to_end(&mut body).await?;
            stream.read_line(&mut String::new()).await?;
        }
    } else {
        stream.read_to_end(&mut body).await?;
    }
    Ok(Answer::of_http(status, String::from_utf8_lossy(&body).into_owned()))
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
