//! The settings file that `oarlock plan` hands out, and the clusters that it describes.

#![allow(missing_docs, reason = "the fields are the settings that the manual describes")]

use crate::error::Error;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Address of the first member of `make cluster`, and of `oarlock dev`.
pub const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
/// Names of a cluster's settings.
const NAMES: &str = "endpoints, cacert, cert, cert-key, insecure-skip-tls-verify, user, password, password-file, \
    auth-jwt-token, token-file and lineage";

/// Endpoints, TLS settings and login for one cluster. Paths are absolute.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ClusterSettings {
    pub endpoints: Vec<String>,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub cert_key: Option<PathBuf>,
    pub insecure_skip_tls_verify: bool,
    pub user: Option<String>,
    pub password: Option<String>,
    pub password_file: Option<PathBuf>,
    pub auth_jwt_token: Option<String>,
    pub token_file: Option<PathBuf>,
    pub lineage: Option<String>,
}

/// Contents of a settings file.
#[derive(Default)]
pub struct ClientSettingsFile {
    /// Absolute path of the file.
    pub path: PathBuf,
    /// The settings outside of any context. Contexts do not inherit them.
    pub unnamed: ClusterSettings,
    /// The context to use without `--context`.
    pub default_context: Option<String>,
    /// Clusters by name.
    pub contexts: BTreeMap<String, ClusterSettings>,
}

/// A mistake in the file: its byte offset and its cause. The cause never quotes a value, which may be a secret.
type SettingsMistake = (usize, String);

/// Returns the path in a variable, if it is absolute.
pub fn absolute_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute())
}

impl ClientSettingsFile {
    /// Reads a file in UTF-8.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let text = std::fs::read_to_string(path).map_err(|error| unreadable(path, &error))?;
        Self::parse(path, text.trim_start_matches('\u{feff}'))
    }

    /// Parses `text` as the contents of the file at `path`.
    pub fn parse(path: &Path, text: &str) -> Result<Self, Error> {
        let path = std::path::absolute(path).map_err(|error| unreadable(path, &error))?;
        let mut file = Self { path, ..Self::default() };
        let table = DeTable::parse(text).map_err(|error| {
            let cause = format!("{}; write each setting once, as NAME = \"TEXT\"", error.message());
            (error.span().map_or(0, |span| span.start), cause)
        });
        if let Err((offset, cause)) = table.and_then(|table| file.fill(table.get_ref())) {
            let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
            return Err(Error::Invalid { message: format!("{}: line {line}: {cause}", file.path.display()) });
        }
        Ok(file)
    }

    fn fill(&mut self, table: &DeTable<'_>) -> Result<(), SettingsMistake> {
        let directory = self.path.parent().unwrap_or(Path::new("/")).to_owned();
        self.unnamed = ClusterSettings::of(table, &directory, &["context", "contexts"])?;
        let not_table = |value: &Spanned<DeValue<'_>>| {
            (value.span().start, "begin each context with a line [contexts.NAME]".to_owned())
        };
        if let Some(contexts) = table.get("contexts") {
            for (name, settings) in contexts.get_ref().as_table().ok_or_else(|| not_table(contexts))? {
                let settings = settings.get_ref().as_table().ok_or_else(|| not_table(settings))?;
                self.contexts
                    .insert(name.get_ref().to_string(), ClusterSettings::of(settings, &directory, &[])?);
            }
        }
        let Some(value) = table.get("context") else { return Ok(()) };
        let mistake = |cause: String| (value.span().start, cause);
        if value.get_ref().is_table() {
            return Err(not_table(value));
        }
        let Some(name) = string("context", value.get_ref()).map_err(mistake)? else { return Ok(()) };
        self.context(&name).map_err(mistake)?;
        if self.unnamed != ClusterSettings::default() {
            let cause = "with a default context, the settings outside of [contexts.NAME] would never be used";
            return Err(mistake(format!("{cause}; move them into a context, or remove this line")));
        }
        self.default_context = Some(name);
        Ok(())
    }

    /// The settings of a context, or a message that lists the contexts.
    pub fn context(&self, name: &str) -> Result<&ClusterSettings, String> {
        self.contexts.get(name).ok_or_else(|| match self.contexts.is_empty() {
            true => format!("there is no context {name:?}; add a section [contexts.{name}]"),
            false => format!("there is no context {name:?}; choose one of: {}", self.context_names()),
        })
    }

    /// The names of all contexts, for a message.
    pub fn context_names(&self) -> String {
        self.contexts.keys().map(String::as_str).collect::<Vec<_>>().join(", ")
    }
}

impl ClusterSettings {
    /// True if there is a TLS setting, so that endpoints without a scheme are `https://`.
    pub fn has_tls(&self) -> bool {
        self.cacert.is_some() || self.cert.is_some() || self.insecure_skip_tls_verify
    }

    /// Reads all settings of a table, except those that are `skipped`.
    fn of(table: &DeTable<'_>, directory: &Path, skipped: &[&str]) -> Result<Self, SettingsMistake> {
        let mut settings = Self::default();
        let mut offsets = BTreeMap::new();
        for (key, value) in table.iter().filter(|(key, _)| !skipped.contains(&key.get_ref().as_ref())) {
            let (name, offset) = (key.get_ref().replace('_', "-"), key.span().start);
            settings.set(&name, value.get_ref(), directory).map_err(|cause| (offset, cause))?;
            if offsets.insert(name.clone(), offset).is_some() {
                return Err((offset, format!("{name} is given twice")));
            }
        }
        match settings.contradiction() {
            Some((name, cause)) => Err((offsets.get(name).copied().unwrap_or(0), format!("{name} {cause}"))),
            None => Ok(settings),
        }
    }

    fn set(&mut self, name: &str, value: &DeValue<'_>, directory: &Path) -> Result<(), String> {
        let path = || string(name, value).map(|word| word.map(|word| path_from(directory, &word)));
        match name {
            "endpoints" => self.endpoints = endpoints(value)?,
            "cacert" => self.cacert = path()?,
            "cert" => self.cert = path()?,
            "cert-key" => self.cert_key = path()?,
            "insecure-skip-tls-verify" => {
                let wrong = || format!("{name} must be true or false, without quotes");
                self.insecure_skip_tls_verify = value.as_bool().ok_or_else(wrong)?;
            }
            "user" => self.user = string(name, value)?,
            "password" => self.password = string(name, value)?,
            "password-file" => self.password_file = path()?,
            "auth-jwt-token" => self.auth_jwt_token = string(name, value)?,
            "token-file" => self.token_file = path()?,
            "lineage" => self.lineage = string(name, value)?,
            "context" => return Err("context must come before the first [contexts.NAME]".into()),
            _ if value.is_table() => return Err(format!("unknown section; write [contexts.{name}]")),
            _ => return Err(format!("unknown setting {name:?}; the settings are {NAMES}")),
        }
        Ok(())
    }

    /// The first setting that does not fit the others, and why.
    fn contradiction(&self) -> Option<(&'static str, &'static str)> {
        let (has_user, has_token) = (self.user.is_some(), self.auth_jwt_token.is_some());
        let (has_password, has_password_file) = (self.password.is_some(), self.password_file.is_some());
        let has_token_file = self.token_file.is_some();
        let rules = [
            (self.cert.is_some() && self.cert_key.is_none(), "cert", "needs its key: add cert-key"),
            (self.cert.is_none() && self.cert_key.is_some(), "cert-key", "needs its certificate: add cert"),
            (has_password && !has_user, "password", "needs its user: add user"),
            (has_password_file && !has_user, "password-file", "needs its user: add user"),
            (has_password && has_password_file, "password", "and password-file exclude each other"),
            (has_token && has_token_file, "token-file", "and auth-jwt-token exclude each other"),
            (has_user && (has_token || has_token_file), "user", "and a token exclude each other"),
        ];
        rules.into_iter().find(|(is_broken, ..)| *is_broken).map(|(_, name, cause)| (name, cause))
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    Error::Invalid { message: format!("cannot read {}: {error}", path.display()) }
}

/// Splits a text at commas, spaces and quotes.
pub(crate) fn split_endpoints(text: &str) -> Vec<String> {
    let parts = text.split(|c: char| c.is_whitespace() || [',', '"', '\''].contains(&c));
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// A text value. An empty one counts as missing, as with flags and variables.
fn string(name: &str, value: &DeValue<'_>) -> Result<Option<String>, String> {
    let text = value.as_str().ok_or_else(|| format!("{name} must be a string in quotes"))?;
    Ok(Some(text.to_owned()).filter(|text| !text.is_empty()))
}

fn path_from(directory: &Path, word: &str) -> PathBuf {
    let in_home = word.strip_prefix("~/").and_then(|rest| Some(absolute_variable("HOME")?.join(rest)));
    if word.contains('$') || (word.starts_with('~') && in_home.is_none()) {
        log::warn!(
            "the path {word:?} in the settings file is used as written. Write the whole path, or begin it with ~/"
        );
    }
    in_home.unwrap_or_else(|| directory.join(word))
}

/// Reads a list of strings, or one string with commas or spaces.
fn endpoints(value: &DeValue<'_>) -> Result<Vec<String>, String> {
    let words: Option<Vec<&str>> = match value.as_array() {
        Some(array) => array.iter().map(|word| word.get_ref().as_str()).collect(),
        None => value.as_str().map(|word| vec![word]),
    };
    let endpoints: Vec<String> = words.into_iter().flatten().flat_map(split_endpoints).collect();
    let is_known = |scheme: &str| ["http", "https"].contains(&scheme.to_lowercase().as_str());
    let is_wrong = |url: &String| url.split_once("://").is_some_and(|(scheme, _)| !is_known(scheme));
    if endpoints.is_empty() || endpoints.iter().any(is_wrong) {
        return Err(r#"endpoints must be http:// or https:// URLs, such as ["https://10.0.0.1:2379"]"#.into());
    }
    Ok(endpoints)
}

/// Completes an endpoint to a URL.
pub fn with_scheme(word: &str, has_tls: bool) -> String {
    let scheme = if has_tls { "https" } else { "http" };
    if word.contains("://") { word.to_owned() } else { format!("{scheme}://{word}") }
}

/// The given endpoints as the cluster lists them, or `None` if one is not among them. An endpoint with another
/// scheme is another endpoint: a password that is meant for TLS must not be sent without it.
pub fn as_listed(given: &[String], cluster: &ClusterSettings) -> Option<Vec<String>> {
    let default = [DEFAULT_ENDPOINT.to_owned()];
    let listed = if cluster.endpoints.is_empty() { &default[..] } else { &cluster.endpoints };
    let plain = |word: &str| word.trim_end_matches('/').to_lowercase();
    let find = |word: &String| {
        let word = plain(word);
        listed.iter().find(|listed| {
            let url = plain(&with_scheme(listed, cluster.has_tls()));
            url == word || url.split_once("://").is_some_and(|(_, address)| address == word)
        })
    };
    let keep_scheme =
        |word: &String, listed: &String| if word.contains("://") { word } else { listed }.clone();
    given.iter().map(|word| Some(keep_scheme(word, find(word)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClientSettingsFile, String> {
        ClientSettingsFile::parse("/home/me/o.toml".as_ref(), text).map_err(|error| error.to_string())
    }

    #[test]
    fn paths_are_relative_to_the_file_and_contexts_inherit_nothing() {
        let text = "endpoints = 'a:1, b:2'\ncacert = 'certs/ca.crt'\nuser = 'me'\npassword_file = '/secret'\n\
            [contexts.test]\nendpoints = ['c:3']\n";
        let file = parse(text).expect("good");
        assert_eq!(file.unnamed.endpoints, ["a:1", "b:2"]);
        assert_eq!(file.unnamed.cacert, Some("/home/me/certs/ca.crt".into()));
        assert_eq!(file.unnamed.password_file, Some("/secret".into()));
        let test = ClusterSettings { endpoints: vec!["c:3".into()], ..ClusterSettings::default() };
        assert!(file.contexts["test"] == test);
    }

    #[test]
    fn a_mistake_is_named_with_its_line_and_without_secrets() {
        for (text, expected) in [
            ("user = 'a'\npassword = hunter2", "line 2: "),
            ("user = 'a'\r\npassword = 2222", "line 2: password must be a string"),
            ("\nendpoint = 'a:1'", "line 2: unknown setting \"endpoint\"; the settings are endpoints"),
            ("endpoints = []", "line 1: endpoints must be"),
            ("endpoints = ['a:1', 2]", "line 1: endpoints must be"),
            ("endpoints = 'ftp://a:1'", "line 1: endpoints must be"),
            ("insecure-skip-tls-verify = 'false'", "line 1: insecure-skip-tls-verify must be true or false"),
            ("[contexts.a]\n\ncert = 'c'", "line 3: cert needs its key"),
            ("password = 'hunter2'", "line 1: password needs its user"),
            ("token-file = 't'\nuser = 'a:hunter2'", "line 2: user and a token"),
            ("token-file = 't'\ntoken_file = 'u'", "token-file is given twice"),
            ("\n[prod]\nuser = 'a'", "line 2: unknown section; write [contexts.prod]"),
            ("[context.prod]\nuser = 'a'", "line 1: begin each context with"),
            ("[contexts]\nuser = 'a'", "line 2: begin each context with"),
            ("[contexts.a]\ncontext = 'a'", "line 2: context must come before"),
            ("context = 'b'\n[contexts.a]", "line 1: there is no context \"b\"; choose one of: a"),
            ("user = 'me'\ncontext = 'a'\n[contexts.a]", "line 2: with a default context"),
        ] {
            let message = parse(text).err().expect(text);
            assert!(message.starts_with("/home/me/o.toml: ") && message.contains(expected), "{message}");
            assert!(!message.contains("hunter2") && !message.contains("2222"), "{message}");
        }
    }
}
