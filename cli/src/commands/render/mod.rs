//! render: keeps a file in step with keys, instances of services, and leaders.
//!
//! | file | holds |
//! | --- | --- |
//! | [`template`] | the template and its functions |
//! | [`filters`] | quoting for JSON, YAML, shells and nginx |
//! | [`view`] | reads what a template asks for, at one revision |
//! | [`changes`] | waits until something that was read has changed |
//! | [`target`] | checks and replaces the file, and reloads its program |
//!
//! Each rendering reads everything anew. Watches only say when to render, so no compaction, reconnection or restored
//! cluster can leave outdated data behind.

mod changes;
mod filters;
mod target;
mod template;
mod view;

use crate::args::{CommonArgs, RenderArgs};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::stop::StopSignal;
use oarlock_client::Client;
use serde_json::json;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;
use target::TargetFile;
use template::FileTemplate;
use tokio::time::Instant;
use view::TemplateData;

/// Time after which the template is rendered although no watch has reported a change. A member that is cut off keeps
/// its watches silent, but it cannot answer a read, so the client then moves to another member.
const REFRESH: Duration = Duration::from_secs(5);
/// First pause after a failure. It doubles up to [`REFRESH`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
/// Time after which the message about a lasting failure is repeated.
const REPEAT_MESSAGE: Duration = Duration::from_secs(60);

/// Runs `oarlock render`.
pub async fn run(common: &CommonArgs, args: RenderArgs) -> ExitResult {
    let template = FileTemplate::load(&args.template)?;
    let mut renderer = FileRenderer { common, template, client: None, view: None, left_out: BTreeSet::new() };
    if args.to.as_os_str() == "-" {
        if args.check.is_some() || args.reload.is_some() {
            return Err(CommandError::Usage("--check and --reload need a file in --to".into()));
        }
        output::write_bytes(renderer.render().await?.as_bytes());
        return Ok(ExitCode::SUCCESS);
    }
    let target = TargetFile::new(&args)?;
    // A wrong certificate or password file is no reason to wait for the cluster.
    common.builder().map(drop)?;
    output::continue_without_reader();
    let stop = StopSignal::listen()?;
    if !args.once {
        renderer.follow(&target, &stop).await;
        return Ok(ExitCode::SUCCESS);
    }
    if !stop.run_unless_stopped("rendering", renderer.update(&target)).await? {
        renderer.print_result(&target, FileOutcome::Unchanged);
    }
    target.reload_if_due().await?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileOutcome {
    Written,
    Unchanged,
}

struct FileRenderer<'a> {
    common: &'a CommonArgs,
    template: FileTemplate,
    /// The client, once the cluster has answered.
    client: Option<Client>,
    /// Data of the last rendering; `None` if it could not be read.
    view: Option<TemplateData>,
    /// Warnings of the last rendering about instances that were left out.
    left_out: BTreeSet<String>,
}

impl FileRenderer<'_> {
    /// Updates the file after every change, until this program is told to end. No failure ends it.
    async fn follow(&mut self, target: &TargetFile, stop: &StopSignal) {
        let mut update_log = FailureLog::default();
        let mut reload_log = FailureLog::default();
        let mut retry_pause: Option<Duration> = None;
        loop {
            let updated = tokio::select! {
                updated = self.update(target) => updated.map(drop),
                () = stop.requested() => return,
            };
            let path = target.path().display();
            update_log.record(self.common, &updated, &format!("{path} stays as it is"));
            // A signal does not interrupt a reload, which might leave the program stopped.
            let reloaded = target.reload_if_due().await;
            reload_log.record(self.common, &reloaded, "the reload will be tried again");
            let pause = if updated.is_ok() && reloaded.is_ok() {
                if retry_pause.take().is_some() {
                    eprintln!("{path} is up to date");
                }
                REFRESH
            } else {
                let next = retry_pause.map_or(RETRY_PAUSE_MIN, |last| (last * 2).min(REFRESH));
                *retry_pause.insert(next)
            };
            tokio::select! {
                () = changes::wait(self.view.as_ref(), pause) => {}
                () = stop.requested() => return,
            }
        }
    }

    /// Renders the template, and replaces the file if it differs. Returns whether it did.
    async fn update(&mut self, target: &TargetFile) -> Result<bool, CommandError> {
        let text = self.render().await?;
        let is_replaced = target.replace(text.as_bytes()).await?;
        if is_replaced {
            self.print_result(target, FileOutcome::Written);
        }
        Ok(is_replaced)
    }

    async fn render(&mut self) -> Result<String, CommandError> {
        self.view = None;
        let client = match &self.client {
            Some(client) => client,
            None => self.client.insert(self.common.connect().await?.with_deadline(self.common.timeout)),
        };
        let (view, rendered) = self.template.render(client).await?;
        for warning in view.left_out.difference(&self.left_out) {
            eprintln!("warning: {warning}");
        }
        self.left_out.clone_from(&view.left_out);
        self.view = Some(view);
        rendered
    }

    fn print_result(&self, target: &TargetFile, outcome: FileOutcome) {
        let path = target.path().display().to_string();
        if self.common.is_json() {
            let revision = self.view.as_ref().and_then(|view| view.revision);
            let changed = outcome == FileOutcome::Written;
            return output::print_json(&json!({ "file": path, "changed": changed, "revision": revision }));
        }
        match outcome {
            FileOutcome::Written => say!("wrote {path}"),
            FileOutcome::Unchanged => say!("{path} is up to date"),
        }
    }
}

/// Reports failures of a step that is repeated, without repeating the same message each time.
#[derive(Default)]
struct FailureLog {
    last: Option<(String, Instant)>,
}

impl FailureLog {
    fn record(&mut self, common: &CommonArgs, result: &Result<(), CommandError>, consequence: &str) {
        let Err(failure) = result else {
            self.last = None;
            return;
        };
        let message = failure.to_string();
        if self.last.as_ref().is_some_and(|(last, at)| *last == message && at.elapsed() < REPEAT_MESSAGE) {
            return;
        }
        self.last = Some((message, Instant::now()));
        let _ = failure.report(common.is_json());
        if !common.is_json() {
            eprintln!("{consequence}");
        }
    }
}
