//! render: keeps a file in step with keys, instances of services, and leaders.
//!
//! | file | holds |
//! | --- | --- |
//! | [`template`] | the template and its functions |
//! | [`filters`] | quoting for JSON, YAML, shells and nginx |
//! | [`jinja`] | Python's methods, and other habits from Jinja |
//! | [`view`] | reads what a template asks for, at one revision |
//! | [`changes`] | waits until something that was read has changed |
//! | [`target`] | checks and replaces the file, and reloads its program |
//! | [`attributes`] | keeps the file's owner, mode and ACL |
//! | [`failures`] | messages and the metric about lasting failures |
//!
//! Each rendering reads everything anew. Watches only say when to render, so no compaction, reconnection or restored
//! cluster can leave outdated data behind.

mod attributes;
mod changes;
mod failures;
mod filters;
mod jinja;
mod target;
mod template;
mod view;

use crate::args::{CommonArgs, RenderArgs};
use crate::error::{CommandError, ExitResult};
use crate::metrics;
use crate::output::{self, say};
use crate::stop::StopSignal;
use failures::{RenderFailures, RenderStep};
use oarlock_client::Client;
use serde_json::json;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use target::TargetFile;
use template::FileTemplate;
use view::TemplateData;

/// Time after which the template is rendered although no watch has reported a change. A member that is cut off keeps
/// its watches silent, but it cannot answer a read, so the client then moves to another member.
const REFRESH: Duration = Duration::from_secs(5);
/// First pause after a failure. It doubles up to [`REFRESH`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);

/// Runs `oarlock render`.
pub async fn run(common: &CommonArgs, args: RenderArgs) -> ExitResult {
    let template = FileTemplate::load(&args.template)?;
    let mut renderer = FileRenderer { common, client: None, view: None, left_out: BTreeSet::new() };
    if args.to.as_os_str() == "-" {
        if args.check.is_some()
            || args.reload.is_some()
            || args.mode.is_some()
            || args.metrics_listen.is_some()
        {
            let message = "--check, --reload, --mode and --metrics-listen need a file in --to";
            return Err(CommandError::Usage(message.into()));
        }
        output::write_bytes(renderer.render(&template).await?.as_bytes());
        return Ok(ExitCode::SUCCESS);
    }

    let mut target = TargetFile::new(&args)?;
    // A wrong certificate or password file is no reason to wait for the cluster.
    common.builder().map(drop)?;
    output::never_wait();
    if !args.once {
        renderer.follow(&args, TemplateVersions { current: template, next: None }, &mut target).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let stop = StopSignal::listen()?;
    if !stop.run_unless_stopped("rendering", renderer.update(&template, &mut target)).await? {
        renderer.print_result(&target, FileOutcome::Unchanged);
    }
    target.reload_if_due().await?;
    Ok(ExitCode::SUCCESS)
}

/// The templates of a process that follows changes.
struct TemplateVersions {
    current: FileTemplate,
    /// The template that was read at SIGHUP, until it has made a file that passes the check.
    next: Option<FileTemplate>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileOutcome {
    Written,
    Unchanged,
}

struct FileRenderer<'a> {
    common: &'a CommonArgs,
    /// The client, once the cluster has answered.
    client: Option<Client>,
    /// Data of the last rendering; `None` if it could not be read.
    view: Option<TemplateData>,
    /// Warnings of the last rendering about instances that were left out.
    left_out: BTreeSet<String>,
}

impl FileRenderer<'_> {
    /// Updates the file after every change, until this program is told to end. No failure of an update ends it.
    async fn follow(
        &mut self,
        args: &RenderArgs,
        mut templates: TemplateVersions,
        target: &mut TargetFile,
    ) -> Result<(), CommandError> {
        let (stop, mut hangup) = StopSignal::listen_as_daemon()?;
        let path = target.path().display().to_string();
        let log = Arc::new(RenderFailures::new(self.common, path.clone()));
        if let Some(listener) = metrics::bind(args.metrics_listen.as_deref()).await? {
            let log = log.clone();
            tokio::spawn(metrics::serve(listener, move || log.metrics()));
        }

        let mut retry_pause: Option<Duration> = None;
        loop {
            let updated = tokio::select! {
                updated = self.update_with_newest(&mut templates, target, &log) => updated,
                () = stop.requested() => return Ok(()),
            };
            log.record(RenderStep::Update, &updated);
            // A signal does not interrupt a reload, which might leave the program stopped.
            let reloaded = target.reload_if_due().await;
            log.record(RenderStep::Reload, &reloaded);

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
                () = hangup.requested() => {
                    let loaded = FileTemplate::load(&args.template);
                    if loaded.is_err() {
                        log.record(RenderStep::Template, &loaded);
                    }
                    templates.next = loaded.ok();
                }
                () = stop.requested() => return Ok(()),
            }
        }
    }

    /// Updates the file with the next template if that works, and otherwise with the current one. A template that has
    /// failed is tried again each time, because it may only lack a key.
    async fn update_with_newest(
        &mut self,
        templates: &mut TemplateVersions,
        target: &mut TargetFile,
        log: &RenderFailures,
    ) -> Result<bool, CommandError> {
        if let Some(next) = &templates.next {
            let updated = self.update(next, target).await;
            log.record(RenderStep::Template, &updated);
            if let Some(next) = templates.next.take_if(|_| updated.is_ok()) {
                templates.current = next;
                eprintln!("the new template is in effect");
                return updated;
            }
        }
        self.update(&templates.current, target).await
    }

    /// Renders the template, and replaces the file if it differs. Returns whether it did.
    async fn update(
        &mut self,
        template: &FileTemplate,
        target: &mut TargetFile,
    ) -> Result<bool, CommandError> {
        let text = self.render(template).await?;
        let is_replaced = target.replace(text.as_bytes()).await?;
        if is_replaced {
            self.print_result(target, FileOutcome::Written);
        }
        Ok(is_replaced)
    }

    async fn render(&mut self, template: &FileTemplate) -> Result<String, CommandError> {
        self.view = None;
        let client = match &self.client {
            Some(client) => client,
            None => self.client.insert(self.common.connect().await?.with_deadline(self.common.timeout)),
        };
        let (view, rendered) = template.render(client).await?;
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
