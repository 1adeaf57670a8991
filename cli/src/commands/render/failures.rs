//! Reports the failures of a running `render`: on standard error, and as a metric.

use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::metrics::LabeledGauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Time after which the message about a lasting failure is repeated.
const REPEAT_MESSAGE: Duration = Duration::from_secs(60);

/// A step that can keep failing while the process runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RenderStep {
    /// Putting a new template into effect, after SIGHUP.
    Template,
    /// Rendering, checking and replacing the file.
    Update,
    /// Running the command of `--reload`.
    Reload,
}

/// The failures of a step since its last success.
struct LastingFailure {
    since: Instant,
    message: String,
    reported: Instant,
}

/// The steps that fail at present.
pub struct RenderFailures {
    file: String,
    is_json: bool,
    failures: Mutex<BTreeMap<RenderStep, LastingFailure>>,
}

impl RenderFailures {
    /// Creates the log for the target `file`.
    pub fn new(common: &CommonArgs, file: String) -> Self {
        Self { file, is_json: common.is_json(), failures: Mutex::default() }
    }

    /// Notes the result of a step. Prints a failure, unless it has just printed the same one.
    pub fn record<T>(&self, step: RenderStep, result: &Result<T, CommandError>) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let Err(failure) = result else {
            failures.remove(&step);
            return;
        };
        let message = failure.to_string();
        let last = failures.get(&step);
        if last.is_some_and(|last| last.message == message && last.reported.elapsed() < REPEAT_MESSAGE) {
            return;
        }
        let since = last.map_or_else(Instant::now, |last| last.since);
        failures.insert(step, LastingFailure { since, message, reported: Instant::now() });
        drop(failures);

        let _ = failure.report(self.is_json);
        match step {
            _ if self.is_json => {}
            RenderStep::Template => eprintln!("the previous template stays in effect"),
            RenderStep::Update => eprintln!("{} stays as it is", self.file),
            RenderStep::Reload => eprintln!("the reload will be tried again"),
        }
    }

    /// Returns the metrics.
    pub fn metrics(&self) -> Registry {
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let mut seconds = LabeledGauge::default();
        for (step, label) in [
            (RenderStep::Template, "template"),
            (RenderStep::Update, "update"),
            (RenderStep::Reload, "reload"),
        ] {
            let failing = failures.get(&step).map_or(0.0, |failure| failure.since.elapsed().as_secs_f64());
            seconds.push(&[("file", &self.file), ("step", label)], failing);
        }

        let mut registry = Registry::with_prefix("oarlock_render");
        registry.register("failing_seconds", "Time for which a step has kept failing", seconds);
        registry
    }
}
