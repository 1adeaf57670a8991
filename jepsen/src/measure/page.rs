//! Prints the rows of a measurement as they come, and writes them to a page in Markdown.

use super::cannot;
use super::figures::NEVER;
use super::testbed::Servers;
use crate::run::RunError;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

/// A page with one table.
pub(super) struct BenchmarkPage {
    lines: Vec<String>,
}

impl BenchmarkPage {
    /// Begins a page. `command` repeats the measurement, and `how` describes it.
    pub(super) fn new(title: &str, command: &str, servers: &Servers, how: &str) -> Self {
        let flags: String = servers.flags.iter().map(|flag| format!(" --flag={flag}")).collect();
        let version = Command::new(servers.program()).arg("--version").output();
        let version = version.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let head = format!(
            "# {title}\n\nWritten by `oarlock-jepsen {command}{flags}` on {}; do not edit.\n\n\
             * Machine: {}.\n* Three members of {} and the clients share it.\n\n{how}\n",
            today(),
            machine(),
            version.unwrap_or_default().trim()
        );
        Self { lines: vec![head] }
    }

    /// Begins the table: columns of text, and then columns of numbers.
    pub(super) fn columns(&mut self, texts: &[&str], numbers: &[&str]) {
        self.row(texts.iter().chain(numbers).map(ToString::to_string));
        self.row(texts.iter().map(|_| "---".into()).chain(numbers.iter().map(|_| "---:".into())));
    }

    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let line = format!("| {} |", Vec::from_iter(cells).join(" | "));
        println!("{line}");
        self.lines.push(line);
    }

    /// Writes the page, if there is a path.
    pub(super) fn write(&self, path: Option<&Path>) -> Result<(), RunError> {
        let Some(path) = path else { return Ok(()) };
        std::fs::write(path, self.lines.join("\n") + "\n")
            .map_err(cannot(&format!("write {}", path.display())))
    }
}

/// Returns today's date in UTC.
pub(super) fn today() -> String {
    let mut now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    now.truncate("2000-01-01".len());
    now
}

/// Describes the processor and its present load.
pub(super) fn machine() -> String {
    let processors = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, name)| name);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{model}, {cores} cores, load average {} at the start", load_average())
}

/// Returns the machine's load average of the last minute.
pub(super) fn load_average() -> String {
    let averages = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    averages.split_whitespace().next().unwrap_or("unknown").to_owned()
}

/// Formats a duration as milliseconds, with three digits at least.
pub(super) fn milliseconds(duration: Duration) -> String {
    match duration.as_secs_f64() * 1000.0 {
        _ if duration == NEVER => "failed".into(),
        ms @ ..10.0 => format!("{ms:.2}"),
        ms @ ..100.0 => format!("{ms:.1}"),
        ms => format!("{ms:.0}"),
    }
}

/// Returns the name of a value on the command line.
pub(super) fn name_of(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Formats values for a flag that takes a list.
pub(super) fn names_of(values: &[impl clap::ValueEnum]) -> String {
    values.iter().map(name_of).collect::<Vec<_>>().join(",")
}
