//! Reads the settings file: TOML with Oarlock's names, or etcd's YAML (and so JSON, a subset of YAML).

use super::ConfigError;
use super::setting_sources::{GivenSetting, SettingSource};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use yaml_rust2::{Yaml, YamlLoader};

/// Sections of etcd's file, each with the prefix that its settings have as flags.
const PARTS: [(&str, &str); 3] =
    [("client-transport-security", ""), ("peer-transport-security", "peer-"), ("socket-options", "socket-")];
/// Section of etcd's file about the discovery service, which Oarlock does not have.
const DISCOVERY: &str = "discovery-config";
/// Settings whose flag is not just the section's prefix and the name in the file.
const ALLOWED: [(&str, &str); 2] =
    [("peer-allowed-cn", "peer-cert-allowed-cn"), ("peer-allowed-hostname", "peer-cert-allowed-hostname")];
/// Duration that etcd's file gives as a number of nanoseconds.
const TIME: &str = "watch-progress-notify-interval";

/// Reads the settings in a file.
pub(super) fn read(path: PathBuf) -> Result<Vec<GivenSetting>, ConfigError> {
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(source) => return Err(ConfigError::File { path, source }),
    };
    let text = text.trim_start_matches('\u{feff}');
    let pairs = if is_yaml(&path, text) { yaml(text) } else { toml(text) };
    match pairs.and_then(refuse_both_spellings) {
        Ok(pairs) => {
            let given = |(name, value): (String, String)| {
                let name = hyphenated(&name);
                let source = SettingSource::File(path.clone(), line_of(text, &name));
                GivenSetting { name, value, source }
            };
            Ok(pairs.into_iter().map(given).collect())
        }
        Err(what) => Err(ConfigError::Syntax { path, what }),
    }
}

/// Returns a name with hyphens, as its flag has them. A file may have underscores instead.
fn hyphenated(name: &str) -> String {
    name.replace('_', "-")
}

/// Refuses a file that has a setting with hyphens and with underscores, because one of them would be ignored.
fn refuse_both_spellings(pairs: SettingPairs) -> Result<SettingPairs, String> {
    let mut spellings = BTreeMap::new();
    for (name, _) in &pairs {
        if let Some(other) = spellings.insert(hyphenated(name), name).filter(|other| *other != name) {
            return Err(format!("{other} and {name} are the same setting; remove one of them"));
        }
    }
    Ok(pairs)
}

/// Finds the line in which a setting begins, counted from 1. The parsers do not keep it.
fn line_of(text: &str, name: &str) -> Option<usize> {
    let mut prefix = "";
    for (line, number) in text.lines().zip(1..) {
        let key = line.split(['=', ':']).next().unwrap_or_default().trim().trim_matches(['"', '\'']);
        if key.is_empty() || key.starts_with('#') {
            continue;
        }
        if !line.starts_with([' ', '\t']) {
            prefix = "";
        }
        match PARTS.iter().find(|(part, _)| *part == hyphenated(key)) {
            Some((_, begin)) => prefix = begin,
            None if hyphenated(&renamed(format!("{prefix}{key}"))) == hyphenated(name) => {
                return Some(number);
            }
            None => {}
        }
    }
    None
}

pub(super) type SettingPairs = Vec<(String, String)>;

/// Detects YAML by the file's extension, or else by the first line that is neither empty nor a comment.
fn is_yaml(path: &Path, text: &str) -> bool {
    match path.extension().and_then(|end| end.to_str()) {
        Some("toml") => return false,
        Some("yaml" | "yml" | "json") => return true,
        _ => {}
    }
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.next().is_some_and(|line| {
        let name = line.trim_start_matches(|c: char| c.is_alphanumeric() || matches!(c, '-' | '"' | '_'));
        name.trim_start().starts_with([':', '{']) || line == "---"
    })
}

pub(super) fn toml(text: &str) -> Result<SettingPairs, String> {
    let table: toml::Table = text.parse().map_err(|error| describe_syntax_error(text, &error))?;
    let pair = |(name, value): (String, toml::Value)| match (toml_text(&name, &value), line_of(text, &name)) {
        (Ok(value), _) => Ok((name, value)),
        (Err(what), Some(line)) => Err(format!("line {line}: {what}")),
        (Err(what), None) => Err(what),
    };
    table.into_iter().map(pair).collect()
}

/// Returns the parser's message and the line number, without the line itself, which may contain a secret.
fn describe_syntax_error(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
    format!("{}{}", line.unwrap_or_default(), error.message())
}

fn toml_text(name: &str, value: &toml::Value) -> Result<String, String> {
    match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Array(parts) => {
            let parts = parts.iter().map(|part| toml_text(name, part)).collect::<Result<Vec<_>, _>>();
            parts.map(|parts| parts.join(","))
        }
        toml::Value::Integer(_) | toml::Value::Float(_) | toml::Value::Boolean(_) => Ok(value.to_string()),
        toml::Value::Table(_) | toml::Value::Datetime(_) => {
            Err(format!("{name} is a {}; write a text, a number, true, false or a list", value.type_str()))
        }
    }
}

fn yaml(text: &str) -> Result<SettingPairs, String> {
    let documents = YamlLoader::load_from_str(text).map_err(|error| error.to_string())?;
    let mut pairs = SettingPairs::new();
    match documents.as_slice() {
        [] | [Yaml::Null | Yaml::BadValue] => {}
        [Yaml::Hash(settings)] => {
            for (name, value) in settings {
                let name = yaml_text("a name", name)?;
                match (PARTS.iter().find(|(part, _)| *part == hyphenated(&name)), value) {
                    (Some((_, begin)), Yaml::Hash(part)) => {
                        for (inner, value) in part {
                            let name = format!("{begin}{}", yaml_text("a name", inner)?);
                            pairs.push((renamed(name), yaml_text(&yaml_text("a name", inner)?, value)?));
                        }
                    }
                    (Some(_), Yaml::Null) => {}
                    (None, Yaml::Hash(_)) if hyphenated(&name) == DISCOVERY => {
                        pairs.push((name, "given".into()))
                    }
                    _ => pairs.push((name.clone(), yaml_text(&name, value)?)),
                }
            }
        }
        [_] => return Err("it is no list of settings; write NAME: VALUE in each line".into()),
        _ => return Err("it has several documents; write one".into()),
    }
    Ok(pairs)
}

fn renamed(name: String) -> String {
    ALLOWED.iter().find(|(from, _)| *from == hyphenated(&name)).map_or(name, |(_, to)| (*to).to_owned())
}

/// Converts a value to the text that the command line would have. Null becomes an empty text.
fn yaml_text(name: &str, value: &Yaml) -> Result<String, String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Ok(text.clone()),
        Yaml::Integer(number) if hyphenated(name) == TIME => Ok(format!("{number}ns")),
        Yaml::Integer(number) => Ok(number.to_string()),
        Yaml::Boolean(value) => Ok(value.to_string()),
        Yaml::Null => Ok(String::new()),
        Yaml::Array(parts) => {
            let parts = parts.iter().map(|part| yaml_text(name, part)).collect::<Result<Vec<_>, _>>();
            parts.map(|parts| parts.join(","))
        }
        Yaml::Hash(_) | Yaml::Alias(_) | Yaml::BadValue => {
            Err(format!("{name} is no value; write a text, a number, true, false or a list"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same() {
        let as_toml = "name = \"a\"\nheartbeat-interval = 50\ndns-anonymous = true\n\
            listen-client-urls = [\"http://a:1\", \"http://b:2\"]";
        let as_yaml = "# comment\nname: 'a'\nheartbeat-interval: 50\ndns-anonymous: true\n\
            listen-client-urls: [http://a:1, 'http://b:2']\n";
        let sorted = |mut pairs: SettingPairs| {
            pairs.sort();
            pairs
        };
        assert_eq!(sorted(toml(as_toml).expect("good")), sorted(yaml(as_yaml).expect("good")));
        assert!(is_yaml(Path::new("conf"), as_yaml) && !is_yaml(Path::new("conf"), as_toml));
        assert!(is_yaml(Path::new("conf"), "{\"name\": \"a\"}") && !is_yaml(Path::new("c.toml"), as_yaml));
    }

    #[test]
    fn a_syntax_error_names_the_line_and_shows_no_secret() {
        for (text, line) in [
            ("name = 'a'\npassword = hunter2", "line 2: "),
            ("name = 'a'\n  user = 'root:hunter2\n", "line 2: "),
            ("password = '''\nhunter2''' x", "line 2: "),
            ("nmae = a", "line 1: "),
        ] {
            let error = toml(text).expect_err("no TOML");
            assert!(error.starts_with(line) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn parts_of_etcds_file_are_flags_elsewhere() {
        let text = "peer-transport-security:\n  cert-file: x\n  allowed-cn:\nclient-transport-security:\n  \
            auto-tls: false\nwatch-progress-notify-interval: 5000000000\n";
        let expected = [
            ("peer-cert-file", "x"),
            ("peer-cert-allowed-cn", ""),
            ("auto-tls", "false"),
            ("watch-progress-notify-interval", "5000000000ns"),
        ];
        assert_eq!(
            yaml(text).expect("good"),
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
        assert!(yaml("- a\n").is_err() && yaml("name: {a: b}\n").is_err() && toml("[name]\na = 1").is_err());
    }
}
