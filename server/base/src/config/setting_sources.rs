//! Collects settings as names and texts from the command line, the environment and the settings file, and parses them
//! in one way. If several have the same name, the last one counts.

use super::etcd_flags::EtcdFlag;
use super::joiner::SECRETS;
use super::{CommandLine, ConfigError, Settings, in_effect};
use clap::{CommandFactory, Parser};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

/// Prefix of Oarlock's environment variables.
const OARLOCK_PREFIX: &str = "OARLOCK_";
/// Prefix of etcd's environment variables. They have a lower priority than Oarlock's.
const ETCD_PREFIX: &str = "ETCD_";
/// Variables, without the prefix, that `oarlock` and the programs that it runs use. The server may run in the same
/// environment, and ignores them.
const CLIENT_VARIABLES: &[&str] = &[
    "ATTEMPT",
    "CACERT",
    "CERT",
    "CERT_KEY",
    "CLUSTER_DIR",
    "CLUSTER_SHIFT",
    "COMMAND_TIMEOUT",
    "CONFIG",
    "CONTEXT",
    "DIAL_TIMEOUT",
    "ELECTION",
    "ENDPOINTS",
    "GENERATION",
    "GUARD",
    "INSECURE_SKIP_TLS_VERIFY",
    "INSTANCE",
    "ITEM",
    "KEY",
    "LINEAGE",
    "LOCK",
    "OUTPUT",
    "POOL",
    "SERVICE",
    "SESSION",
    "TIMEOUT",
    "TOKEN",
];

/// Settings whose values are joined if one source gives them several times.
const REPEATED: [&str; 2] = ["audit-keys", "audit-znodes"];

/// Variable with which a widespread container image of etcd turns authentication on.
const PASSWORD: &str = "ETCD_ROOT_PASSWORD";

/// A setting as the operator gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GivenSetting {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) source: SettingSource,
}

/// Source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SettingSource {
    Line,
    Variable(String),
    /// A file, and the line in it if that is known.
    File(PathBuf, Option<usize>),
}

impl fmt::Display for GivenSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            SettingSource::Line => write!(f, "--{}", self.name),
            SettingSource::Variable(variable) => write!(f, "{variable}"),
            SettingSource::File(path, None) => write!(f, "{} in {}", self.name, path.display()),
            SettingSource::File(path, Some(line)) => {
                write!(f, "{} in {}, line {line}", self.name, path.display())
            }
        }
    }
}

/// Returns the environment variable that corresponds to a flag.
pub(super) fn variable(flag: &str) -> String {
    format!("{OARLOCK_PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// The settings of all sources together, before they are validated.
pub(super) struct ParsedSettings {
    pub(super) settings: Settings,
    /// Warnings about settings of etcd that have no effect here, and about paths.
    pub(super) remarks: Vec<String>,
    /// A line for each setting that counts.
    pub(super) in_effect: Vec<String>,
}

/// Names of all settings.
pub(super) struct SettingNames {
    /// Main name of each setting, by name and alias, and whether the setting is a boolean flag, which can stand without
    /// a value.
    all: BTreeMap<String, (String, bool)>,
}

impl SettingNames {
    pub(super) fn new() -> Self {
        let mut all = BTreeMap::new();
        for setting in CommandLine::command().get_arguments() {
            let Some(long) = setting.get_long().filter(|long| !matches!(*long, "help" | "version" | "check"))
            else {
                continue;
            };
            let is_switch = setting.get_value_names().is_some_and(|names| names[0] == "true|false");
            for name in setting.get_all_aliases().unwrap_or_default().into_iter().chain([long]) {
                all.insert(name.to_owned(), (long.to_owned(), is_switch));
            }
        }
        Self { all }
    }

    /// Returns whether a setting is a boolean flag, which can stand without a value; `None` for an unknown setting.
    fn is_switch(&self, name: &str) -> Option<bool> {
        let own = self.all.get(name).map(|(_, is_switch)| *is_switch);
        own.or_else(|| EtcdFlag::find(name).map(|foreign| foreign.is_switch))
    }

    /// Splits a command line, without the program's name, into settings. Flags may begin with one dash or two.
    ///
    /// # Errors
    /// Fails for an argument that is no setting, and if help or the version is requested.
    pub(super) fn parse_command_line(
        &self,
        words: impl Iterator<Item = OsString>,
    ) -> Result<Vec<GivenSetting>, ConfigError> {
        let mut words = words.peekable();
        let mut given = Vec::new();
        while let Some(word) = words.next() {
            let Some((name, value)) = word.to_str().and_then(flag) else {
                reject_argument(word)?;
                continue;
            };
            let Some(is_switch) = self.is_switch(name) else {
                reject_argument(if matches!(name, "help" | "version") {
                    format!("--{name}").into()
                } else {
                    word
                })?;
                continue;
            };
            let is_value = |next: &OsString| match next.to_str() {
                Some(next) if is_switch => matches!(next, "true" | "false"),
                Some(next) => flag(next).is_none_or(|(name, _)| self.is_switch(name).is_none()),
                None => false,
            };
            let next = || words.next_if(is_value).and_then(|next| next.into_string().ok());
            let value = value.map(str::to_owned).or_else(next).or_else(|| is_switch.then(|| "true".into()));
            let Some(value) = value else {
                reject_argument(format!("--{name}").into())?;
                return Err(ConfigError::Given { what: format!("--{name} needs a value") });
            };
            given.push(GivenSetting { name: name.to_owned(), value, source: SettingSource::Line });
        }
        Ok(given)
    }

    /// Returns the settings from etcd's variables, those from Oarlock's variables, and remarks about variables that
    /// look like settings but are none.
    pub(super) fn read_environment(
        &self,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> (Vec<GivenSetting>, Vec<GivenSetting>, Vec<String>) {
        let (mut ours, mut etcds) = (Vec::new(), Vec::new());
        let (mut remarks, mut strangers) = (Vec::new(), Vec::new());
        for (variable, value) in variables {
            let (Ok(variable), Ok(value)) = (variable.into_string(), value.into_string()) else { continue };
            let (to, rest) = match (variable.strip_prefix(OARLOCK_PREFIX), variable.strip_prefix(ETCD_PREFIX))
            {
                (Some(rest), _) => (&mut ours, rest),
                (None, Some(rest)) => (&mut etcds, rest),
                (None, None) => continue,
            };
            let name = rest.to_lowercase().replace('_', "-");
            // `OARLOCK_CONFIG` is for the command line, although etcd once had a flag `--config`.
            if self.is_switch(&name).is_none() || variable == "OARLOCK_CONFIG" {
                if value.is_empty() || CLIENT_VARIABLES.contains(&rest) || is_of_kubernetes(rest) {
                    continue;
                }
                if variable.starts_with(OARLOCK_PREFIX) {
                    remarks.push(self.unknown(&variable, &name));
                } else {
                    strangers.push(variable);
                }
                continue;
            }
            let value = if SECRETS.contains(&name.as_str()) { &value } else { unquoted(value.trim()) };
            if !value.is_empty() {
                to.push(GivenSetting {
                    name,
                    value: value.to_owned(),
                    source: SettingSource::Variable(variable.clone()),
                });
            }
        }
        if strangers.iter().any(|variable| variable == PASSWORD) {
            remarks.push(format!(
                "{PASSWORD} changes nothing: whoever reaches this member may do everything until you turn \
                 authentication on (`etcdctl user add root`, `etcdctl auth enable`)"
            ));
            strangers.retain(|variable| variable != PASSWORD);
        }
        if !strangers.is_empty() {
            strangers.sort();
            remarks.push(format!("no setting of etcd has this name: {}", strangers.join(", ")));
        }
        (etcds, ours, remarks)
    }

    /// Returns the main name of a setting that may have an alias.
    pub(super) fn main_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.all.get(name).map_or(name, |(long, _)| long)
    }

    fn unknown(&self, given: &str, name: &str) -> String {
        let plain = |name: &str| name.replace('-', "");
        let meant = self.all.keys().find(|known| plain(known) == plain(name));
        let meant = meant.map(|known| format!("; did you mean {}?", variable(known)));
        format!("{given} changes nothing: there is no such setting{}", meant.unwrap_or_default())
    }

    /// Parses the collected settings; the last one of a name counts.
    ///
    /// # Errors
    /// Fails for an unknown setting, an invalid value, and a setting of etcd that is refused.
    pub(super) fn read(&self, given: Vec<GivenSetting>) -> Result<ParsedSettings, ConfigError> {
        let mut last: BTreeMap<String, GivenSetting> = BTreeMap::new();
        for mut one in given {
            let name = self.all.get(&one.name).map_or(&one.name, |(long, _)| long);
            if REPEATED.contains(&name.as_str())
                && let Some(before) = last.get(name).filter(|before| before.source == one.source)
            {
                one.value = format!("{},{}", before.value, one.value);
            }
            last.insert(name.clone(), one);
        }
        let mut words = vec!["oarlockd".to_owned()];
        let mut remarks = Vec::new();
        let mut lines = Vec::new();
        for (name, one) in &mut last {
            if self.is_switch(name) == Some(true) {
                one.value = normalize_bool(&one.value).to_owned();
            }
            if self.all.contains_key(name) {
                // In a file, an empty value means that the setting is not set.
                if !(one.value.is_empty() && matches!(one.source, SettingSource::File(..))) {
                    words.push(format!("--{name}={}", one.value));
                    lines.push(in_effect::describe(name, one));
                    remarks.extend(in_effect::unexpanded_path(name, one));
                }
                continue;
            }
            let foreign = EtcdFlag::find(name)
                .ok_or_else(|| ConfigError::Given { what: format!("{one} is no setting; see --help") })?;
            match foreign.check_value(&one.value) {
                Ok(None) => {}
                Ok(Some(why)) => remarks.push(format!("{one} changes nothing: {why}")),
                Err(why) => return Err(ConfigError::Given { what: format!("{one}: {why}") }),
            }
        }
        match CommandLine::try_parse_from(&words) {
            Ok(line) => Ok(ParsedSettings { settings: line.settings, remarks, in_effect: lines }),
            Err(error) => Err(error_with_source(last.into_iter(), error)),
        }
    }
}

/// Finds the setting that clap cannot parse, and returns an error that names its source. Falls back to clap's error
/// `all`.
fn error_with_source(given: impl Iterator<Item = (String, GivenSetting)>, all: clap::Error) -> ConfigError {
    for (name, one) in given.filter(|(name, one)| one.source != SettingSource::Line && is_parsed(name, one)) {
        let alone = CommandLine::try_parse_from(["oarlockd".to_owned(), format!("--{name}={}", one.value)]);
        if let Err(error) = alone {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
            return ConfigError::Given { what: format!("{one}: {first}") };
        }
    }
    all.into()
}

/// Returns whether clap gets a setting. It gets neither the flags that only etcd has, nor empty values.
fn is_parsed(name: &str, one: &GivenSetting) -> bool {
    !one.value.is_empty()
        && CommandLine::command().get_arguments().any(|known| known.get_long() == Some(name))
}

/// Splits a flag into name and value, by the rules of Go programs.
fn flag(word: &str) -> Option<(&str, Option<&str>)> {
    let name = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
    // Go programs have no flags with one letter.
    let name = Some(name).filter(|name| name.len() > 1 && name.starts_with(char::is_alphabetic))?;
    Some(name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value))))
}

/// Returns clap's error for an unknown argument, which may suggest a similar flag.
fn reject_argument(word: OsString) -> Result<(), ConfigError> {
    CommandLine::try_parse_from(["oarlockd".into(), word]).map(drop).map_err(Into::into)
}

/// Normalizes the values that Go programs accept for a boolean flag.
fn normalize_bool(value: &str) -> &str {
    match value {
        "1" | "t" | "T" | "TRUE" | "True" => "true",
        "0" | "f" | "F" | "FALSE" | "False" => "false",
        other => other,
    }
}

/// Recognizes variables that Kubernetes sets for a service whose name begins with `oarlock` or `etcd`.
fn is_of_kubernetes(rest: &str) -> bool {
    let (padded, port) = (format!("_{rest}"), "_PORT");
    padded.ends_with("_SERVICE_HOST")
        || padded.contains("_SERVICE_PORT")
        || padded.ends_with(port)
        || padded.split_once(port).is_some_and(|(_, rest)| rest.starts_with('_') && rest.contains("_TCP"))
}

/// Removes quotes around a value: files with variables may keep them, where a shell would remove them.
fn unquoted(value: &str) -> &str {
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}

/// Splits a comma-separated list, without its empty parts.
pub(super) fn split_list(text: &Option<String>) -> Vec<String> {
    let words = text.as_deref().unwrap_or_default().split(',').map(str::trim);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Replaces a leading `~` by the home directory, for paths that no shell has expanded.
///
/// # Errors
/// Fails if `HOME` is not set, as under systemd.
pub(super) fn expand_home(path: &str) -> Result<PathBuf, ConfigError> {
    let rest = path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let Some(rest) = rest else { return Ok(path.into()) };
    match std::env::var_os("HOME").filter(|home| !home.is_empty()) {
        Some(home) => Ok(PathBuf::from(home).join(rest.trim_start_matches('/'))),
        None => {
            let what = format!("{path:?} begins with ~, and HOME is not set; write the whole path");
            Err(ConfigError::Given { what })
        }
    }
}
