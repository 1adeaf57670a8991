//! Agents, small HTTP servers and waiting, for the tests of this folder.

use oarlock_test_cluster::{Oarlock, PATIENCE, ServerProcess};
use serde_json::Value;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// A running `oarlock agent`, in a directory of its own. Dropping it kills the process.
pub struct AgentWithFile {
    pub process: ServerProcess,
    pub directory: TempDir,
}

impl AgentWithFile {
    pub fn start(oarlock: &Oarlock, file: &str) -> Self {
        let directory = TempDir::new().expect("a directory");
        std::fs::write(directory.path().join("agent.toml"), file).expect("it is writable");
        let mut command = oarlock.command(&["agent", "--config", "agent.toml"]);
        command.current_dir(directory.path());
        let mut process = ServerProcess::new(directory.path().join("log"));
        process.start(command, |mut command| command.spawn()).expect("it starts");
        Self { process, directory }
    }
}

impl Drop for AgentWithFile {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("an agent's last lines:\n{}", self.process.last_lines(15));
        }
    }
}

/// Returns the message with which `agent --dry-run` refuses a file.
pub fn refusal_of(file: &str) -> String {
    let output = Oarlock::new(&["127.0.0.1:1".into()])
        .run_with(&["agent", "--dry-run", "--config", "/dev/stdin"], file);
    assert_eq!(output.code, 2, "{file}: {output:?}");
    output.err
}

/// Returns the JSON lines that a command prints, whatever its exit code.
pub fn printed(oarlock: &Oarlock, words: &[&str]) -> Vec<Value> {
    let output = oarlock.run(&[&["-o", "json"], words].concat());
    output.out.lines().map(|line| serde_json::from_str(line).expect("it prints JSON")).collect()
}

/// Sends a request, and returns all that arrives until the server closes the connection.
pub async fn exchange(address: &str, request: &[u8]) -> String {
    let mut socket = TcpStream::connect(address).await.expect("it listens");
    socket.write_all(request).await.expect("it reads the request");
    let mut response = String::new();
    let read = tokio::time::timeout(PATIENCE, socket.read_to_string(&mut response)).await;
    read.expect("it closes the connection").expect("it responds");
    response
}

/// An HTTP server whose response a test sets.
pub struct ScriptedEndpoint {
    pub url: String,
    response: Arc<Mutex<(u16, String)>>,
}

impl ScriptedEndpoint {
    pub async fn start(status: u16, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let response = Arc::new(Mutex::new((status, body.to_owned())));
        let shared = response.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let mut lines = BufReader::new(socket).lines();
                while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
                let (status, body) = shared.lock().expect("nobody panics").clone();
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
                let _ = lines.into_inner().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await;
            }
        });
        Self { url, response }
    }

    pub fn respond(&self, status: u16, body: &str) {
        *self.response.lock().expect("nobody panics") = (status, body.to_owned());
    }
}
