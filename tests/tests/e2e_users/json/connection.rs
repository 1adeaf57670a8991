//! A client for calls in JSON that keeps its HTTP/1.1 connection. Like most simple clients, it sends a whole request
//! before it reads.

use oarlock_test_cluster::{MemberProcess, PATIENCE};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A connection to one member.
pub struct JsonConnection {
    socket: BufReader<TcpStream>,
    /// Token that is sent with each request.
    pub token: Option<String>,
}

/// The response of a stream. Dropping it closes its connection.
pub struct JsonLines {
    connection: JsonConnection,
    /// Status line and headers.
    pub head: String,
    /// Bytes that were received and not returned yet.
    received: Vec<u8>,
}

impl JsonConnection {
    pub async fn to(member: &MemberProcess) -> Self {
        let socket = TcpStream::connect(("127.0.0.1", member.options.client_port)).await.expect("it listens");
        Self { socket: BufReader::new(socket), token: None }
    }

    /// Connects as a user whose password is its name.
    pub async fn logged_in(member: &MemberProcess, user: &str) -> Self {
        let mut connection = Self::to(member).await;
        connection.log_in(user).await;
        connection
    }

    /// Logs in as a user whose password is its name.
    pub async fn log_in(&mut self, user: &str) {
        let response = self.call("Auth/Login", serde_json::json!({ "name": user, "password": user })).await;
        self.token = Some(response["token"].as_str().expect("authentication is on").to_owned());
    }

    /// Makes a call that must succeed, and returns its response.
    pub async fn call(&mut self, method: &str, request: Value) -> Value {
        let (status, response) = self.post(&format!("/v1/api/{method}"), &request.to_string()).await;
        assert_eq!(status, 200, "{method}: {response}");
        response
    }

    /// Makes a call that must be refused, and returns its error.
    pub async fn refused(&mut self, method: &str, request: Value) -> Value {
        let (status, error) = self.post(&format!("/v1/api/{method}"), &request.to_string()).await;
        assert!(status >= 400, "{method}: {status}");
        error
    }

    /// Posts any text to any path. Returns the HTTP status and the body of the response.
    pub async fn post(&mut self, path: &str, body: &str) -> (u16, Value) {
        let head = self.send(path, body).await;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = length.unwrap_or_else(|| panic!("{path}: {head}")).parse().expect("a number");
        let body = self.read_bytes(length).await;
        (head[9..12].parse().expect("a status"), serde_json::from_slice(&body).expect("JSON"))
    }

    /// Opens a stream. The body of the request ends after its only message.
    pub async fn stream(mut self, method: &str, request: Value) -> JsonLines {
        let head = self.send(&format!("/v1/api/{method}"), &request.to_string()).await;
        assert!(head.starts_with("HTTP/1.1 200"), "{method}: {head}");
        JsonLines { connection: self, head, received: Vec::new() }
    }

    /// Sends a request, and returns the head of the response.
    async fn send(&mut self, path: &str, body: &str) -> String {
        let token: String =
            self.token.iter().map(|token| format!("authorization: Bearer {token}\r\n")).collect();
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\n{token}content-length: {length}\r\n\r\n{body}"
        );
        let sent = timeout(PATIENCE, self.socket.write_all(request.as_bytes())).await;
        sent.expect("in time").expect("the member reads the whole request");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.read_line().await;
        }
        head
    }

    async fn read_line(&mut self) -> String {
        let mut line = String::new();
        let read = timeout(PATIENCE, self.socket.read_line(&mut line)).await;
        assert!(read.expect("in time").expect("readable") > 0, "the member has closed the connection");
        line
    }

    async fn read_bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        timeout(PATIENCE, self.socket.read_exact(&mut bytes)).await.expect("in time").expect("readable");
        bytes
    }
}

impl JsonLines {
    /// Returns the next line; `None` at the regular end of the stream.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.received.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.received.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).expect("JSON"));
            }
            let size = self.connection.read_line().await;
            let size = usize::from_str_radix(size.trim(), 16).expect("the size of a chunk");
            if size == 0 {
                return None;
            }
            self.received.extend(self.connection.read_bytes(size).await);
            self.connection.read_line().await;
        }
    }

    /// Skips lines until one has something at this JSON pointer, and returns that.
    pub async fn next_with(&mut self, pointer: &str) -> Value {
        let mut skipped = Vec::new();
        let search = async {
            while let Some(line) = self.next().await {
                if let Some(found) = line.pointer(pointer) {
                    return Some(found.clone());
                }
                skipped.push(line.to_string());
            }
            None
        };
        let found = timeout(PATIENCE, search).await.ok().flatten();
        found.unwrap_or_else(|| panic!("no line has {pointer}: {skipped:#?}"))
    }
}
