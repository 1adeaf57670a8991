//! Unary gRPC calls, sent directly over HTTP/2. The benchmark shares the machine with the servers that it measures, so
//! it does without the parts of a gRPC library that cost CPU time: queues in front of the connection, load balancing,
//! boxed bodies. The clients of a thread share one connection, which is reopened after a failure.

use super::{ANSWER_BYTES_MAX, ANSWER_TIMEOUT};
use crate::error::BenchError;
use crate::login;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{Reason, RecvStream};
use http::header::{CONTENT_TYPE, HeaderValue, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Request, StatusCode, Uri};
use prost::Message;
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tonic::Status;

/// Bytes before each message: a compression flag and the length.
const MESSAGE_PREFIX: usize = 5;
/// Bytes that a server may send on a stream before the client has read them.
const STREAM_WINDOW: u32 = 1 << 20;
/// Bytes that a server may send on a connection before the clients have read them.
const CONNECTION_WINDOW: u32 = 8 << 20;

/// A connection that clients of one thread share.
#[derive(Clone)]
pub struct GrpcConnection {
    shared: Rc<SharedConnection>,
}

struct SharedConnection {
    scheme: Scheme,
    authority: Authority,
    current: RefCell<Option<SendRequest<Bytes>>>,
    /// Held while a client connects, so that the other clients wait for the same connection.
    connecting: Mutex<()>,
}

impl GrpcConnection {
    /// Connects to a server.
    pub async fn connect(endpoint: &str) -> Result<Self, BenchError> {
        let bad = || BenchError::BadEndpoint { endpoint: endpoint.to_owned() };
        let uri: Uri = endpoint.parse().map_err(|_| bad())?;
        let parts = uri.into_parts();
        let known = |scheme: &Scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme);
        let scheme = parts.scheme.filter(known).ok_or_else(bad)?;
        let authority = parts.authority.ok_or_else(bad)?;
        let shared =
            SharedConnection { scheme, authority, current: RefCell::new(None), connecting: Mutex::new(()) };
        let grpc = Self { shared: Rc::new(shared) };
        let unanswered = |status: Status| BenchError::Unanswered {
            endpoint: endpoint.to_owned(),
            why: super::status_text(&status),
        };
        grpc.sender().await.map_err(unanswered)?;
        Ok(grpc)
    }

    /// Calls the method at `path`, and returns the answer.
    ///
    /// # Errors
    /// The server's error; `unavailable` if the connection broke; `deadline_exceeded` without an answer
    /// within [`ANSWER_TIMEOUT`].
    pub async fn call<A: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, Status> {
        match tokio::time::timeout(ANSWER_TIMEOUT, self.send_and_receive(path, request)).await {
            Ok(answer) => answer,
            Err(_) => Err(Status::deadline_exceeded(format!("no answer within {ANSWER_TIMEOUT:?}"))),
        }
    }

    async fn send_and_receive<A: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<A, Status> {
        let mut sender = self.sender().await?;
        let broken = |error: h2::Error| self.connection_error(&error);
        poll_fn(|context| sender.poll_ready(context)).await.map_err(broken)?;
        let (response, mut stream) = sender.send_request(self.request(path)?, false).map_err(broken)?;
        stream.send_data(encode(request), true).map_err(broken)?;
        let (head, mut body) = response.await.map_err(broken)?.into_parts();
        if head.status != StatusCode::OK {
            return Err(Status::unavailable(format!("HTTP status {}", head.status)));
        }
        check_status(&head.headers)?;
        let message = receive(&mut body).await.map_err(broken)?;
        if let Some(trailers) = body.trailers().await.map_err(broken)? {
            check_status(&trailers)?;
        }
        decode(message)
    }

    fn request(&self, path: &'static str) -> Result<Request<()>, Status> {
        let uri = Uri::builder()
            .scheme(self.shared.scheme.clone())
            .authority(self.shared.authority.clone())
            .path_and_query(PathAndQuery::from_static(path));
        let internal = |error: http::Error| Status::internal(error.to_string());
        let request = Request::post(uri.build().map_err(internal)?)
            .header(TE, HeaderValue::from_static("trailers"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let request = match login::token() {
            Some(token) => request.header("token", token),
            None => request,
        };
        request.body(()).map_err(internal)
    }

    /// Returns the sender of the connection, and connects first if there is none.
    async fn sender(&self) -> Result<SendRequest<Bytes>, Status> {
        if let Some(sender) = self.shared.current.borrow().clone() {
            return Ok(sender);
        }
        let _turn = self.shared.connecting.lock().await;
        if let Some(sender) = self.shared.current.borrow().clone() {
            return Ok(sender);
        }
        let sender = tokio::time::timeout(ANSWER_TIMEOUT, self.open())
            .await
            .map_err(|_| Status::unavailable(format!("no connection within {ANSWER_TIMEOUT:?}")))??;
        *self.shared.current.borrow_mut() = Some(sender.clone());
        Ok(sender)
    }

    async fn open(&self) -> Result<SendRequest<Bytes>, Status> {
        let unavailable = |error: &dyn std::error::Error| Status::unavailable(error.to_string());
        let (host, is_secure) = (self.shared.authority.host(), self.shared.scheme == Scheme::HTTPS);
        let usual = if is_secure { 443 } else { 80 };
        let address = format!("{host}:{}", self.shared.authority.port_u16().unwrap_or(usual));
        let socket = TcpStream::connect(address).await.map_err(|error| unavailable(&error))?;
        socket.set_nodelay(true).map_err(|error| unavailable(&error))?;
        if !is_secure {
            return start_http2(socket).await;
        }
        let tls = login::tls().protocols(&["h2"]);
        start_http2(tls.connect(host, socket).await.map_err(|error| unavailable(&error))?).await
    }

    /// Converts an error. If the whole connection failed, and not only one stream, the next call connects
    /// again.
    fn connection_error(&self, error: &h2::Error) -> Status {
        let is_of_stream = error.is_reset() && error.reason() != Some(Reason::NO_ERROR);
        if !is_of_stream {
            self.shared.current.borrow_mut().take();
        }
        Status::unavailable(error.to_string())
    }
}

/// Starts HTTP/2 on a socket.
async fn start_http2<S>(socket: S) -> Result<SendRequest<Bytes>, Status>
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let (sender, connection) = Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .enable_push(false)
        .handshake(socket)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    // Every call on the connection gets its error, so nothing is left to do here.
    tokio::task::spawn_local(async move { drop(connection.await) });
    Ok(sender)
}

/// Encodes a message with its gRPC prefix: compression flag and length.
fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(MESSAGE_PREFIX + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode_raw(&mut frame);
    frame.freeze()
}

/// Decodes a message. It is never compressed, because the client did not offer that.
fn decode<A: Message + Default>(mut frame: Bytes) -> Result<A, Status> {
    if frame.len() < MESSAGE_PREFIX || frame[0] != 0 {
        return Err(Status::internal("the answer is no message of gRPC"));
    }
    frame.advance(MESSAGE_PREFIX);
    A::decode(frame).map_err(|error| Status::internal(error.to_string()))
}

async fn receive(body: &mut RecvStream) -> Result<Bytes, h2::Error> {
    let mut whole = Bytes::new();
    let mut parts = BytesMut::new();
    while let Some(part) = body.data().await {
        let part = part?;
        body.flow_control().release_capacity(part.len())?;
        if parts.len() + whole.len() + part.len() > ANSWER_BYTES_MAX {
            return Err(Reason::FRAME_SIZE_ERROR.into());
        }
        match (whole.is_empty(), parts.is_empty()) {
            (true, true) => whole = part,
            // Most answers come in one part, which is not copied.
            _ => {
                if let [_, a, b, c, d, ..] = whole[..] {
                    parts.reserve(
                        ANSWER_BYTES_MAX.min(MESSAGE_PREFIX + u32::from_be_bytes([a, b, c, d]) as usize),
                    );
                }
                parts.extend_from_slice(&std::mem::take(&mut whole));
                parts.extend_from_slice(&part);
            }
        }
    }
    Ok(if parts.is_empty() { whole } else { parts.freeze() })
}

/// Returns the status in headers or trailers as an error, if it is one.
fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != tonic::Code::Ok => Err(status),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::etcd::mvccpb::KeyValue;

    fn record() -> KeyValue {
        KeyValue { key: "k".into(), value: vec![7; 300].into(), ..Default::default() }
    }

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let frame = encode(&record());
        assert_eq!(frame[..MESSAGE_PREFIX], [0, 0, 0, 1, 50]);
        assert_eq!(decode::<KeyValue>(frame).expect("it is one"), record());
    }

    #[test]
    fn what_is_no_message_is_told() {
        for bad in [&b""[..], b"\0\0\0", b"\x01\0\0\0\0", b"\0\0\0\0\x01\xff"] {
            let status = decode::<KeyValue>(Bytes::copy_from_slice(bad)).expect_err("it is none");
            assert_eq!(status.code(), tonic::Code::Internal, "{bad:?}");
        }
    }

    #[test]
    fn a_status_of_failure_is_an_error() {
        let with = |code: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-status", HeaderValue::from_static(code));
            headers.insert("grpc-message", HeaderValue::from_static("no%20leader"));
            check_status(&headers)
        };
        assert!(with("0").is_ok() && check_status(&HeaderMap::new()).is_ok());
        let status = with("14").expect_err("it failed");
        assert_eq!((status.code(), status.message()), (tonic::Code::Unavailable, "no leader"));
    }

    #[tokio::test]
    async fn what_is_no_server_is_named_and_silence_is_told() {
        for bad in ["ftp://127.0.0.1:1", "127.0.0.1", "http://"] {
            let refusal = GrpcConnection::connect(bad).await.err().expect("no such server");
            assert!(matches!(refusal, BenchError::BadEndpoint { .. }), "{refusal}");
        }
        let refusal = GrpcConnection::connect("http://127.0.0.1:1").await.err().expect("nobody listens");
        assert!(refusal.to_string().starts_with("cannot reach http://127.0.0.1:1: "), "{refusal}");
    }
}
