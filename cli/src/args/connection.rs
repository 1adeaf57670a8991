//! Chooses the cluster from flags, variables and the settings file, and passes the choice on to child processes.
//!
//! Flags win over variables, and variables over the file. The TLS settings and the login in the file are used only
//! with the endpoints that stand beside them, so that no password goes to another cluster.

use super::settings_file::{
    ClientSettingsFile, ClusterSettings, SYSTEM_SETTINGS, find_settings, load_settings, user_settings_path,
};
use super::{CommonArgs, ENDPOINTS_VARIABLE, SnapshotVerb, Verb};
use crate::error::CommandError;
use crate::text;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use oarlock_client::settings_file::{DEFAULT_ENDPOINT, as_listed, with_scheme};
use std::ffi::OsString;
use std::path::Path;

const FILE_VARIABLE: &str = "OARLOCK_CONFIG";
const CONTEXT_VARIABLE: &str = "OARLOCK_CONTEXT";
const LINEAGE_VARIABLE: &str = "OARLOCK_LINEAGE";

/// An environment variable for child processes; `None` removes it.
pub type ChildVariable = (&'static str, Option<OsString>);

/// Flags that choose the settings file, and a cluster in it.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct SettingsFileArgs {
    /// The settings file, with endpoints, TLS settings and login. Default: ~/.config/oarlock.toml, or else
    /// /etc/oarlock/client.toml.
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", env = FILE_VARIABLE)]
    config_file: Option<OsString>,
    /// The cluster to use: a section `[contexts.NAME]` of the settings file.
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME", env = CONTEXT_VARIABLE)]
    context: Option<String>,
    /// Ids of the arguments that were typed as flags.
    #[arg(skip)]
    typed: Vec<String>,
    /// The pinned lineage in the environment.
    #[arg(skip)]
    lineage_variable: Option<String>,
    /// The pinned lineage in the settings file.
    #[arg(skip)]
    file_lineage: Option<String>,
}

impl SettingsFileArgs {
    /// Notes which arguments were typed as flags, and so did not come from variables or defaults.
    pub(super) fn note_flags(&mut self, matches: &ArgMatches) {
        let ids = matches.ids().map(clap::Id::as_str);
        let typed = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        self.typed = typed.map(str::to_owned).collect();
    }

    fn is_typed(&self, id: &str) -> bool {
        self.typed.iter().any(|typed| typed == id)
    }

    /// The file that the flag or the variable names.
    pub fn named_file(&self) -> Option<&Path> {
        self.config_file.as_deref().filter(|path| !path.is_empty()).map(Path::new)
    }

    /// True if a flag names the file, so that the next command needs this flag, too.
    pub fn has_file_flag(&self) -> bool {
        self.is_typed("config_file") && self.named_file().is_some()
    }

    /// The only lineage that commands may use.
    pub(super) fn lineage(&self) -> Option<&str> {
        self.lineage_variable.as_deref().or(self.file_lineage.as_deref())
    }

    fn context(&self) -> Option<&str> {
        self.context.as_deref().map(text::unquoted).filter(|name| !name.is_empty())
    }
}

impl Verb {
    /// False for the verbs that work without a cluster. A mistake in the settings file does not stop them.
    pub fn uses_cluster(&self) -> bool {
        !matches!(
            self,
            Self::Certs(_)
                | Self::Plan(_)
                | Self::Dev(_)
                | Self::Completions { .. }
                | Self::Version
                | Self::Etcd(super::EtcdVerb::Import { .. } | super::EtcdVerb::Export { .. })
                | Self::History(super::HistoryArgs { archive: Some(_), .. })
                | Self::Snapshot(
                    SnapshotVerb::Check { .. } | SnapshotVerb::Restore(_) | SnapshotVerb::Salvage(_)
                )
                | Self::Archive(super::ArchiveVerb::Status { .. } | super::ArchiveVerb::Check { .. })
        )
    }
}

impl CommonArgs {
    /// True if the user has set `--timeout`.
    pub fn has_timeout_flag(&self) -> bool {
        self.settings.is_typed("timeout")
    }

    /// True if variables choose a cluster, which need not be the default of the settings file.
    pub fn has_cluster_variable(&self) -> bool {
        let is_set = |name| std::env::var(name).is_ok_and(|value| !text::list(&value).is_empty());
        is_set(ENDPOINTS_VARIABLE) || is_set(CONTEXT_VARIABLE)
    }

    /// Completes endpoints, TLS settings and login from the settings file. An empty variable counts as not set.
    ///
    /// # Errors
    /// `--endpoints` is empty, the file is wrong, or it does not have the context.
    pub fn choose_cluster(&mut self) -> Result<(), CommandError> {
        self.endpoints = self.endpoints.iter().flat_map(|words| text::list(words)).collect();
        if self.endpoints.is_empty() && self.settings.is_typed("endpoints") {
            return Err(CommandError::Usage("--endpoints is empty; leave it out to use the default".into()));
        }
        let lineage = std::env::var(LINEAGE_VARIABLE).unwrap_or_default();
        self.settings.lineage_variable = text::list(&lineage).pop();

        let file = match self.settings.named_file() {
            Some(path) => Some(load_settings(path)?),
            None => {
                let is_needed = self.endpoints.is_empty() || self.settings.context().is_some();
                find_settings(user_settings_path().as_deref(), SYSTEM_SETTINGS.as_ref(), is_needed)?
            }
        };
        self.complete_from(file.as_ref())
    }

    fn complete_from(&mut self, file: Option<&ClientSettingsFile>) -> Result<(), CommandError> {
        if let Some(file) = file {
            if let Some((context, cluster)) = self.cluster_in(file)? {
                self.endpoints = match self.endpoints.is_empty() {
                    true => cluster.endpoints.clone(),
                    false => as_listed(&self.endpoints, cluster).unwrap_or_default(),
                };
                self.tls.file = cluster.into();
                self.login.set_file(cluster);
                self.settings.file_lineage.clone_from(&cluster.lineage);
                self.settings.context = context;
            } else {
                self.settings.context = None;
            }
            self.settings.config_file = Some(file.path.clone().into());
        } else if let Some(name) = self.settings.context() {
            let places = format!("neither ~/.config/oarlock.toml nor {SYSTEM_SETTINGS} exists");
            return Err(CommandError::Usage(format!("there is no context {name:?}: {places}")));
        }
        if self.endpoints.is_empty() {
            self.endpoints = vec![DEFAULT_ENDPOINT.to_owned()];
        }
        let has_tls = self.tls.tls()?.is_some();
        self.endpoints = self.endpoints.iter().map(|word| with_scheme(word, has_tls)).collect();
        Ok(())
    }

    /// The cluster of the file that is meant, with the name of its context. `None` if the endpoints that were
    /// given are those of another cluster.
    fn cluster_in<'a>(
        &mut self,
        file: &'a ClientSettingsFile,
    ) -> Result<Option<(Option<String>, &'a ClusterSettings)>, CommandError> {
        let usage = |cause: String| CommandError::Usage(format!("{}: {cause}", file.path.display()));
        let name = self.settings.context().map(str::to_owned).or_else(|| file.default_context.clone());
        let chosen = match &name {
            Some(name) => file.context(name).map_err(usage)?,
            None => &file.unnamed,
        };
        let is_chosen = name.is_some() || file.unnamed != ClusterSettings::default();
        if self.endpoints.is_empty() && !is_chosen && !file.contexts.is_empty() {
            let names = file.context_names();
            return Err(usage(format!("no context is the default; add --context with one of: {names}")));
        }
        if is_chosen && as_listed(&self.endpoints, chosen).is_some() {
            return Ok(Some((name, chosen)));
        }
        if self.settings.is_typed("context") && self.settings.context().is_some() {
            if self.settings.is_typed("endpoints") {
                return Err(usage(format!(
                    "--endpoints names an address that the context {:?} does not have; add it there, or leave \
                     out one of the two flags",
                    name.unwrap_or_default()
                )));
            }
            // The flag wins over the variables, all of which describe another cluster.
            self.endpoints.clear();
            self.tls.keep_only(|id| self.settings.is_typed(id));
            self.login.ignore_variables();
            self.settings.lineage_variable = None;
            return Ok(Some((name, chosen)));
        }
        if let Some(name) = self.settings.context().filter(|_| !self.settings.is_typed("endpoints")) {
            return Err(usage(format!(
                "{CONTEXT_VARIABLE} is {name:?}, but {ENDPOINTS_VARIABLE} names another cluster; choose one with \
                 --context or --endpoints"
            )));
        }
        let mut fitting = file.contexts.iter().filter(|(_, one)| as_listed(&self.endpoints, one).is_some());
        if let (Some((name, only)), None) = (fitting.next(), fitting.next()) {
            return Ok(Some((Some(name.clone()), only)));
        }
        if is_chosen && self.settings.has_file_flag() {
            let source = if self.settings.is_typed("endpoints") { "--endpoints" } else { ENDPOINTS_VARIABLE };
            crate::output::warn_early(&format!(
                "{} is not used, because {source} names another cluster",
                file.path.display()
            ));
        }
        Ok(None)
    }

    /// Variables with which a child's `oarlock` reaches the same cluster, with the same TLS settings and login.
    ///
    /// What came from the file is passed on by the file's path, so that the child, too, uses it for this cluster only.
    pub fn child_variables(&self) -> Vec<ChildVariable> {
        let mut variables = vec![
            (ENDPOINTS_VARIABLE, Some(self.endpoints.join(",").into())),
            (FILE_VARIABLE, self.settings.named_file().map(Into::into)),
            (CONTEXT_VARIABLE, self.settings.context().map(Into::into)),
            (LINEAGE_VARIABLE, self.settings.lineage_variable.clone().map(Into::into)),
        ];
        variables.extend(self.tls.child_variables());
        variables.extend(self.login.child_variables());
        variables
    }
}

/// A path for a child process, which may change its directory.
pub(super) fn for_child(path: &Path) -> OsString {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use super::super::{Arguments, command, without_variables};
    use super::*;
    use clap::FromArgMatches;

    const FILE: &str = "context = 'prod'\n\
        [contexts.prod]\nendpoints = ['p1:1', 'p2:1']\ncacert = 'ca.crt'\nuser = 'admin:secret'\n\
        [contexts.test]\nendpoints = 't1:1'\ntoken-file = 'token'\n";

    /// The options after `flags`, with `variable` in place of `OARLOCK_ENDPOINTS`.
    fn chosen(text: &str, flags: &str, variable: &str) -> Result<CommonArgs, CommandError> {
        let words = format!("oarlock status {flags}");
        let matches = without_variables(command()).get_matches_from(words.split_whitespace());
        let mut common = Arguments::from_arg_matches(&matches).expect("good").common;
        common.settings.note_flags(&matches);
        common.login.ignore_variables();
        if common.endpoints.is_empty() {
            common.endpoints = text::list(variable);
        }
        let file = ClientSettingsFile::parse("/c/o.toml".as_ref(), text)?;
        common.complete_from(Some(&file)).map(|()| common)
    }

    fn described(text: &str, flags: &str, variable: &str) -> String {
        let describe = |common: CommonArgs| {
            let login = common.login.credentials().expect("good").map(|login| format!("{login:?}"));
            let tls = if common.tls.tls().expect("good").is_some() { "TLS" } else { "plain" };
            format!("{} {tls} {}", common.endpoints.join(","), login.as_deref().unwrap_or("nobody"))
        };
        chosen(text, flags, variable).map_or_else(|error| error.to_string(), describe)
    }

    #[test]
    fn the_files_login_goes_only_to_the_files_endpoints() {
        let admin = "TLS Credentials(password of \"admin\")";
        let test = "http://t1:1 plain Credentials(token in \"/c/token\")";
        for (flags, variable, expected) in [
            ("", "", format!("https://p1:1,https://p2:1 {admin}")),
            ("-e p2:1", "", format!("https://p2:1 {admin}")),
            ("", "https://P2:1/", format!("https://P2:1/ {admin}")),
            ("-e other:1", "", "http://other:1 plain nobody".into()),
            ("", "other:1", "http://other:1 plain nobody".into()),
            ("-e p1:1,other:1", "", "http://p1:1,http://other:1 plain nobody".into()),
            ("-e http://p1:1", "", "http://p1:1 plain nobody".into()),
            ("-e t1:1", "", test.into()),
            ("--context test", "", test.into()),
            ("--context test", "p1:1", test.into()),
            ("-e p1:1 --user app:x", "", "https://p1:1 TLS Credentials(password of \"app\")".into()),
        ] {
            assert_eq!(described(FILE, flags, variable), expected, "{flags:?} {variable:?}");
        }
        assert_eq!(described("", "", ""), "http://127.0.0.1:2379 plain nobody");
        assert_eq!(described("user = 'a:b'", "-e other:1", ""), "http://other:1 plain nobody");
    }

    #[test]
    fn an_unclear_choice_is_refused() {
        assert!(described(FILE, "--context prd", "").ends_with("choose one of: prod, test"));
        assert!(described(FILE, "--context prod -e t1:1", "").contains("context \"prod\" does not have"));
        assert!(described("[contexts.a]\n[contexts.b]", "", "").ends_with("--context with one of: a, b"));
    }

    #[test]
    fn a_child_gets_flags_as_variables_and_the_files_secrets_by_its_path() {
        let variables = |flags| {
            let all = chosen(FILE, flags, "").expect("good").child_variables().into_iter();
            let set = all.filter_map(|(name, value)| Some(format!("{}={}", &name[8..], value?.to_str()?)));
            set.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(variables("-e p1:1"), "ENDPOINTS=https://p1:1 CONFIG=/c/o.toml CONTEXT=prod");
        let here = std::env::current_dir().expect("it exists");
        assert_eq!(
            variables("-e x:1 --cacert ca --user a:b"),
            format!("ENDPOINTS=https://x:1 CONFIG=/c/o.toml CACERT={}/ca USER=a PASSWORD=b", here.display())
        );
    }
}
