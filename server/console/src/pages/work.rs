//! Unfinished work of transactions, replicated services, shims, queues and jobs.
//!
//! Members never talk to databases or services. This page reads the records that the client libraries keep as keys.

use super::folders::{FolderEntry, entries};
use super::key::key_address;
use super::sessions::session;
use crate::address::page;
use crate::error::PageResult;
use crate::shim_records::{ShimCallKeys, can_be_settled};
use crate::text::{command, counted, name, number, prose, quoted, relative};
use crate::visit::Visit;
use crate::widgets::TableColumn::{Actions, Number, Text};
use crate::widgets::{PageContent, Tone, empty, heading, link, none, notice, section, short_table, state};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_proto::records::jobs::{JOBS_PREFIX, JobStatus};
use oarlock_proto::records::shim::OpenRecord;
use oarlock_types::command::{KeyRange, KeyValue};
use oarlock_types::{Rejection, Revision, SessionId};
use serde_json::Value;

/// Number of roots of each kind that are read.
const ROOTS_MAX: usize = 20;
/// Number of records that are read from one folder.
const RECORDS_MAX: usize = 200;
/// Number of statuses of jobs that are read. Most of them are of jobs without a problem.
const JOBS_MAX: usize = 1000;
/// Number of rows of a section.
const ROWS_MAX: usize = 40;
/// Number of items up to which a queue is counted, because counting reads them.
const COUNT_MAX: usize = 1000;
/// Folders directly below the root of transactions. Any other folder there is the root of an application.
const TRANSACTION_FOLDERS: [&str; 8] =
    ["coordinators", "resources", "epochs", "decisions", "deliveries", "damage", "compared", "in-doubt"];

/// State of a piece of work, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WorkUrgency {
    Damaged,
    Unknown,
    SetAside,
    InDoubt,
    Overdue,
    Failing,
    Unchecked,
    Open,
}

/// A piece of unfinished work.
struct WorkRow {
    urgency: WorkUrgency,
    /// Key of its record, whose page has the history.
    key: Bytes,
    title: Markup,
    reason: String,
    since_us: u64,
    /// Link or command that settles the work.
    remedy: Markup,
}

/// The content of a section of the page.
struct WorkSection {
    markup: Markup,
    is_empty: bool,
}

/// Reads the records of one kind of work, and notes if it had to leave some out.
struct WorkReader<'v> {
    visit: &'v Visit,
    rows: Vec<WorkRow>,
    is_partial: bool,
}

/// Renders the page.
pub async fn list(visit: &Visit) -> PageResult<PageContent> {
    let reader = || WorkReader { visit, rows: Vec::new(), is_partial: false };
    let roots = [
        ("shim", "Shim", "/shims/NAME"),
        ("service", "Replicated service", "/replicated/NAME"),
        ("atomic", "Transactions", "/atomic"),
        ("queue", "Queue", "/queues/NAME"),
    ];
    let mut sections = [
        ("Calls at shims", reader().calls().await),
        ("Requests of replicated services", reader().requests().await),
        ("Transactions over databases", reader().transactions().await),
        ("Queues", reader().queues().await),
        ("Jobs", reader().jobs().await),
    ];
    // Work comes first, so that it is on the first screen. Sections that the caller may not see come last.
    sections.sort_by_key(|(_, content)| content.as_ref().map(|content| content.is_empty).map_err(drop));
    let body = html! {
        @for (title, content) in sections { (section(title, content.map(|content| content.markup))) }
        details open[roots.iter().any(|(field, ..)| visit.query.get(field).is_some())] {
            summary { "Look below other roots" }
            form.row action=(page("work")) {
                @for (field, label, usual) in roots {
                    label { (label) input name=(field) value=(visit.query.text(field)) placeholder=(usual); }
                }
                button { "Show" }
            }
        }
    };
    Ok(PageContent { heading: heading(&[], html! { "Unfinished work" }), body, command: list_command(visit) })
}

/// Returns the command that lists the work below the roots in the address.
fn list_command(visit: &Visit) -> String {
    let mut command = "oarlock work".to_owned();
    for field in ["shim", "service", "atomic"] {
        let Some(root) = visit.query.get(field) else { continue };
        let root = root.strip_suffix(b"/").unwrap_or(&root[..]);
        command += &match field {
            "atomic" => format!(" --root={}", quoted(root)),
            _ => root_flag(field, root),
        };
    }
    command
}

/// Returns the flag that names the root of a shim or of a service.
fn root_flag(field: &str, root: &[u8]) -> String {
    format!(" --{field}-root {}", quoted(&[last_part(root), b"=", root].concat()))
}

fn last_part(root: &[u8]) -> &[u8] {
    root.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
}

fn hint(command: &str) -> Markup {
    html! { @if !command.is_empty() { details { summary { "Command" } code { (command) } } } }
}

/// Returns a text field of a record; empty if it is missing.
fn text<'v>(record: &'v Value, field: &str) -> &'v str {
    record[field].as_str().unwrap_or_default()
}

fn micros(record: &Value, field: &str) -> u64 {
    record[field].as_u64().unwrap_or(0)
}

impl WorkReader<'_> {
    /// Returns the root in the address's `field`, or else the folders below `usual`. Roots have no slash at the end.
    async fn roots(&mut self, field: &str, usual: &[u8]) -> PageResult<Vec<Bytes>> {
        if let Some(root) = self.visit.query.get(field) {
            return Ok(vec![root.slice(..root.len() - usize::from(root.ends_with(b"/")))]);
        }
        let (found, more) = entries(self.visit, usual, b"", ROOTS_MAX).await?;
        self.is_partial |= more;
        let root = |entry| match entry {
            FolderEntry::Folder(prefix) => Some(prefix.slice(..prefix.len() - 1)),
            FolderEntry::Key(_) => None,
        };
        Ok(found.into_iter().filter_map(root).collect())
    }

    /// Reads the first records of a root's folder, each with the rest of its key and its JSON.
    async fn folder(&mut self, root: &[u8], folder: &str) -> PageResult<Vec<(Bytes, Bytes, Value)>> {
        let prefix = [root, b"/", folder.as_bytes(), b"/"].concat();
        let reply = self.visit.records(KeyRange::prefix(&prefix), RECORDS_MAX, false).await?;
        self.is_partial |= reply.more;
        let parse = |record: KeyValue| {
            let json = serde_json::from_slice(&record.value).unwrap_or_default();
            (record.key.slice(prefix.len()..), record.key, json)
        };
        Ok(reply.records.into_iter().map(parse).collect())
    }

    async fn calls(mut self) -> PageResult<WorkSection> {
        for root in self.roots("shim", b"/shims/").await? {
            // A shim that starts between the two reads has no old calls.
            let open = self.folder(&root, "open").await?;
            let shims = self.folder(&root, "shims").await?;
            for (call, key, record) in open {
                let record: OpenRecord = serde_json::from_value(record).unwrap_or_default();
                let has_shim = shims.iter().any(|(_, shim, _)| *shim == record.shim);
                let (urgency, reason) = match (record.why.as_str(), record.waiting.as_str()) {
                    ("", "") if has_shim => (WorkUrgency::Open, "The shim waits for the response."),
                    ("", "") => (WorkUrgency::Unknown, "The shim that forwarded it has ended."),
                    ("", waiting) => (WorkUrgency::Failing, waiting),
                    (why, _) => (WorkUrgency::Unknown, why),
                };
                let is_settled_here = urgency != WorkUrgency::Open && self.may_settle(&root, &call).await?;
                let remedy = match urgency {
                    _ if is_settled_here => html! {
                        a.button href=(page("work/settle").with("root", &root).with("call", &call)) { "Settle" }
                    },
                    WorkUrgency::Open => html! {},
                    _ => hint(&self.work_command("settle --executed STATUS", "shim", "call", &root, &call)),
                };
                let title = html! { (name([last_part(&root), b"/", &call].concat())) };
                let reason = format!("{} {}: {reason}", record.method, record.path);
                let since_us = if record.since > 0 { record.since } else { record.at };
                self.rows.push(WorkRow { urgency, key, title, reason, since_us, remedy });
            }
        }
        Ok(self.finish("Calls", "No call at a shim waits for a response."))
    }

    async fn may_settle(&self, root: &[u8], call: &[u8]) -> PageResult<bool> {
        let keys = ShimCallKeys::new(root, call);
        // Limits the reads. A call beyond the limit gets its command instead of a link.
        let is_within_limit =
            self.rows.iter().filter(|row| row.urgency != WorkUrgency::Open).count() < RECORDS_MAX;
        if !is_within_limit || !self.visit.offers_actions() || !keys.are_writable(self.visit).await {
            return Ok(false);
        }
        Ok(keys.read(self.visit).await?.is_some_and(|(_, header)| can_be_settled(&header)))
    }

    /// Returns a command of `oarlock work` for the call or request `rest` below a root.
    fn work_command(&self, words: &str, field: &str, kind: &str, root: &[u8], rest: &[u8]) -> String {
        let work = [kind.as_bytes(), b"/", last_part(root), b"/", rest].concat();
        let own_root =
            if self.visit.query.get(field).is_some() { root_flag(field, root) } else { String::new() };
        command(&format!("work {words}{own_root}"), &[&work])
    }

    async fn requests(mut self) -> PageResult<WorkSection> {
        for root in self.roots("service", b"/replicated/").await? {
            let waits = self.folder(&root, "waits").await?;
            for (request, key, record) in self.folder(&root, "requests").await? {
                let wait = waits.iter().find(|(own, ..)| *own == request).map(|(.., wait)| wait);
                let aside = &record["aside"];
                let (urgency, reason) = match wait {
                    _ if aside.is_object() => {
                        let (journal, handler) = (text(aside, "journal"), text(aside, "handler"));
                        (
                            WorkUrgency::SetAside,
                            format!("The journal has “{journal}”, but the handler does “{handler}”."),
                        )
                    }
                    Some(wait) if wait["unknown"].is_object() => {
                        (WorkUrgency::Unknown, text(wait, "reason").to_owned())
                    }
                    Some(wait) => (WorkUrgency::Failing, text(wait, "reason").to_owned()),
                    None => (WorkUrgency::Open, format!("Handler {}", text(&record, "handler"))),
                };
                let words = if urgency == WorkUrgency::Unknown {
                    "settle --executed STATUS"
                } else {
                    "end --error TEXT"
                };
                let remedy = hint(&self.work_command(words, "service", "request", &root, &request));
                let title = name([last_part(&root), b"/", &request].concat());
                self.rows.push(WorkRow {
                    urgency,
                    key,
                    title,
                    reason,
                    since_us: micros(&record, "at"),
                    remedy,
                });
            }
        }
        Ok(self.finish("Requests", "No replicated service has an open request."))
    }

    /// Returns the root in the address, or else `/atomic` and the folders below it that may be roots, at any depth.
    async fn transaction_roots(&mut self) -> PageResult<Vec<Bytes>> {
        if self.visit.query.get("atomic").is_some() {
            return self.roots("atomic", b"").await;
        }
        let (mut roots, mut next) = (vec![Bytes::from_static(b"/atomic")], 0);
        while next < roots.len().min(ROOTS_MAX) {
            let below = self.roots("atomic", &[&roots[next][..], b"/"].concat()).await?;
            let is_root =
                |root: &Bytes| !TRANSACTION_FOLDERS.iter().any(|own| own.as_bytes() == last_part(root));
            roots.extend(below.into_iter().filter(is_root));
            next += 1;
        }
        self.is_partial |= roots.len() > ROOTS_MAX;
        roots.truncate(ROOTS_MAX);
        Ok(roots)
    }

    async fn transactions(mut self) -> PageResult<WorkSection> {
        for root in self.transaction_roots().await? {
            let remedy = |verb: &str| hint(&command(&format!("atomic {verb} --root"), &[&root]));
            // Several resolvers may see the same branches.
            let reports = self.folder(&root, "in-doubt").await?;
            let key = Bytes::from([&root[..], b"/domain"].concat());
            if reports.is_empty() && self.visit.key_at(&key, Revision(0)).await?.is_some() {
                let reason = "No resolver runs, so transactions in doubt do not show here.".to_owned();
                let (urgency, title) = (WorkUrgency::Unchecked, name(&root));
                self.rows.push(WorkRow { urgency, key, title, reason, since_us: 0, remedy: remedy("ls") });
            }
            let reports = reports.into_iter().filter(|(.., record)| record["branches"].as_u64() > Some(0));
            if let Some((_, key, record)) = reports.max_by_key(|(.., record)| record["branches"].as_u64()) {
                let count = counted(record["branches"].as_u64().unwrap_or(0), "prepared transaction");
                let (urgency, since_us) = (WorkUrgency::InDoubt, micros(&record, "since"));
                let reason = format!("Databases keep the locks of {count}.");
                self.rows.push(WorkRow {
                    urgency,
                    key,
                    title: name(&root),
                    reason,
                    since_us,
                    remedy: remedy("ls"),
                });
            }
            for (branch, key, record) in self.folder(&root, "damage").await? {
                if record["acknowledged"] != true {
                    let (urgency, since_us) = (WorkUrgency::Damaged, micros(&record, "at"));
                    let (title, reason) = (name(&branch), text(&record, "what").to_owned());
                    self.rows.push(WorkRow {
                        urgency,
                        key,
                        title,
                        reason,
                        since_us,
                        remedy: remedy("damage"),
                    });
                }
            }
        }
        Ok(self.finish(
            "Transactions",
            "No resolver reports a transaction in doubt, or damage. Without a resolver, nobody looks.",
        ))
    }

    async fn queues(mut self) -> PageResult<WorkSection> {
        let (mut rows, mut read) = (Vec::new(), 0);
        for root in self.roots("queue", b"/queues/").await? {
            let mut counts = Vec::new();
            for folder in ["/items/", "/claims/", "/delayed/", "/dead/"] {
                let range = KeyRange::prefix(&[&root[..], folder.as_bytes()].concat());
                // After several long queues, the others are counted less far.
                let limit = if read < 5 * COUNT_MAX { COUNT_MAX } else { COUNT_MAX / 10 };
                let reply = self.visit.records(range, limit, true).await?;
                read += reply.records.len();
                let count = number(reply.records.len() as u64);
                counts.push(if reply.more { format!("more than {count}") } else { count });
            }
            rows.push(html! {
                td { (link("keys", "prefix", [&root[..], b"/"].concat())) }
                @for count in counts { td.n { (count) } }
            });
        }
        let columns = [Text("Queue"), Number("Items"), Number("Claimed"), Number("Delayed"), Number("Dead")];
        let markup = html! {
            (self.partial_notice())
            @if rows.is_empty() { (empty("There is no queue below /queues/. To begin one, run:", "oarlock queue put /queues/mails 'to anna'")) }
            @else { (short_table("Queues", &columns, &rows, rows.len())) }
        };
        Ok(WorkSection { markup, is_empty: rows.is_empty() })
    }

    async fn jobs(mut self) -> PageResult<WorkSection> {
        let now_ms = oarlock_base::wall_clock::now_ms();
        let reply = self.visit.records(KeyRange::prefix(JOBS_PREFIX.as_bytes()), JOBS_MAX, false).await?;
        self.is_partial |= reply.more;

        for KeyValue { key, value, .. } in reply.records {
            let mut status: JobStatus = serde_json::from_slice(&value).unwrap_or_default();
            if let Some(run) = &status.unfinished
                && let Err(error) = session(&self.visit.probe(), SessionId(run.session), false).await
                && matches!(error.rejection(), Some(Rejection::SessionNotFound { .. }))
            {
                status.problem = run.crash();
            }
            let (urgency, since_ms) = match status.due_unix_ms {
                Some(due_ms) if status.is_overdue(now_ms) => (WorkUrgency::Overdue, due_ms),
                _ if status.has_problem(now_ms) => (WorkUrgency::Failing, status.at_unix_ms),
                _ => continue,
            };
            let reason = match status.problem.as_str() {
                "" => "No run has succeeded in the expected time.".to_owned(),
                problem => format!("{problem}."),
            };
            let job = key.slice(JOBS_PREFIX.len()..);
            let remedy = hint(&command("once --list", &[&job]));
            let since_us = since_ms.saturating_mul(1000);
            self.rows.push(WorkRow { urgency, key, title: name(&job), reason, since_us, remedy });
        }
        Ok(self.finish("Jobs", "No job of oarlock once has failed or is overdue."))
    }

    fn partial_notice(&self) -> Markup {
        let text =
            html! { "There are more records than this page reads. The command line lists all of them." };
        html! { @if self.is_partial { (notice(Tone::Warning, "Incomplete", text)) } }
    }

    fn finish(mut self, label: &str, nothing: &str) -> WorkSection {
        self.rows.sort_by_key(|row| (row.urgency, row.since_us));
        let row = |row: &WorkRow| {
            let (tone, word) = match row.urgency {
                WorkUrgency::Damaged => (Tone::Bad, "damaged"),
                WorkUrgency::Unknown => (Tone::Bad, "unknown"),
                WorkUrgency::SetAside => (Tone::Warning, "set aside"),
                WorkUrgency::InDoubt => (Tone::Warning, "in doubt"),
                WorkUrgency::Overdue => (Tone::Warning, "overdue"),
                WorkUrgency::Failing => (Tone::Warning, "failing"),
                WorkUrgency::Unchecked => (Tone::Plain, "unchecked"),
                WorkUrgency::Open => (Tone::Plain, "open"),
            };
            html! {
                td { (state(tone, word)) }
                td { a href=(key_address(&row.key)) { (row.title) } }
                td.wide { bdi { (prose(&row.reason)) } }
                td { @if row.since_us > 0 { (relative(row.since_us / 1000)) } @else { (none()) } }
                td { (row.remedy) }
            }
        };
        let rows: Vec<Markup> = self.rows.iter().take(ROWS_MAX).map(row).collect();
        let columns = [Text("State"), Text("Name"), Text("Reason"), Text("Since"), Actions];
        let markup = html! {
            (self.partial_notice())
            @if rows.is_empty() { (empty(nothing, "")) } @else { (short_table(label, &columns, &rows, self.rows.len())) }
        };
        WorkSection { markup, is_empty: rows.is_empty() }
    }
}
