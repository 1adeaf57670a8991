//! A client library in a process of its own, which takes the calls that `tests/clients/README.md` describes.

use oarlock_faults::host;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::oneshot;

/// The program of a driver.
#[derive(Clone, Debug)]
pub(super) struct DriverProgram {
    pub(super) name: String,
    words: Vec<String>,
}

impl std::str::FromStr for DriverProgram {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, command) = text.split_once('=').unwrap_or_default();
        let words = Vec::from_iter(command.split_whitespace().map(str::to_owned));
        if words.is_empty() {
            Err("expected NAME=COMMAND")
        } else {
            Ok(Self { name: name.to_owned(), words })
        }
    }
}

#[derive(Default)]
struct DriverState {
    last_id: u64,
    waiting: HashMap<u64, oneshot::Sender<Value>>,
    /// Number of moves to other clusters that the library has announced.
    changes: usize,
}

/// A running driver. It is killed with the last reference.
pub(super) struct DriverProcess {
    _child: Child,
    input: tokio::sync::Mutex<ChildStdin>,
    state: Arc<Mutex<DriverState>>,
}

impl DriverProcess {
    pub(super) fn spawn(program: &DriverProgram, log: File) -> io::Result<Self> {
        let mut command = tokio::process::Command::from(host::command(&program.words[0]));
        command.args(&program.words[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.kill_on_drop(true).spawn()?;

        let state = Arc::<Mutex<DriverState>>::default();
        tokio::spawn(read_answers(child.stdout.take().expect("it is piped"), state.clone()));
        let input = child.stdin.take().expect("it is piped").into();
        Ok(Self { _child: child, input, state })
    }

    /// Makes a call, and returns its result or its error.
    pub(super) async fn call(&self, name: &str, mut fields: Value) -> Result<Value, String> {
        let (sender, answer) = oneshot::channel();
        {
            let mut state = lock(&self.state);
            state.last_id += 1;
            let id = state.last_id;
            state.waiting.insert(id, sender);
            fields["id"] = json!(id);
            fields["call"] = json!(name);
        }
        let line = format!("{fields}\n");
        self.input.lock().await.write_all(line.as_bytes()).await.map_err(|error| error.to_string())?;

        let mut answer = answer.await.map_err(|_| "the driver has ended")?;
        answer.get_mut("ok").map(Value::take).ok_or_else(|| format!("{name}: {answer}"))
    }

    pub(super) fn changes(&self) -> usize {
        lock(&self.state).changes
    }
}

async fn read_answers(output: ChildStdout, state: Arc<Mutex<DriverState>>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let line: Value = serde_json::from_str(&line).unwrap_or_default();
        let mut state = lock(&state);
        state.changes += usize::from(line["notice"] == "cluster_changed");
        if let Some(caller) = line["id"].as_u64().and_then(|id| state.waiting.remove(&id)) {
            // The caller may have given up.
            let _ = caller.send(line);
        }
    }
    lock(&state).waiting.clear();
}

fn lock(state: &Mutex<DriverState>) -> MutexGuard<'_, DriverState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
