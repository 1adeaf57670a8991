//! Reads and validates the TOML file of a runbook.

use crate::error::CommandError;
use crate::output::escaped_line;
use crate::text;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::{Spanned, Value};

/// Time limit of a step that sets none.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(600);
/// Limits that keep a run's record far below the largest value of a key.
const STEPS_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 200;
/// Number of a command's words in the default name of its step.
const NAME_WORDS_MAX: usize = 4;
const CONFIG_DEFAULT: &str = "agent.toml";
const ACTIONS: &str = "run, names, site and journal";

/// A validated runbook.
#[derive(Debug)]
pub(super) struct Runbook {
    pub name: String,
    /// Path of the file, as the operator typed it.
    pub path: PathBuf,
    pub steps: Vec<RunbookStep>,
}

/// A validated step.
#[derive(Debug)]
pub(super) struct RunbookStep {
    pub name: String,
    /// Line of the step's action in the file.
    pub line: usize,
    pub action: RunbookAction,
    pub may_fail: bool,
    /// Time limit for the action, and for each run of its check.
    pub timeout: Duration,
}

/// The change that a step makes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RunbookAction {
    /// Runs a shell command, unless `check` succeeds.
    Command {
        run: ShellLine,
        check: Option<ShellLine>,
    },
    /// Points each name at a target.
    Names(BTreeMap<String, String>),
    Failover {
        site: String,
        pause: Option<Duration>,
    },
    Switchover {
        site: String,
    },
    Return {
        site: String,
    },
    /// Reconciles the databases of an agent's file, whose path is relative to the runbook.
    Reconcile {
        config: PathBuf,
    },
}

/// A shell command, with its line in the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ShellLine {
    pub text: String,
    pub line: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RunbookToml {
    name: Option<Spanned<String>>,
    #[serde(default)]
    step: Vec<Spanned<RunbookStepToml>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RunbookStepToml {
    name: Option<Spanned<String>>,
    run: Option<Spanned<String>>,
    check: Option<Spanned<String>>,
    names: Option<Spanned<BTreeMap<String, String>>>,
    site: Option<Spanned<String>>,
    pause: Option<Spanned<Value>>,
    journal: Option<Spanned<String>>,
    config: Option<Spanned<String>>,
    may_fail: Option<bool>,
    timeout: Option<Spanned<Value>>,
}

impl Runbook {
    /// Reads a runbook. An error names the file, the line and the reason.
    pub fn load(path: &Path) -> Result<Self, CommandError> {
        let text = text::read_file_or_stdin(Some(path))?;
        Self::parse(path, &text).map_err(|why| CommandError::Usage(format!("{}: {why}", path.display())))
    }

    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, String> {
        // A shell would take the CR of a command with several lines for part of a word.
        let text = text.replace("\r\n", "\n");
        let source = RunbookSource(&text);
        let written: RunbookToml = crate::toml_file::parse(&text, &["names"])?;
        if let Some(extra) = written.step.get(STEPS_MAX) {
            return Err(source.error(extra, format!("a runbook may have {STEPS_MAX} steps")));
        }
        let steps: Vec<RunbookStep> =
            written.step.iter().map(|step| source.step(step)).collect::<Result<_, _>>()?;
        if steps.is_empty() {
            return Err("it has no [[step]]".into());
        }
        if let Some(second) = steps.iter().filter(|step| step.failover_site().is_some()).nth(1) {
            return Err(format!("line {}: a runbook may have only one failover", second.line));
        }
        // No lock and no shared record keep another machine from repeating these commands.
        let failover = steps.iter().position(|step| step.failover_site().is_some()).unwrap_or(0);
        let is_unchecked =
            |step: &&RunbookStep| matches!(step.action, RunbookAction::Command { check: None, .. });
        if let Some(step) = steps[..failover].iter().find(is_unchecked) {
            return Err(format!("line {}: a command before the failover needs a check", step.line));
        }
        let name = match &written.name {
            Some(name) => source.name(name)?,
            None => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
        };
        Ok(Self { name, path: path.to_owned(), steps })
    }

    /// Returns the directory in which commands run.
    pub fn directory(&self) -> &Path {
        self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// Returns the index of the failover step, and the site that takes over.
    pub fn failover(&self) -> Option<(usize, &str)> {
        self.steps.iter().enumerate().find_map(|(index, step)| Some((index, step.failover_site()?)))
    }

    /// Names a step in messages: `step 2 of 7 (stop traffic)`.
    pub fn title(&self, index: usize) -> String {
        let name = escaped_line(self.steps[index].name.as_bytes());
        format!("step {} of {} ({name})", index + 1, self.steps.len())
    }
}

impl RunbookStep {
    fn failover_site(&self) -> Option<&str> {
        match &self.action {
            RunbookAction::Failover { site, .. } => Some(site),
            _ => None,
        }
    }
}

impl RunbookAction {
    /// Returns the name for a step that has none. Names are stored in the cluster, so that of a command ends before
    /// its first flag or variable, which may be a password.
    fn default_name(&self) -> String {
        let name = match self {
            Self::Command { run, .. } => {
                let is_plain = |c: char| c.is_alphanumeric() || "./_-".contains(c);
                let words = run.text.split_whitespace().take(NAME_WORDS_MAX);
                let words = words.take_while(|word| !word.starts_with('-') && word.chars().all(is_plain));
                std::iter::once("run").chain(words).collect::<Vec<_>>().join(" ")
            }
            Self::Names(names) => {
                let pairs: Vec<_> =
                    names.iter().map(|(name, target)| format!("{name} at {target}")).collect();
                format!("point {}", pairs.join(", "))
            }
            Self::Failover { site, .. } => format!("site failover {site}"),
            Self::Switchover { site } => format!("site switchover {site}"),
            Self::Return { site } => format!("site return {site}"),
            Self::Reconcile { .. } => "journal reconcile".to_owned(),
        };
        name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
    }
}

/// Text of a runbook, which gives errors their line numbers.
struct RunbookSource<'a>(&'a str);

impl RunbookSource<'_> {
    fn line_at(&self, offset: usize) -> usize {
        self.0.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
    }

    fn line<T>(&self, value: &Spanned<T>) -> usize {
        self.line_at(value.span().start)
    }

    fn error<T>(&self, value: &Spanned<T>, reason: impl std::fmt::Display) -> String {
        format!("line {}: {reason}", self.line(value))
    }

    fn step(&self, table: &Spanned<RunbookStepToml>) -> Result<RunbookStep, String> {
        let step = table.get_ref();
        let (line, action) = match (&step.run, &step.names, &step.site, &step.journal) {
            (Some(run), None, None, None) => {
                let check = step.check.as_ref().map(|check| self.command(check)).transpose()?;
                (self.line(run), RunbookAction::Command { run: self.command(run)?, check })
            }
            (None, Some(names), None, None) => (self.line(names), self.names(names)?),
            (None, None, Some(site), None) => (self.line(site), self.site(site, step.pause.as_ref())?),
            (None, None, None, Some(journal)) if journal.get_ref().trim() == "reconcile" => {
                let config = step.config.as_ref().map_or(CONFIG_DEFAULT, |config| config.get_ref()).into();
                (self.line(journal), RunbookAction::Reconcile { config })
            }
            (None, None, None, Some(journal)) => {
                return Err(self.error(journal, "the only step of the journal is \"reconcile\""));
            }
            (None, None, None, None) => {
                return Err(self.error(table, format!("the step does nothing; it needs one of {ACTIONS}")));
            }
            _ => return Err(self.error(table, format!("a step may have only one of {ACTIONS}"))),
        };
        let is_failover = matches!(action, RunbookAction::Failover { .. });
        self.only_if(step.run.is_some(), step.check.as_ref(), "check belongs to a step with run")?;
        self.only_if(is_failover, step.pause.as_ref(), "pause belongs to a failover")?;
        self.only_if(step.journal.is_some(), step.config.as_ref(), "config belongs to a step with journal")?;
        let may_fail = step.may_fail.unwrap_or(false);
        if may_fail && is_failover {
            return Err(format!("line {line}: a run cannot go on without its failover; remove may_fail"));
        }
        let timeout = match &step.timeout {
            Some(written) => Some(self.time(written)?)
                .filter(|timeout| !timeout.is_zero())
                .ok_or_else(|| self.error(written, "the timeout must be above 0"))?,
            None => TIMEOUT_DEFAULT,
        };
        let name = step.name.as_ref().map_or_else(|| Ok(action.default_name()), |name| self.name(name))?;
        Ok(RunbookStep { name, line, action, may_fail, timeout })
    }

    fn only_if<T>(&self, is_allowed: bool, value: Option<&Spanned<T>>, rule: &str) -> Result<(), String> {
        value.filter(|_| !is_allowed).map_or(Ok(()), |value| Err(self.error(value, rule)))
    }

    fn name(&self, written: &Spanned<String>) -> Result<String, String> {
        let name = written.get_ref().trim();
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(self.error(written, format!("a name must have 1 to {NAME_BYTES_MAX} bytes")));
        }
        Ok(name.to_owned())
    }

    fn command(&self, written: &Spanned<String>) -> Result<ShellLine, String> {
        if written.get_ref().trim().is_empty() {
            return Err(self.error(written, "the command is missing"));
        }
        Ok(ShellLine { text: written.get_ref().clone(), line: self.line(written) })
    }

    fn names(&self, written: &Spanned<BTreeMap<String, String>>) -> Result<RunbookAction, String> {
        let names = written.get_ref();
        if names.is_empty() {
            return Err(self.error(written, "names is empty; write names = { orders = \"b\" }"));
        }
        if let Some((name, _)) = names.iter().find(|(_, target)| target.trim().is_empty()) {
            return Err(self.error(written, format!("the name {name:?} has no target")));
        }
        Ok(RunbookAction::Names(names.clone()))
    }

    fn site(
        &self,
        written: &Spanned<String>,
        pause: Option<&Spanned<Value>>,
    ) -> Result<RunbookAction, String> {
        match written.get_ref().split_whitespace().collect::<Vec<_>>()[..] {
            ["failover", site] => {
                let pause = pause.map(|pause| self.time(pause)).transpose()?;
                Ok(RunbookAction::Failover { site: site.to_owned(), pause })
            }
            ["switchover", site] => Ok(RunbookAction::Switchover { site: site.to_owned() }),
            ["return", site] => Ok(RunbookAction::Return { site: site.to_owned() }),
            _ => Err(self.error(written, "write \"failover SITE\", \"switchover SITE\" or \"return SITE\"")),
        }
    }

    fn time(&self, written: &Spanned<Value>) -> Result<Duration, String> {
        let word = match written.get_ref() {
            Value::String(word) => word.clone(),
            Value::Integer(seconds) => seconds.to_string(),
            Value::Float(seconds) => seconds.to_string(),
            other => other.type_str().to_owned(),
        };
        text::time(&word).map_err(|reason| self.error(written, reason))
    }
}
