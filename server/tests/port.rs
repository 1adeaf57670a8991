//! Tests of the client port at the level of HTTP/2 frames. Calls that are served within the connection's task must look
//! to clients exactly like those that the router serves.

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::join_all;
use h2::client::SendRequest;
use http::{HeaderMap, Method, Request, StatusCode};
use oarlock_base::config::{Config, Settings};
use oarlock_base::net::ports;
use oarlock_proto::etcd::etcdserverpb::{
    AuthEnableRequest, AuthEnableResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, AuthenticateRequest, AuthenticateResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveRequest, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use oarlock_proto::v1;
use oarlock_server::start::RunningServer;
use oarlock_wait::{eventually, finished};
use prost::Message;
use slog::{Logger, o};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::{Code, Status};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// Starts a cluster of one member with its data in this directory.
async fn start(dir: &tempfile::TempDir) -> RunningServer {
    let peer = ports::free(1)[0];
    let settings = Settings {
        name: Some("n0".into()),
        data_dir: Some(dir.path().join("n0").to_str().expect("a plain path").into()),
        initial_cluster: Some(format!("n0=http://127.0.0.1:{peer}")),
        listen_client_urls: Some("http://127.0.0.1:0".into()),
        listen_peer_urls: Some(format!("http://127.0.0.1:{peer}")),
        heartbeat_interval: Some(50),
        // A stall of the machine changes no leader.
        election_timeout: Some(10_000),
        reserve_disk_bytes: Some(1 << 20),
        ..Settings::default()
    };
    let config = Config::from_settings(settings, |_| false);
    let logger = Logger::root(slog::Discard, o!());
    RunningServer::start(&config.expect("good settings"), &logger).await.expect("started")
}

async fn stop(mut member: RunningServer) {
    member.node.shut_down();
    let ending = finished("the member stops", member.node.ended()).await;
    member.close(ending).await;
}

async fn connect(address: SocketAddr) -> SendRequest<Bytes> {
    let socket = TcpStream::connect(address).await.expect("connected");
    // Other clients have no such limit: by default, h2 takes hundreds of short responses at once for an attack.
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(1 << 20).data_frame_budget(64 << 20);
    let (client, connection) = builder.handshake(socket).await.expect("HTTP/2");
    tokio::spawn(connection);
    client.ready().await.expect("ready")
}

fn request(path: &str) -> Request<()> {
    let request = Request::builder().method(Method::POST).uri(format!("http://port{path}"));
    request.header("content-type", "application/grpc").header("te", "trailers").body(()).expect("good")
}

fn frame(message: &impl Message) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(message.encoded_len() as u32);
    message.encode(&mut frame).expect("room");
    frame.freeze()
}

fn put(key: &str, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() }
}

/// Response to a gRPC call.
#[derive(Debug, PartialEq)]
struct CallResponse {
    body: Bytes,
    /// Trailers, or the headers of a response that has no body.
    end: HeaderMap,
}

impl CallResponse {
    fn status(&self) -> Status {
        Status::from_header_map(&self.end).expect("every answer tells how it ended")
    }

    /// Returns the code and the message of the status.
    fn refusal(&self) -> (Code, String) {
        (self.status().code(), self.status().message().to_owned())
    }

    fn message<M: Message + Default>(&self) -> M {
        assert_eq!(self.status().code(), Code::Ok, "{self:?}");
        assert_eq!(self.body[..5], frame_head(self.body.len() - 5));
        M::decode(&self.body[5..]).expect("the message")
    }
}

fn frame_head(length: usize) -> [u8; 5] {
    let [a, b, c, d] = (length as u32).to_be_bytes();
    [0, a, b, c, d]
}

/// Makes a call whose body is sent in these parts, one after the other.
async fn call(client: &SendRequest<Bytes>, request: Request<()>, parts: &[Bytes]) -> CallResponse {
    let mut client = client.clone().ready().await.expect("the connection holds");
    let (response, mut stream) = client.send_request(request, false).expect("sent");
    for (at, part) in parts.iter().enumerate() {
        // Sending fails once the server has refused the earlier parts.
        let _ = stream.send_data(part.clone(), at + 1 == parts.len());
        tokio::task::yield_now().await;
    }
    answer(response).await
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    finished("the member answers", work).await
}

/// Reads a whole response. Each part has its own timeout, because a long response takes long on a busy machine.
async fn answer(
    response: impl Future<Output = Result<http::Response<h2::RecvStream>, h2::Error>>,
) -> CallResponse {
    let (head, mut stream) = in_time(response).await.expect("an answer").into_parts();
    assert_eq!(head.status, StatusCode::OK);
    assert_eq!(head.headers["content-type"], "application/grpc");
    let mut body = BytesMut::new();
    while let Some(part) = in_time(stream.data()).await {
        let part = part.expect("whole");
        stream.flow_control().release_capacity(part.len()).expect("that much came");
        body.put(part);
    }
    let trailers = in_time(stream.trailers()).await.expect("whole");
    CallResponse { body: body.freeze(), end: trailers.unwrap_or(head.headers) }
}

/// Makes a call of the native API twice: served within the connection's task, and by the router, which an unusual
/// `content-type` selects. Clients must not see a difference.
async fn either_way(
    client: &SendRequest<Bytes>,
    path: &str,
    token: Option<&str>,
    body: Bytes,
) -> CallResponse {
    let ask = async |kind: &str| {
        let mut request = request(path);
        request.headers_mut().insert("content-type", kind.parse().expect("printable"));
        if let Some(token) = token {
            request.headers_mut().insert("token", token.parse().expect("printable"));
        }
        let mut answer = call(client, request, std::slice::from_ref(&body)).await;
        // The router's layers add a date.
        answer.end.remove("date");
        answer.body = without_log_time(&answer.body);
        answer
    };
    // The log may grow between the two calls, and response headers contain its position.
    let mut differing = None;
    for _ in 0..10 {
        let (fast, routed) = (ask("application/grpc").await, ask("application/grpc; routed").await);
        if fast == routed {
            return fast;
        }
        differing = Some((fast, routed));
    }
    panic!("{path} is answered in two ways: {differing:?}");
}

/// The first field of every response of the native API.
#[derive(Message)]
struct WithHeader {
    #[prost(message, tag = "1")]
    header: Option<v1::Header>,
}

/// Replaces the log time in a framed response, which differs from call to call, by a fixed time of the same length.
fn without_log_time(body: &Bytes) -> Bytes {
    let header = body.get(5..).and_then(|message| WithHeader::decode(message).ok()?.header);
    let log_time_ms = header.unwrap_or_default().log_time_ms;
    let field = v1::Header { log_time_ms, ..v1::Header::default() }.encode_to_vec();
    let mut body = body.to_vec();
    if !field.is_empty() {
        let start = body.windows(field.len()).position(|bytes| bytes == field).expect("it was decoded");
        body[start + 1..start + field.len() - 1].fill(0x80);
    }
    body.into()
}

/// Waits until the member is leader.
async fn settle(client: &SendRequest<Bytes>) {
    eventually("the member is elected", async || {
        call(client, request(PUT), &[frame(&put("/settled", "1"))]).await.status().code() == Code::Ok
    })
    .await;
}

async fn get(client: &SendRequest<Bytes>, key: &str) -> RangeResponse {
    let range = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
    call(client, request(RANGE), &[frame(&range)]).await.message()
}

async fn calls_are_answered(client: &SendRequest<Bytes>) {
    // Larger than an HTTP/2 frame and the client's window.
    let large = put("/large", vec![7; 300_000]);
    let answer = call(client, request(PUT), &[frame(&large)]).await.message::<PutResponse>();
    assert!(answer.header.expect("every answer has one").revision > 1);
    let found = get(client, "/large").await;
    assert_eq!((found.count, &found.kvs[0].value), (1, &large.value));
    let bytes = frame(&put("/cut", "by bytes"));
    let parts: Vec<Bytes> = (0..bytes.len()).map(|at| bytes.slice(at..=at)).collect();
    call(client, request(PUT), &parts).await.message::<PutResponse>();
    assert_eq!(get(client, "/cut").await.kvs[0].value, "by bytes");
}

async fn bad_calls_are_refused(client: &SendRequest<Bytes>) {
    let of = |code, text: &str| (code, text.to_owned());
    let refused = call(client, request(PUT), &[frame(&put("", "1"))]).await;
    assert_eq!(refused.refusal(), of(Code::InvalidArgument, "etcdserver: key is not provided"));
    let large = call(client, request(PUT), &[frame(&put("/k", vec![1; 1_700_000]))]).await;
    assert_eq!(large.refusal(), of(Code::InvalidArgument, "etcdserver: request is too large"));
    let huge = call(client, request(PUT), &[frame(&put("/k", vec![1; 3_000_000]))]).await;
    let text = "grpc: received message larger than max (3000009 vs. 2097152)";
    assert_eq!(huge.refusal(), of(Code::ResourceExhausted, text));
    let malformed = call(client, request(PUT), &[Bytes::from_static(&[0, 0, 0, 0, 1, 0xff])]).await;
    assert_eq!(malformed.status().code(), Code::Internal, "{malformed:?}");
    let short = call(client, request(PUT), &[Bytes::from_static(&[0, 0, 0, 0, 9, 1])]).await;
    assert_eq!(short.refusal(), of(Code::Internal, "Unexpected EOF decoding stream."));
    let none = call(client, request(PUT), &[Bytes::new()]).await;
    assert_eq!(none.refusal(), of(Code::Internal, "Missing request message."));
    let unknown = call(client, request("/etcdserverpb.KV/Guess"), &[frame(&put("/k", "1"))]).await;
    assert_eq!(unknown.status().code(), Code::Unimplemented, "{unknown:?}");
    let mut packed = request(PUT);
    packed.headers_mut().insert("grpc-encoding", "gzip".parse().expect("printable"));
    let packed = call(client, packed, &[frame(&put("/k", "1"))]).await;
    assert_eq!(packed.status().code(), Code::Unimplemented, "the router answers it: {packed:?}");
}

async fn cancelled_calls_disturb_nobody(client: &SendRequest<Bytes>) {
    for whole in [false, true] {
        for path in [PUT, "/oarlock.v1.Kv/Put", "/etcdserverpb.Lease/LeaseLeases"] {
            let mut client = client.clone().ready().await.expect("the connection holds");
            let (response, mut stream) = client.send_request(request(path), false).expect("sent");
            stream.send_data(frame(&put("/cancelled", "1")), whole).expect("sent");
            stream.send_reset(h2::Reason::CANCEL);
            drop(response);
        }
    }
    assert_eq!(get(client, "/settled").await.count, 1);
}

async fn many_calls_share_a_connection(client: &SendRequest<Bytes>) {
    let puts = (0..200).map(|number| async move {
        let key = format!("/many/{number:03}");
        call(client, request(PUT), &[frame(&put(&key, key.clone()))]).await.message::<PutResponse>();
        let found = get(client, &key).await;
        assert_eq!(found.kvs[0].value, key, "answers do not get mixed up");
    });
    join_all(puts).await;
    let (key, range_end) = ("/many/".into(), "/many0".into());
    let all = RangeRequest { key, range_end, ..RangeRequest::default() };
    let all: RangeResponse = call(client, request(RANGE), &[frame(&all)]).await.message();
    assert_eq!(all.count, 200);
}

fn range(key: &str) -> v1::RangeRequest {
    let range = v1::KeyRange { key: key.to_owned().into(), range_end: Bytes::new() };
    v1::RangeRequest { range: Some(range), ..Default::default() }
}

/// Write options with an idempotency key: a repeated write has no effect and gets the first response.
fn named(name: &str) -> Option<v1::WriteOptions> {
    let key = v1::IdempotencyKey { key: name.to_owned().into(), retain_ms: 60_000 };
    Some(v1::WriteOptions { idempotency: Some(key), ..Default::default() })
}

async fn native_calls_are_answered(client: &SendRequest<Bytes>) {
    let put = |name: &str| {
        let (key, value) = ("/native".into(), vec![7; 2_000].into());
        v1::PutRequest { key, value, options: named(name), ..Default::default() }
    };
    call(client, request("/oarlock.v1.Kv/Put"), &[frame(&put("once"))]).await.message::<v1::PutResponse>();
    let again = either_way(client, "/oarlock.v1.Kv/Put", None, frame(&put("once"))).await;
    assert!(again.message::<v1::PutResponse>().header.expect("every answer has one").repeated);
    let found = either_way(client, "/oarlock.v1.Kv/Range", None, frame(&range("/native"))).await;
    let found: v1::RangeResponse = found.message();
    assert_eq!((found.records.len(), found.records[0].value.len()), (1, 2_000));
    let token = found.records[0].create_revision;
    let guard = v1::Guard { token, ..guard_of("/native") };
    let check = v1::CheckTokenRequest { guard: Some(guard), ..Default::default() };
    let check = either_way(client, "/oarlock.v1.Kv/CheckToken", None, frame(&check)).await;
    assert!(check.message::<v1::CheckTokenResponse>().current);
    let of = v1::get_outcome_request::Of::IdempotencyKey("once".into());
    let outcome = v1::GetOutcomeRequest { of: Some(of), ..Default::default() };
    let outcome = either_way(client, "/oarlock.v1.Kv/GetOutcome", None, frame(&outcome)).await;
    assert!(outcome.message::<v1::GetOutcomeResponse>().known);
    let then = vec![v1::Op { op: Some(v1::op::Op::Range(range("/native"))) }];
    let txn = v1::TxnRequest { txn: Some(v1::Txn { then, ..Default::default() }), ..Default::default() };
    let txn = either_way(client, "/oarlock.v1.Kv/Txn", None, frame(&txn)).await;
    assert_eq!(txn.message::<v1::TxnResponse>().result.expect("it has one").results.len(), 1);
    let delete = v1::DeleteRequest { range: range("/native").range, ..Default::default() };
    let delete = call(client, request("/oarlock.v1.Kv/Delete"), &[frame(&delete)]).await;
    assert_eq!(delete.message::<v1::DeleteResponse>().deleted, 1);
    let open = v1::OpenSessionRequest { timeout_ms: 60_000, ..Default::default() };
    let session = call(client, request("/oarlock.v1.Sessions/Open"), &[frame(&open)]).await;
    let session = session.message::<v1::OpenSessionResponse>().session;
    let alive = v1::KeepAliveRequest { session };
    let alive = call(client, request("/oarlock.v1.Sessions/KeepAlive"), &[frame(&alive)]).await;
    let alive: v1::KeepAliveResponse = alive.message();
    assert!(alive.session == session && alive.valid_for_ms > 0 && alive.header.is_some(), "{alive:?}");
}

fn guard_of(key: &str) -> v1::Guard {
    v1::Guard { scope: Some(v1::guard::Scope::Key(key.to_owned().into())), ..Default::default() }
}

async fn bad_native_calls_are_refused(client: &SendRequest<Bytes>) {
    let put = |key: &str, size: usize| {
        let (key, value) = (key.to_owned().into(), vec![1; size].into());
        frame(&v1::PutRequest { key, value, ..Default::default() })
    };
    let stale =
        v1::WriteOptions { guards: vec![v1::Guard { token: 1, ..guard_of("/none") }], ..Default::default() };
    let fenced = v1::PutRequest { key: "/k".into(), options: Some(stale), ..Default::default() };
    let future = v1::RangeRequest { revision: 1 << 40, ..range("/k") };
    for (call, body, code) in [
        ("Kv/Put", put("", 1), Code::InvalidArgument),
        ("Kv/Put", put("/k", 3_000_000), Code::OutOfRange),
        ("Kv/Put", frame(&fenced), Code::FailedPrecondition),
        ("Kv/Put", Bytes::from_static(&[0, 0, 0, 0, 1, 0xff]), Code::Internal),
        ("Kv/Put", Bytes::new(), Code::Internal),
        ("Kv/Range", frame(&future), Code::OutOfRange),
        ("Kv/Txn", frame(&v1::TxnRequest::default()), Code::InvalidArgument),
        ("Kv/CheckToken", frame(&v1::CheckTokenRequest::default()), Code::InvalidArgument),
        ("Kv/GetOutcome", frame(&v1::GetOutcomeRequest::default()), Code::InvalidArgument),
        ("Kv/Delete", frame(&v1::DeleteRequest::default()), Code::InvalidArgument),
        ("Sessions/KeepAlive", frame(&v1::KeepAliveRequest { session: 0 }), Code::InvalidArgument),
        ("Sessions/KeepAlive", frame(&v1::KeepAliveRequest { session: 99 }), Code::NotFound),
    ] {
        let refused = either_way(client, &format!("/oarlock.v1.{call}"), None, body).await;
        assert_eq!(refused.status().code(), code, "{call}: {refused:?}");
    }
}

/// Turns authentication on. Later calls need a token.
async fn native_calls_are_for_those_who_may(client: &SendRequest<Bytes>) {
    let auth = |call: &str| request(&format!("/etcdserverpb.Auth/{call}"));
    let (name, password) = ("root".to_owned(), "secret".to_owned());
    let add = AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    call(client, auth("UserAdd"), &[frame(&add)]).await.message::<AuthUserAddResponse>();
    let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    call(client, auth("UserGrantRole"), &[frame(&grant)]).await.message::<AuthUserGrantRoleResponse>();
    call(client, auth("AuthEnable"), &[frame(&AuthEnableRequest {})]).await.message::<AuthEnableResponse>();
    let log_in = frame(&AuthenticateRequest { name, password });
    let token = call(client, auth("Authenticate"), &[log_in]).await.message::<AuthenticateResponse>().token;
    for (token, code) in [
        (None, Code::PermissionDenied),
        (Some("forged"), Code::PermissionDenied),
        (Some(token.as_str()), Code::Ok),
    ] {
        let read = either_way(client, "/oarlock.v1.Kv/Range", token, frame(&range("/settled"))).await;
        assert_eq!(read.status().code(), code, "{token:?}: {read:?}");
    }
}

async fn plain_http(address: SocketAddr) -> String {
    let mut socket = TcpStream::connect(address).await.expect("connected");
    let request = b"GET /version HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n";
    socket.write_all(request).await.expect("sent");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.expect("an answer");
    response
}

async fn speak(client: &SendRequest<Bytes>, address: SocketAddr) {
    calls_are_answered(client).await;
    bad_calls_are_refused(client).await;
    native_calls_are_answered(client).await;
    bad_native_calls_are_refused(client).await;
    cancelled_calls_disturb_nobody(client).await;
    many_calls_share_a_connection(client).await;
    assert!(plain_http(address).await.contains("etcdserver"), "HTTP/1 on the same port");
    let version = Request::get("http://port/version").body(()).expect("good");
    let mut client = client.clone().ready().await.expect("the connection holds");
    let (response, _) = client.send_request(version, true).expect("sent");
    let (head, mut body) = response.await.expect("an answer").into_parts();
    assert_eq!(
        (head.status, &head.headers["content-type"]),
        (StatusCode::OK, &"application/json".parse().expect("printable"))
    );
    let text = body.data().await.expect("a body").expect("whole");
    assert_eq!(head.headers["content-length"], text.len().to_string());
}

#[tokio::test]
async fn the_port_speaks_to_every_kind_of_client() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let member = start(&dir).await;
    let address = member.client_addresses[0];
    let client = connect(address).await;
    settle(&client).await;
    speak(&client, address).await;
    native_calls_are_for_those_who_may(&client).await;
    stop(member).await;
}

/// Writes until the connection accepts no more requests, and returns the number of writes. Each accepted write must
/// succeed.
async fn write_until_told(client: SendRequest<Bytes>, writer: usize) -> usize {
    for count in 0.. {
        let Ok(mut client) = client.clone().ready().await else { return count };
        let Ok((response, mut stream)) = client.send_request(request(PUT), false) else { return count };
        let _ = stream.send_data(frame(&put(&format!("/{writer}"), "1")), true);
        match in_time(response).await {
            Ok(response) => {
                let answered = answer(std::future::ready(Ok(response))).await;
                assert_eq!(answered.status().code(), Code::Ok, "write {count}: {answered:?}");
            }
            // The member has announced the last request that it accepts, and this one came later.
            Err(error) => {
                assert!(error.is_go_away() && error.is_remote(), "write {count}: {error}");
                assert_eq!(error.reason(), Some(h2::Reason::NO_ERROR), "write {count}");
                return count;
            }
        }
    }
    unreachable!("the member stops")
}

/// Stops a member that has a watch and busy writers, whose connections are at least `age` old. Returns how long the stop
/// took.
async fn stop_under_load(age: Duration) -> Duration {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut member = start(&dir).await;
    let address = member.client_addresses[0];
    let client = connect(address).await;
    settle(&client).await;
    let mut watcher = connect(address).await;
    let (_watch, _open) = watcher.send_request(request("/etcdserverpb.Watch/Watch"), false).expect("sent");
    let mut writers = Vec::new();
    for writer in 0..20 {
        writers.push(tokio::spawn(write_until_told(connect(address).await, writer)));
    }
    for writer in 0..writers.len() {
        eventually("the writer has begun", async || get(&client, &format!("/{writer}")).await.count == 1)
            .await;
    }
    tokio::time::sleep(age).await;

    let begun = std::time::Instant::now();
    let ending = member.stop().await;
    let took = begun.elapsed();

    for writer in writers {
        assert!(writer.await.expect("every write was done") > 0);
    }
    assert!(TcpStream::connect(address).await.is_err(), "it takes nobody in any more");
    member.close(ending).await;
    took
}

#[tokio::test]
async fn a_planned_stop_finishes_what_was_begun() {
    stop_under_load(Duration::ZERO).await;
}

#[tokio::test]
#[ignore = "needs a quiet machine"]
async fn a_planned_stop_does_not_wait_for_a_watch() {
    let took = stop_under_load(Duration::from_millis(1200)).await;
    // A stop that waited for the watch would take three seconds.
    assert!(took < Duration::from_millis(2500), "{took:?}");
}

#[tokio::test]
async fn a_burst_of_small_messages_is_answered() {
    const MESSAGES: usize = 60_000;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let member = start(&dir).await;
    let client = connect(member.client_addresses[0]).await;
    settle(&client).await;
    let grant = frame(&LeaseGrantRequest { ttl: 600, id: 7 });
    call(&client, request("/etcdserverpb.Lease/LeaseGrant"), &[grant]).await.message::<LeaseGrantResponse>();
    let mut ready = client.clone().ready().await.expect("the connection holds");
    let keep_alive = request("/etcdserverpb.Lease/LeaseKeepAlive");
    let (response, mut stream) = ready.send_request(keep_alive, false).expect("sent");
    let message = frame(&LeaseKeepAliveRequest { id: 7 });
    for _ in 0..MESSAGES {
        stream.send_data(message.clone(), false).expect("sent");
    }
    stream.send_data(Bytes::new(), true).expect("sent");
    let answered = answer(response).await;
    let (mut count, mut rest) = (0, &answered.body[..]);
    while let Some((head, more)) = rest.split_at_checked(5) {
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        (count, rest) = (count + 1, &more[length..]);
    }
    assert_eq!((count, answered.status().code()), (MESSAGES, Code::Ok));
    stop(member).await;
}

/// Returns the timer that the system runs for a connection (`/proc/net/tcp`, sixth column).
fn timer(server: SocketAddr, client: SocketAddr) -> Option<String> {
    let hex = |address: SocketAddr| format!("0100007F:{:04X}", address.port());
    let table = std::fs::read_to_string("/proc/net/tcp").expect("Linux tells");
    let fields = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let mut found = fields.filter(|fields| fields[1] == hex(server) && fields[2] == hex(client));
    found.next().map(|fields| fields[5].to_owned())
}

#[tokio::test]
async fn the_system_looks_after_silent_connections() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let member = start(&dir).await;
    let server = member.client_addresses[0];
    let client = TcpStream::connect(server).await.expect("connected");
    let client = client.local_addr().expect("bound");
    // 02 is the keep-alive timer. The remaining time follows in hundredths of a second.
    let is_set = async || timer(server, client).is_some_and(|timer| timer.starts_with("02:"));
    eventually("the connection has a timer", is_set).await;
    let left = timer(server, client).expect("still connected");
    let left = u64::from_str_radix(&left[3..], 16).expect("a number");
    assert!((2_000..=3_000).contains(&left), "{left}");
    stop(member).await;
}
