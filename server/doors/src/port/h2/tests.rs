//! Tests of whole connections, through a pipe in memory. The node behind them refuses every request.

use super::frame::encode;
use super::{CallTable, Limit, Services, serve};
use crate::port::memory_budget::{MemoryBudget, MemoryLimits, STREAM_WINDOW, WINDOW_MOST};
use crate::port::unary::{CallStep, Unary, UnaryRequest};
use axum::Router;
use axum::body::Body;
use axum::routing::post;
use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use h2::RecvStream;
use h2::client::{Builder, SendRequest};
use http::{HeaderMap, Request, header};
use oarlock_base::ledger::{Ledger, MemoryUse};
use oarlock_base::net::remote::Remote;
use oarlock_base::net::shutdown::ConnectionShutdown;
use oarlock_base::observe::calls::Calls;
use oarlock_node::core::request::{self, MemberRequest};
use oarlock_node::shell::handle::{Handle, LocalMember};
use oarlock_node::shell::mailbox::MailboxLimits;
use oarlock_proto::etcd::etcdserverpb::{PutRequest, PutResponse, ResponseHeader};
use oarlock_types::Caller;
use oarlock_wait::PATIENCE;
use prost::Message;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

const MIB: usize = 1 << 20;
const A_WHILE: Duration = Duration::from_millis(100);
/// Length that exceeds the windows of a client with default settings.
const LARGE: usize = 300_000;
/// Path of a call to which clients send a stream of messages.
const STREAM: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// Call that responds with the length of the value in the request. The node's reply does not matter.
pub(super) struct Measure(usize);

impl Unary for Measure {
    type Service = ();
    type RequestMessage = PutRequest;
    type ResponseMessage = PutResponse;
    const PATH: &'static str = "/test/Measure";

    fn begin(_: &(), _: &MetadataMap, message: PutRequest) -> Result<UnaryRequest<Self>, Status> {
        Ok(UnaryRequest {
            who: Caller::Anonymous,
            ask: MemberRequest::Status,
            call: Self(message.value.len()),
        })
    }

    fn end(self, _: &(), _: request::RequestResult) -> CallStep<PutResponse> {
        let header = ResponseHeader { revision: self.0 as i64, ..ResponseHeader::default() };
        CallStep::Now(Ok(Response::new(PutResponse { header: Some(header), prev_kv: None })))
    }
}

/// Call that responds with as many bytes as the value in the request says. Takes some time unless that is zero.
struct Give(usize);

impl Unary for Give {
    type Service = ();
    type RequestMessage = PutRequest;
    type ResponseMessage = PutRequest;
    const PATH: &'static str = "/test/Give";

    fn begin(_: &(), _: &MetadataMap, message: PutRequest) -> Result<UnaryRequest<Self>, Status> {
        let bytes = std::str::from_utf8(&message.value).ok().and_then(|text| text.parse().ok());
        let call = Self(bytes.ok_or_else(|| Status::invalid_argument("how many \"bytes\"?"))?);
        Ok(UnaryRequest { who: Caller::Anonymous, ask: MemberRequest::Status, call })
    }

    fn end(self, _: &(), _: request::RequestResult) -> CallStep<PutRequest> {
        let answer = Ok(Response::new(PutRequest { value: vec![7; self.0].into(), ..PutRequest::default() }));
        match self.0 {
            0 => CallStep::Now(answer),
            _ => CallStep::Later(tokio::time::sleep(A_WHILE).map(|()| answer).boxed()),
        }
    }
}

/// Responds with the length of a body.
async fn measure(body: Body) -> String {
    let mut parts = body.into_data_stream();
    let mut length = 0;
    while let Some(part) = parts.next().await {
        match part {
            Ok(part) => length += part.len(),
            Err(error) => return error.to_string(),
        }
    }
    length.to_string()
}

fn services() -> Services {
    // The mailbox has no space, so that the node refuses at once.
    let full = MailboxLimits { requests: 0, ..MailboxLimits::default() };
    Services {
        calls: CallTable::new(Calls::of(oarlock_proto::DESCRIPTORS).expect("the schemas read"))
            .with::<Measure>(&(), Limit::of(8 * MIB))
            .with::<Give>(&(), Limit::of(MIB)),
        router: Router::new()
            .route("/length", post(measure))
            .route("/large", post(|| async { vec![b'x'; LARGE] }))
            .route(STREAM, post(measure)),
        node: Handle::new(LocalMember::default(), full),
    }
}

/// Runs a client on a connection of its own.
async fn connected<F: Future>(
    room: &Arc<MemoryBudget>,
    client: impl FnOnce(SendRequest<Bytes>) -> F,
) -> F::Output {
    // The pipe holds as much as a socket, so that a connection may find a whole burst of requests at once.
    connected_by(&Builder::new(), 8 * MIB, room, client).await
}

/// Runs a client on a connection that has an account in this ledger.
async fn charged<F: Future>(
    ledger: &Arc<Ledger>,
    room: &Arc<MemoryBudget>,
    client: impl FnOnce(SendRequest<Bytes>) -> F,
) -> F::Output {
    let address = [127, 0, 0, 1].into();
    let remote =
        Remote { address, is_secure: false, certificate: None, account: ledger.open_account(address) };
    remote.serve(connected(room, client)).await
}

/// Runs a client with the settings of `builder` on a connection of its own, whose pipe holds `bytes`.
async fn connected_by<F: Future>(
    builder: &Builder,
    bytes: usize,
    room: &Arc<MemoryBudget>,
    client: impl FnOnce(SendRequest<Bytes>) -> F,
) -> F::Output {
    let (near, far) = tokio::io::duplex(bytes);
    let (services, closing) = (services(), ConnectionShutdown::default());
    let served = serve(near, &services, 1000, room, &closing);
    let asked = async {
        let (send, connection) = builder.handshake(far).await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        let done = timeout(PATIENCE, client(send)).await.expect("in time");
        connection.abort();
        done
    };
    tokio::select! {
        biased;
        ended = served => panic!("the connection ended: {ended:?}"),
        done = asked => done,
    }
}

fn request(path: &str, is_grpc: bool, length: usize) -> Request<()> {
    let request = Request::post(format!("http://here{path}"));
    let request = if is_grpc {
        request.header(header::CONTENT_TYPE, "application/grpc")
    } else {
        request.header(header::CONTENT_LENGTH, length)
    };
    request.body(()).expect("good")
}

/// Number of bytes that were sent and not answered: now, and at most.
#[derive(Default)]
struct Underway {
    now: AtomicUsize,
    most: AtomicUsize,
}

/// Sends a request body as fast as the server takes it, and returns the response. With `stops`, the client never ends
/// the body.
async fn send(
    to: &SendRequest<Bytes>,
    request: Request<()>,
    mut body: Bytes,
    stops: bool,
    underway: &Underway,
) -> (HeaderMap, RecvStream) {
    let mut to = to.clone().ready().await.expect("a stream");
    let (answer, mut stream) = to.send_request(request, false).expect("sent");
    let length = body.len();
    while !body.is_empty() {
        stream.reserve_capacity(body.len());
        let room = poll_fn(|context| stream.poll_capacity(context)).await.expect("open").expect("good");
        let part = body.split_to(room.min(body.len()));
        let now = underway.now.fetch_add(part.len(), Relaxed) + part.len();
        underway.most.fetch_max(now, Relaxed);
        stream.send_data(part, body.is_empty() && !stops).expect("taken");
    }
    let (head, answer) = answer.await.expect("an answer").into_parts();
    underway.now.fetch_sub(length, Relaxed);
    (head.headers, answer)
}

async fn text(mut answer: RecvStream) -> String {
    let mut text = Vec::new();
    while let Some(part) = answer.data().await {
        text.extend(part.expect("good"));
    }
    String::from_utf8(text).expect("text")
}

fn large() -> Bytes {
    encode(&PutRequest { value: vec![7; MIB].into(), ..PutRequest::default() }).expect("short")
}

#[tokio::test(start_paused = true)]
async fn more_large_requests_than_there_is_room_for_get_through_one_connection() {
    const COUNT: usize = 100;
    let ledger = Ledger::new(30 * MIB);
    let (body, underway) = (&large(), &Underway::default());
    charged(&ledger, &MemoryBudget::new(MemoryLimits::default()), |to| async move {
        let to = &to;
        let one = |number: usize| async move {
            let is_grpc = number.is_multiple_of(2);
            let path = if is_grpc { Measure::PATH } else { "/length" };
            let request = request(path, is_grpc, body.len());
            let (_, mut answer) = send(to, request, body.clone(), false, underway).await;
            if is_grpc {
                answer.data().await.expect("a message").expect("good");
                let trailers = answer.trailers().await.expect("good").expect("there are some");
                assert_eq!(trailers["grpc-status"], "0");
            } else {
                assert_eq!(text(answer).await, body.len().to_string());
            }
        };
        join_all((0..COUNT).map(one)).await;
    })
    .await;
    let most = underway.most.load(Relaxed);
    let bound = ledger.capacity(MemoryUse::Requests) + COUNT * STREAM_WINDOW as usize + WINDOW_MOST;
    assert!(most <= bound, "{most} bytes at once, and {bound} are allowed");
}

#[tokio::test(start_paused = true)]
async fn a_response_is_charged_while_its_client_does_not_read() {
    let ledger = &Ledger::new(96 * MIB);
    charged(ledger, &MemoryBudget::new(MemoryLimits::default()), |mut to| async move {
        let (response, _) = to.send_request(request("/large", false, 0), true).expect("sent");
        let mut body = response.await.expect("a response").into_body();
        body.data().await.expect("its first part").expect("good");
        assert!(ledger.used(MemoryUse::Responses) >= LARGE);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn clients_that_stop_midway_hold_nobody_up() {
    let patience = Duration::from_millis(100);
    let ledger = Ledger::new(6 * MIB);
    let limits = MemoryLimits { patience, ..MemoryLimits::default() };
    let (room, body) = (&MemoryBudget::new(limits), &large());
    for path in ["/length", Measure::PATH] {
        let stopped = charged(&ledger, room, |to| async move {
            let request = request(path, path == Measure::PATH, body.len());
            let half = body.slice(..MIB / 2);
            let (head, answer) = send(&to, request, half, true, &Underway::default()).await;
            (head, text(answer).await)
        });
        let other = charged(&ledger, room, |to| async move {
            tokio::time::sleep(patience / 2).await;
            let request = request("/length", false, body.len());
            text(send(&to, request, body.clone(), false, &Underway::default()).await.1).await
        });
        let ((head, answer), other) = tokio::join!(stopped, other);
        assert_eq!(other, body.len().to_string());
        match head.get("grpc-status") {
            Some(status) => assert_eq!(status, "8", "{head:?}"),
            None => assert!(answer.contains("came within 100ms"), "{answer}"),
        }
    }
}

#[tokio::test]
#[ignore = "needs a quiet machine"]
async fn bursts_of_the_smallest_messages_are_answered() {
    const COUNT: usize = 60_000;
    connected(&MemoryBudget::new(MemoryLimits::default()), |to| async move {
        let to = &to;
        let one = |_| async move {
            let mut to = to.clone().ready().await.expect("a stream");
            let (answer, mut stream) = to.send_request(request(STREAM, true, 0), false).expect("sent");
            for number in 1..=COUNT {
                stream.send_data(Bytes::from_static(&[0; 5]), number == COUNT).expect("taken");
            }
            text(answer.await.expect("the connection lives").into_body()).await
        };
        for length in join_all((0..6).map(one)).await {
            assert_eq!(length, (5 * COUNT).to_string());
        }
    })
    .await;
}

/// Calls [`Give`], and returns the length of the response or the reason of the refusal.
async fn give(to: &SendRequest<Bytes>, bytes: &str) -> Result<usize, String> {
    let mut to = to.clone().ready().await.map_err(|error| error.to_string())?;
    let sent = to.send_request(request(Give::PATH, true, 0), false);
    let (answer, mut stream) = sent.map_err(|error| error.to_string())?;
    let question = PutRequest { value: bytes.as_bytes().to_vec().into(), ..PutRequest::default() };
    stream.send_data(encode(&question).expect("short"), true).expect("taken");
    let (head, mut answer) = answer.await.map_err(|error| error.to_string())?.into_parts();
    assert_eq!(head.headers[header::CONTENT_TYPE], "application/grpc");
    if let Some(status) = head.headers.get("grpc-status") {
        return Err(format!("{status:?} {:?}", head.headers["grpc-message"]));
    }
    let mut message = Vec::new();
    while let Some(part) = answer.data().await {
        let part = part.expect("good");
        answer.flow_control().release_capacity(part.len()).expect("it was taken");
        message.extend_from_slice(&part);
    }
    assert_eq!(answer.trailers().await.expect("good").expect("there are some")["grpc-status"], "0");
    let message = PutRequest::decode(&message[5..]).expect("whole");
    Ok(message.value.len())
}

#[tokio::test(start_paused = true)]
async fn short_calls_share_the_windows_with_everything_else() {
    let mut narrow = Builder::new();
    narrow.initial_window_size(1_000).max_frame_size(20_000);
    for (builder, socket) in [(&Builder::new(), MIB), (&narrow, MIB), (&narrow, 64)] {
        let large = if socket == 64 { 10_000 } else { LARGE };
        connected_by(builder, socket, &MemoryBudget::new(MemoryLimits::default()), |to| async move {
            let to = &to;
            let one = |number: usize| async move {
                let bytes = [0, 1, 990, large][number % 4];
                assert_eq!(give(to, &bytes.to_string()).await, Ok(bytes));
            };
            let other = |_| async move {
                let request = request("/large", false, 1);
                let (_, mut answer) =
                    send(to, request, Bytes::from_static(b"."), false, &Underway::default()).await;
                let mut length = 0;
                while let Some(part) = answer.data().await {
                    let part = part.expect("good").len();
                    answer.flow_control().release_capacity(part).expect("it was taken");
                    length += part;
                }
                assert_eq!(length, LARGE);
            };
            let others = if socket == 64 { 0 } else { 10 };
            tokio::join!(join_all((0..40).map(one)), join_all((0..others).map(other)));
            let refused = give(to, "many").await.expect_err("no number");
            assert_eq!(refused, "\"3\" \"how%20many%20%22bytes%22%3F\"");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_have_begun_are_answered_when_the_connection_closes() {
    let (near, far) = tokio::io::duplex(MIB);
    let (services, closing, room) =
        (services(), ConnectionShutdown::default(), MemoryBudget::new(MemoryLimits::default()));
    let served = serve(near, &services, 1000, &room, &closing);
    let asked = async {
        let (send, connection) = h2::client::handshake(far).await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        let (first, ()) = tokio::join!(give(&send, "20"), async {
            tokio::time::sleep(A_WHILE / 4).await;
            closing.begin();
        });
        assert_eq!(first, Ok(20));
        connection.await.expect("no panic").expect("closed in order");
    };
    let (served, ()) = timeout(PATIENCE, async { tokio::join!(served, asked) }).await.expect("in time");
    served.expect("closed in order");
}

/// Calls that a client has begun before it learns of the shutdown are answered, however many there are and whenever it
/// comes.
#[tokio::test]
#[ignore = "needs a quiet machine"]
async fn no_call_is_lost_when_a_busy_connection_closes() {
    for delay in 0..60 {
        let (near, far) = tokio::io::duplex(MIB);
        let (services, closing, room) =
            (services(), ConnectionShutdown::default(), MemoryBudget::new(MemoryLimits::default()));
        let served = serve(near, &services, 1000, &room, &closing);
        let asked = async {
            let (send, connection) = h2::client::handshake(far).await.expect("HTTP/2");
            let connection = tokio::spawn(connection);
            assert_eq!(give(&send, "0").await, Ok(0), "it is greeted");
            let caller = |number: usize| {
                let mut to = send.clone();
                async move {
                    while let Ok(ready) = to.clone().ready().await {
                        let bytes = number % 2;
                        assert_eq!(give(&ready, &bytes.to_string()).await, Ok(bytes), "after {delay}");
                        to = ready;
                    }
                }
            };
            tokio::join!(join_all((0..8).map(caller)), async {
                tokio::time::sleep(Duration::from_micros(delay * 300)).await;
                closing.begin();
            });
            drop(send);
            connection.await.expect("no panic").expect("closed in order");
        };
        let (served, ()) = timeout(PATIENCE, async { tokio::join!(served, asked) }).await.expect("in time");
        served.expect("closed in order");
    }
}

/// The node refuses each call at once, and the client does not read the refusals. The paused clock moves only when
/// both sides wait, however slow the machine is.
#[tokio::test(start_paused = true)]
async fn who_reads_no_answers_can_ask_no_more() {
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let (services, closing, room) =
        (services(), ConnectionShutdown::default(), MemoryBudget::new(MemoryLimits::default()));
    let served = serve(near, &services, 1000, &room, &closing);
    let sent = AtomicUsize::new(0);
    let asked = async {
        far.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("it listens");
        for stream in (1_u32..).step_by(2).take(100_000) {
            // Headers: POST, http, the path as text, and the content type. An empty message follows.
            let head = [
                &[0x83, 0x86, 0x04, Give::PATH.len() as u8][..],
                Give::PATH.as_bytes(),
                b"\x0f\x10\x10application/grpc",
            ]
            .concat();
            let number = stream.to_be_bytes();
            let call =
                [&[0, 0, head.len() as u8, 1, 4], &number[..], &head, &[0, 0, 5, 0, 1], &number, &[0; 5]];
            far.write_all(&call.concat()).await.expect("it listens");
            sent.fetch_add(1, Relaxed);
        }
    };
    let stands_still = async {
        tokio::time::sleep(10 * A_WHILE).await;
        let before = sent.load(Relaxed);
        tokio::time::sleep(5 * A_WHILE).await;
        assert_eq!(sent.load(Relaxed), before, "calls are still taken");
        assert!(before > 100, "{before}");
    };
    tokio::select! {
        ended = served => panic!("the connection ended: {ended:?}"),
        () = asked => panic!("all calls were taken"),
        () = stands_still => {}
    }
}

#[tokio::test(start_paused = true)]
async fn who_takes_a_call_back_is_not_answered_and_others_are() {
    connected(&MemoryBudget::new(MemoryLimits::default()), |to| async move {
        for _ in 0..3 {
            timeout(A_WHILE / 4, give(&to, "30")).await.expect_err("it takes longer");
        }
        assert_eq!(give(&to, "0").await, Ok(0));
    })
    .await;
}
