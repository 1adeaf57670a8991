//! Describes the settings that count, for `--check`, and warns of paths that expect a shell.

use super::joiner::SECRETS;
use super::setting_sources::{GivenSetting, SettingSource};

/// Returns a setting as a line of TOML, with its source as a comment. The value of a secret is left out.
pub(super) fn describe(name: &str, given: &GivenSetting) -> String {
    let source = match &given.source {
        SettingSource::Line => "command line".to_owned(),
        SettingSource::Variable(variable) => variable.clone(),
        SettingSource::File(path, None) => path.display().to_string(),
        SettingSource::File(path, Some(line)) => format!("{}, line {line}", path.display()),
    };
    if SECRETS.contains(&name) {
        return format!("# {name} is set, and not shown  # {source}");
    }
    format!("{name} = {}  # {source}", toml::Value::String(given.value.clone()))
}

/// Returns the name and the quoted value in a line of [`describe`], if the setting is from the settings file.
pub(super) fn file_setting(line: &str) -> Option<(String, String)> {
    let (setting, source) = line.rsplit_once("  # ")?;
    let (name, value) = setting.split_once(" = ")?;
    source.contains(", line ").then(|| (name.to_owned(), value.to_owned()))
}

/// Returns a warning for a path with a part that only a shell would replace, such as `$HOME` or `~app`.
pub(super) fn unexpanded_path(name: &str, given: &GivenSetting) -> Option<String> {
    let path = &given.value;
    let is_path = name.ends_with("-file") || matches!(name, "data-dir" | "audit-log");
    let has_variable = path.contains('$');
    let has_other_home = path.starts_with('~') && path != "~" && !path.starts_with("~/");
    (is_path && (has_variable || has_other_home)).then(|| {
        format!(
            "{given} is {path:?}, and is used as written: variables and ~USER are not replaced. Write the whole \
             path, or begin it with ~/"
        )
    })
}
