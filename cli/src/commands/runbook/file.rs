//! Reads and validates the TOML file of a runbook.

use super::program;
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
/// Number of a command's words in the name that release 0.3 gave its step.
const NAME_WORDS_MAX: usize = 4;
const CONFIG_DEFAULT: &str = "agent.toml";
const ACTIONS: &str = "run, names, site and journal";

/// A validated runbook.
#[derive(Debug)]
pub(super) struct Runbook {
    pub name: String,
    /// The file sets `name`.
    pub has_own_name: bool,
    /// Path of the file, as the operator typed it.
    pub path: PathBuf,
    pub steps: Vec<RunbookStep>,
    /// No step undoes a command on purpose, unless that command names it in `undone_by`.
    pub is_strict: bool,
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
    /// Checksum of the action. It is stored in the cluster, and has too few bits to reveal a password in a command.
    pub checksum: u16,
    /// For a command without a name: the name in records of release 0.3.
    pub former_name: Option<String>,
    /// Command that only a dry run executes.
    pub dry_run: Option<ShellLine>,
    /// Prefixes of the keys that the command reads and writes.
    pub needs_keys: Vec<String>,
    /// The command succeeds only if the new primaries have all writes of the old ones.
    pub is_lossless: bool,
    /// Name of a later step that undoes the command on purpose.
    pub undone_by: Option<String>,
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
    /// Setting that gives the shell `-e`; `None` if the file does not say, which means no.
    pub exit_on_error: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RunbookToml {
    name: Option<Spanned<String>>,
    exit_on_error: Option<bool>,
    #[serde(default)]
    strict: bool,
    #[serde(default)]
    step: Vec<Spanned<RunbookStepToml>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RunbookStepToml {
    name: Option<Spanned<String>>,
    run: Option<Spanned<String>>,
    check: Option<Spanned<String>>,
    dry_run: Option<Spanned<String>>,
    exit_on_error: Option<Spanned<bool>>,
    needs_keys: Option<Spanned<Vec<String>>>,
    lossless: Option<Spanned<bool>>,
    undone_by: Option<Spanned<String>>,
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
        let steps: Vec<RunbookStep> = written
            .step
            .iter()
            .map(|step| source.step(step, written.exit_on_error))
            .collect::<Result<_, _>>()?;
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
        for (index, step) in steps.iter().enumerate() {
            let is_later = |name: &&String| steps[index + 1..].iter().any(|later| later.name == **name);
            if let Some(name) = step.undone_by.as_ref().filter(|name| !is_later(name)) {
                return Err(format!(
                    "line {}: undone_by needs a later step with the name {name:?}",
                    step.line
                ));
            }
        }
        let name = match &written.name {
            Some(name) => source.name(name)?,
            None => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
        };
        Ok(Self {
            name,
            has_own_name: written.name.is_some(),
            path: path.to_owned(),
            steps,
            is_strict: written.strict,
        })
    }

    /// Returns the directory in which commands run.
    pub fn directory(&self) -> &Path {
        self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// Returns the index of the failover step, and the site that takes over.
    pub fn failover(&self) -> Option<(usize, &str)> {
        self.steps.iter().enumerate().find_map(|(index, step)| Some((index, step.failover_site()?)))
    }

    /// Returns whether this is a planned switch, which begins without an outage.
    pub fn is_planned(&self) -> bool {
        self.steps.iter().any(|step| step.is_lossless)
    }

    /// Puts the file, and the line if there is one, in front of a message.
    pub fn message(&self, line: Option<usize>, text: &str) -> String {
        let line = line.map(|line| format!("line {line}: ")).unwrap_or_default();
        format!("{}: {line}{text}", self.path.display())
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
    /// Returns the name for a step that has none. Names are stored in the cluster, so that of a command has none of
    /// its arguments, which may be passwords.
    fn default_name(&self) -> String {
        let name = match self {
            Self::Command { run, .. } => {
                format!("run {} in line {}", program::first_program(&run.text).unwrap_or("sh"), run.line)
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
        shortened(&name)
    }

    fn former_name(&self) -> Option<String> {
        let Self::Command { run, .. } = self else { return None };
        let words = run.text.split_whitespace().take(NAME_WORDS_MAX);
        let words = words.take_while(|word| !word.starts_with('-') && program::is_plain(word));
        Some(shortened(&std::iter::once("run").chain(words).collect::<Vec<_>>().join(" ")))
    }

    fn checksum(&self) -> u16 {
        let text = match self {
            Self::Command { run, .. } => run.text.trim().to_owned(),
            Self::Reconcile { config } => config.to_string_lossy().into_owned(),
            _ => self.default_name(),
        };
        let [low, high, ..] = crc32fast::hash(text.as_bytes()).to_le_bytes();
        u16::from_le_bytes([low, high])
    }
}

fn shortened(name: &str) -> String {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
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

    /// Validates a step. `exit_on_error` is the setting at the top of the file.
    fn step(
        &self,
        table: &Spanned<RunbookStepToml>,
        exit_on_error: Option<bool>,
    ) -> Result<RunbookStep, String> {
        let step = table.get_ref();
        let exit_on_error = step.exit_on_error.as_ref().map(|own| *own.get_ref()).or(exit_on_error);
        let command = |written| self.command(written, exit_on_error);
        let (line, action) = match (&step.run, &step.names, &step.site, &step.journal) {
            (Some(run), None, None, None) => {
                let check = step.check.as_ref().map(command).transpose()?;
                (self.line(run), RunbookAction::Command { run: command(run)?, check })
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
        self.check_settings_of_commands(step)?;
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
        Ok(RunbookStep {
            name,
            line,
            may_fail,
            timeout,
            checksum: action.checksum(),
            former_name: if step.name.is_none() { action.former_name() } else { None },
            dry_run: step.dry_run.as_ref().map(command).transpose()?,
            needs_keys: step.needs_keys.clone().map(Spanned::into_inner).unwrap_or_default(),
            is_lossless: step.lossless.as_ref().is_some_and(|written| *written.get_ref()),
            undone_by: step.undone_by.as_ref().map(|name| self.name(name)).transpose()?,
            action,
        })
    }

    fn check_settings_of_commands(&self, step: &RunbookStepToml) -> Result<(), String> {
        let is_command = step.run.is_some();
        self.only_if(is_command, step.check.as_ref(), "check belongs to a step with run")?;
        self.only_if(is_command, step.dry_run.as_ref(), "dry_run belongs to a step with run")?;
        self.only_if(is_command, step.needs_keys.as_ref(), "needs_keys belongs to a step with run")?;
        self.only_if(is_command, step.lossless.as_ref(), "lossless belongs to a step with run")?;
        self.only_if(is_command, step.undone_by.as_ref(), "undone_by belongs to a step with run")?;
        let rule = "exit_on_error belongs to a step with run, or above the first step";
        self.only_if(is_command, step.exit_on_error.as_ref(), rule)
    }

    fn only_if<T>(&self, is_allowed: bool, value: Option<&Spanned<T>>, rule: &str) -> Result<(), String> {
        match value {
            Some(value) if !is_allowed => Err(self.error(value, rule)),
            _ => Ok(()),
        }
    }

    fn name(&self, written: &Spanned<String>) -> Result<String, String> {
        let name = written.get_ref().trim();
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(self.error(written, format!("a name must have 1 to {NAME_BYTES_MAX} bytes")));
        }
        Ok(name.to_owned())
    }

    fn command(&self, written: &Spanned<String>, exit_on_error: Option<bool>) -> Result<ShellLine, String> {
        if written.get_ref().trim().is_empty() {
            return Err(self.error(written, "the command is missing"));
        }
        Ok(ShellLine { text: written.get_ref().clone(), line: self.line(written), exit_on_error })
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
