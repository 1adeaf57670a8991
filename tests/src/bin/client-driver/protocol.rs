//! Lines of the drivers' protocol: calls, answers and notices.

use bytes::Bytes;
use nix::time::{ClockId, clock_gettime};
use oarlock_client::pool::ShardLoss;
use oarlock_client::{Error, LossCause};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Prefix of bytes that are written in hexadecimal.
const HEX: &str = "hex:";

const LOCK_LOSSES: [(LossCause, &str); 8] = [
    (LossCause::Released, "released"),
    (LossCause::Expired, "expired"),
    (LossCause::Closed, "closed"),
    (LossCause::Revoked, "revoked"),
    (LossCause::Preempted, "preempted"),
    (LossCause::HandedOff, "handed_off"),
    (LossCause::Unconfirmed, "unconfirmed"),
    (LossCause::Unobserved, "unobserved"),
];

pub type CallOutcome<T = Value> = Result<T, CallFailure>;

/// Error in the answer to a call.
#[derive(Clone, Debug)]
pub enum CallFailure {
    Library(Error),
    /// A hold is lost, with the protocol's name for the cause.
    NotHeld(&'static str),
    /// The time to wait for a lock has run out.
    Taken,
    Closed,
    Cancelled,
    /// The work was told to fail.
    Failed,
    /// A run has no attempts left.
    Exhausted,
    Driver(String),
}

impl CallFailure {
    pub fn driver(message: impl Into<String>) -> Self {
        Self::Driver(message.into())
    }

    pub fn to_json(&self) -> Value {
        let (mut answer, message) = match self {
            Self::Library(error) => (library_error(error), error.to_string()),
            Self::NotHeld(cause) => (json!({ "error": "NotHeld", "cause": cause }), "it is lost".into()),
            Self::Taken => (json!({ "error": "Rejected", "code": "TAKEN" }), "the lock is taken".into()),
            Self::Closed => (json!({ "error": "Closed" }), "the client is closed".into()),
            Self::Cancelled => (json!({ "error": "Cancelled" }), "the call was dropped".into()),
            Self::Failed => (json!({ "error": "Failed" }), "the work was told to fail".into()),
            Self::Exhausted => (json!({ "error": "Exhausted" }), "no attempt is left".into()),
            Self::Driver(message) => (json!({ "error": "Driver" }), message.clone()),
        };
        answer["message"] = message.into();
        answer
    }
}

impl From<Error> for CallFailure {
    fn from(error: Error) -> Self {
        if error.is_shutdown() { Self::Closed } else { Self::Library(error) }
    }
}

impl std::fmt::Display for CallFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.to_json().fmt(f)
    }
}

fn library_error(error: &Error) -> Value {
    match error {
        _ if error.is_wrong_cluster() => json!({ "error": "NotProposed", "code": "WRONG_CLUSTER" }),
        Error::NotProposed { code, .. } => json!({ "error": "NotProposed", "code": code.as_str_name() }),
        Error::Unknown { .. } => json!({ "error": "Unknown" }),
        Error::Invalid { .. } => json!({ "error": "Invalid" }),
        Error::Rejected { code, .. } => json!({ "error": "Rejected", "code": code.as_str_name() }),
        Error::SessionLost { .. } => json!({ "error": "NotHeld", "cause": "expired" }),
        Error::NotHeld { cause, .. } => {
            let known = LOCK_LOSSES.iter().find(|(loss, _)| loss.to_string() == *cause);
            json!({ "error": "NotHeld", "cause": known.map_or(cause.as_str(), |(_, name)| name) })
        }
    }
}

pub fn lock_loss_name(cause: LossCause) -> &'static str {
    LOCK_LOSSES.iter().find(|(loss, _)| *loss == cause).expect("the table has all causes").1
}

pub fn shard_loss_name(cause: ShardLoss) -> &'static str {
    match cause {
        ShardLoss::Released => "released",
        ShardLoss::Expired => "expired",
        ShardLoss::Closed => "closed",
        ShardLoss::Forced => "forced",
        ShardLoss::Deleted => "deleted",
        ShardLoss::Unconfirmed => "unconfirmed",
        ShardLoss::Unobserved => "unobserved",
    }
}

/// Line from the runner.
pub struct DriverCall(Value);

impl DriverCall {
    pub fn parse(line: &str) -> Self {
        Self(serde_json::from_str(line).expect("the runner sends JSON"))
    }

    pub fn id(&self) -> u64 {
        self.0["id"].as_u64().unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.0["call"].as_str().unwrap_or_default()
    }

    /// Returns whether the field is present, and not null.
    pub fn has(&self, field: &str) -> bool {
        !self.0[field].is_null()
    }

    pub fn flag(&self, field: &str) -> bool {
        self.0[field] == true
    }

    pub fn field<'c, T: serde::Deserialize<'c>>(&'c self, field: &str) -> CallOutcome<T> {
        T::deserialize(&self.0[field]).map_err(|error| CallFailure::driver(format!("field {field}: {error}")))
    }

    pub fn text(&self, field: &str) -> CallOutcome<&str> {
        self.field(field)
    }

    pub fn number(&self, field: &str) -> CallOutcome<u64> {
        self.field(field)
    }

    pub fn bytes(&self, field: &str) -> CallOutcome<Bytes> {
        decode(self.text(field)?)
    }

    /// Returns a duration; `None` if the field is missing.
    pub fn seconds(&self, field: &str) -> CallOutcome<Option<Duration>> {
        let seconds: Option<f64> = self.field(field)?;
        let duration = seconds.map(Duration::try_from_secs_f64).transpose();
        duration.map_err(|error| CallFailure::driver(format!("field {field}: {error}")))
    }

    /// Returns a list of keys with values; empty if the field is missing.
    pub fn pairs(&self, field: &str) -> CallOutcome<Vec<(Bytes, Bytes)>> {
        let pairs: Option<Vec<(&str, &str)>> = self.field(field)?;
        pairs.into_iter().flatten().map(|(key, value)| Ok((decode(key)?, decode(value)?))).collect()
    }

    pub fn answer(&self, outcome: CallOutcome) {
        let mut answer = outcome.map_or_else(|failure| failure.to_json(), |ok| json!({ "ok": ok }));
        answer["id"] = self.id().into();
        print_line(answer, boot_time_ns());
    }
}

fn decode(text: &str) -> CallOutcome<Bytes> {
    let Some(digits) = text.strip_prefix(HEX) else { return Ok(text.to_owned().into()) };
    let byte = |start| u8::from_str_radix(digits.get(start..start + 2)?, 16).ok();
    let bytes: Option<Bytes> = (0..digits.len()).step_by(2).map(byte).collect();
    bytes.ok_or_else(|| CallFailure::driver(format!("{text:?} is not hexadecimal")))
}

/// Returns the protocol's form of a key or a value.
pub fn encode(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.starts_with(HEX) => text.to_owned(),
        _ => bytes.iter().fold(HEX.to_owned(), |text, byte| text + &format!("{byte:02x}")),
    }
}

pub fn boot_time_ns() -> u64 {
    let time = Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock"));
    time.as_nanos().try_into().expect("64 bits last for centuries")
}

/// Prints an answer or a notice, with its time.
pub fn print_line(mut line: Value, at_ns: u64) {
    line["at"] = at_ns.into();
    let line = format!("{line}\n");
    if std::io::stdout().write_all(line.as_bytes()).is_err() {
        // The runner has ended.
        std::process::exit(0);
    }
}

/// Results that the runner has named with `as`.
pub struct NameTable<T>(Mutex<HashMap<String, Arc<T>>>);

impl<T> Default for NameTable<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> NameTable<T> {
    pub fn insert(&self, name: &str, value: T) -> Arc<T> {
        let value = Arc::new(value);
        self.0.lock().expect("no panic").insert(name.to_owned(), value.clone());
        value
    }

    /// Stores the result of a call under the name that the call gives, and returns the answer.
    pub fn store(&self, call: &DriverCall, value: T) -> CallOutcome {
        self.insert(call.text("as")?, value);
        Ok(json!({}))
    }

    pub fn get(&self, name: &str) -> CallOutcome<Arc<T>> {
        let value = self.0.lock().expect("no panic").get(name).cloned();
        value.ok_or_else(|| CallFailure::driver(format!("nothing has the name {name:?}")))
    }

    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().expect("no panic").values().cloned().collect()
    }
}

/// Prints the library's warnings to standard error.
pub struct WarningLog;

impl log::Log for WarningLog {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("oarlock_client")
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            eprintln!("WARN oarlock: {}", record.args());
        }
    }

    fn flush(&self) {}
}
