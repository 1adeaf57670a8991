//! Tests the REST API of keys, locks and elections with real processes.

mod contest;
mod keys;
mod locks;
mod repetitions;

use base64::prelude::{BASE64_STANDARD, Engine};
use oarlock_test_cluster::{MemberProcess, finished, wait_for_value};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Header lines with an `Idempotency-Key`.
const KEY: &str = "idempotency-key: 5f1c0e7a-the-first-key\r\n";
const OTHER_KEY: &str = "idempotency-key: 9b2d44c1-the-other-key\r\n";

/// A request that was sent. Dropping it closes its connection.
struct SentRequest(TcpStream);

/// Status, headers and body of a response.
#[derive(Debug)]
struct RestResponse {
    status: u16,
    head: String,
    body: String,
}

/// Sends a request such as `GET /v1/kv/a`. Each of the `headers` ends with its line break.
async fn begin(member: &MemberProcess, request: &str, headers: &str, body: &str) -> SentRequest {
    let host = if headers.contains("host:") { "" } else { "host: localhost\r\n" };
    let length = body.len();
    let head = format!("{request} HTTP/1.1\r\n{host}{headers}connection: close\r\ncontent-length: {length}");
    let mut socket = TcpStream::connect(("127.0.0.1", member.options.client_port)).await.expect("it listens");
    socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.expect("it reads");
    SentRequest(socket)
}

async fn send(member: &MemberProcess, request: &str, headers: &str, body: &str) -> RestResponse {
    begin(member, request, headers, body).await.response().await
}

/// Sends a request without headers or a body.
async fn ask(member: &MemberProcess, request: &str) -> RestResponse {
    send(member, request, "", "").await
}

impl SentRequest {
    async fn response(mut self) -> RestResponse {
        let mut text = String::new();
        finished("the response", self.0.read_to_string(&mut text)).await.expect("a response in UTF-8");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head and a body");
        let status = head[9..12].parse().expect("a status");
        RestResponse { status, head: head.to_owned(), body: body.to_owned() }
    }
}

impl RestResponse {
    /// Checks for success, and returns the body without its last line break.
    #[track_caller]
    fn ok(&self) -> String {
        assert_eq!(self.status, 200, "{self:?}");
        self.body.trim_end_matches('\n').to_owned()
    }

    /// Checks the status and the code of an error, and returns its message.
    #[track_caller]
    fn refused(&self, status: u16, code: &str) -> String {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        assert_eq!((self.status, body["code"].as_str()), (status, Some(code)), "{self:?}");
        body["error"].as_str().expect("a message").to_owned()
    }

    #[track_caller]
    fn header(&self, name: &str) -> &str {
        let value = self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }
}

async fn try_to_describe(member: &MemberProcess, name: &str) -> Value {
    let request = json!({ "name": BASE64_STANDARD.encode(name), "limit": 100 }).to_string();
    let response = send(member, "POST /v1/api/Locks/Describe", "", &request).await;
    serde_json::from_str(&response.body).expect("JSON")
}

/// Returns the details of a lock that is held, as the native API has them.
async fn describe(member: &MemberProcess, name: &str) -> Value {
    let mut answer = try_to_describe(member, name).await;
    assert!(answer["described"]["holders"].is_array(), "{answer}");
    answer["described"].take()
}

/// Waits until a lock is held and has this many waiters, and returns them.
async fn wait_for_queue(member: &MemberProcess, name: &str, length: usize) -> Vec<Value> {
    let queue = |answer: &Value| answer["described"]["queue"].as_array().cloned().unwrap_or_default();
    let is_expected =
        |answer: &Value| answer["described"]["holders"].is_array() && queue(answer).len() == length;
    queue(&wait_for_value(async || try_to_describe(member, name).await, is_expected).await)
}

/// Returns the fencing token with which a lock's token begins.
fn fencing_token(token: &str) -> u64 {
    token.split('-').next().and_then(|number| number.parse().ok()).expect("a number")
}
