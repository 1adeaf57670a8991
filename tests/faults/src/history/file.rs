//! Reads the history of a run from its file.

use super::line::{Actor, FORMAT, Header, Line, LineKind};
use super::operation::{FaultWindow, Note, Operation, OperationOutcome};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use thiserror::Error;

/// Name that replaces the name of a fault if the fault could not be made.
pub const SKIPPED: &str = "skipped";

/// Names of observations that the nemesis records. All its other lines are faults.
const NOTES: [&str; 10] = [
    "election",
    "exit",
    "healed",
    "stuck",
    "upgraded",
    "secured",
    "disk-damaged",
    "damaged-start",
    "rebuilt",
    "stopped-for-good",
];

/// History of a run.
#[derive(Clone, Debug)]
pub struct History {
    /// The first line, which describes the run.
    pub header: Header,
    /// Operations in the order of their invocations.
    pub operations: Vec<Operation>,
    /// Faults in the order of their beginnings.
    pub faults: Vec<FaultWindow>,
    /// Observations that are no faults.
    pub notes: Vec<Note>,
    /// Time of the last line, in microseconds since the run began.
    pub end: u64,
}

/// Error in a file of a history.
#[derive(Debug, Error)]
pub enum HistoryError {
    /// The file cannot be read.
    #[error("{path} cannot be read: {error}")]
    Unreadable {
        /// Path of the file.
        path: String,
        /// Error of the operating system.
        error: std::io::Error,
    },
    /// A line does not have the expected form.
    #[error("line {line} of {path} is not a line of a history: {why}")]
    Line {
        /// Path of the file.
        path: String,
        /// Number of the line, from 1.
        line: usize,
        /// Explanation.
        why: String,
    },
    /// The file was written by a later version of this program.
    #[error("{path} has format {format}; this program reads up to {FORMAT}, so use the one that wrote it")]
    Format {
        /// Path of the file.
        path: String,
        /// Format of the file.
        format: u32,
    },
}

impl History {
    /// Reads a history from a file.
    ///
    /// # Errors
    /// If the file cannot be read or is no history. A last line that was cut off while it was written is ignored.
    pub fn read(path: &Path) -> Result<Self, HistoryError> {
        let name = path.display().to_string();
        let unreadable = |error| HistoryError::Unreadable { path: name.clone(), error };
        let file = std::fs::File::open(path).map_err(unreadable)?;
        let lines: Vec<String> =
            std::io::BufReader::new(file).lines().collect::<Result<_, _>>().map_err(unreadable)?;
        Self::parse(&name, &lines)
    }

    /// Reads a history from lines; `name` is the file's name in error messages.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn parse(name: &str, lines: &[String]) -> Result<Self, HistoryError> {
        let wrong = |at: usize, why: String| HistoryError::Line { path: name.to_owned(), line: at + 1, why };
        let first = lines.first().ok_or_else(|| wrong(0, "the file is empty".into()))?;
        let header: Header = serde_json::from_str(first).map_err(|error| wrong(0, error.to_string()))?;
        if header.format > FORMAT {
            return Err(HistoryError::Format { path: name.to_owned(), format: header.format });
        }
        let mut history =
            Self { header, operations: Vec::new(), faults: Vec::new(), notes: Vec::new(), end: 0 };
        let mut open = BTreeMap::new();
        for (at, text) in lines.iter().enumerate().skip(1) {
            match serde_json::from_str::<Line>(text) {
                Ok(line) => history.take(line, &mut open).map_err(|why| wrong(at, why))?,
                Err(error) if at + 1 == lines.len() && error.is_eof() => {}
                Err(error) => return Err(wrong(at, error.to_string())),
            }
        }
        Ok(history)
    }

    fn take(&mut self, line: Line, open: &mut BTreeMap<u64, usize>) -> Result<(), String> {
        self.end = self.end.max(line.time);
        let Actor::Process(process) = line.process else {
            self.take_fault(line);
            return Ok(());
        };
        if line.kind == LineKind::Invoke {
            let index = self.operations.len();
            if open.insert(process, index).is_some() {
                return Err(format!("process {process} is busy with another operation"));
            }
            self.operations.push(begin(index, process, line));
            return Ok(());
        }
        let index = open.remove(&process).ok_or_else(|| format!("process {process} has nothing to end"))?;
        let operation = &mut self.operations[index];
        operation.ended = Some(line.time);
        operation.node = line.node.or(operation.node.take());
        operation.failure = line.error;
        operation.outcome = match line.kind {
            LineKind::Ok => OperationOutcome::Ok,
            LineKind::Fail => OperationOutcome::Fail,
            LineKind::Info | LineKind::Invoke => OperationOutcome::Info,
        };
        if line.kind == LineKind::Ok {
            operation.output = line.value;
        }
        Ok(())
    }

    /// Adds a line of the nemesis. A fault begins with a line of the kind `invoke` and ends with another kind. A fault
    /// without duration has only the second line. A fault that could not be made is removed again.
    fn take_fault(&mut self, line: Line) {
        let Line { time, kind, f, mut value, .. } = line;
        if kind == LineKind::Invoke {
            let (what, effect) = (Value::Null, Value::Null);
            self.faults.push(FaultWindow { fault: f, began: time, ended: None, what, effect });
            return;
        }
        if NOTES.contains(&f.as_str()) {
            self.notes.push(Note { name: f, at: time, what: value });
            return;
        }
        let is_open = |window: &FaultWindow| window.fault == f && window.ended.is_none();
        let Some(at) = self.faults.iter().rposition(is_open) else {
            let window =
                FaultWindow { fault: f, began: time, ended: Some(time), what: value, effect: Value::Null };
            self.faults.push(window);
            return;
        };
        let window = &mut self.faults[at];
        window.ended = Some(time);
        match value.get_mut("skipped").map(Value::take) {
            Some(why) => {
                let fault = std::mem::replace(&mut window.fault, SKIPPED.to_owned());
                window.what = json!({ "fault": fault, "why": why });
            }
            None => {
                window.what = value.get_mut("what").map(Value::take).unwrap_or_default();
                window.effect = value.get_mut("effect").map(Value::take).unwrap_or_default();
            }
        }
    }

    /// Returns the faults that were made, without failed attempts.
    pub fn faults_made(&self) -> impl Iterator<Item = &FaultWindow> {
        self.faults.iter().filter(|fault| fault.fault != SKIPPED)
    }
}

fn begin(index: usize, process: u64, line: Line) -> Operation {
    Operation {
        index,
        process,
        f: line.f,
        key: line.key,
        input: line.value,
        output: ().into(),
        node: line.node,
        invoked: line.time,
        ended: None,
        outcome: OperationOutcome::Info,
        failure: None,
    }
}
