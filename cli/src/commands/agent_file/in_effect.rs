//! Describes the settings of the agent's file for `--check`, and warns of paths that expect a shell.

use toml::{Table, Value};

/// Settings that may contain a password or a token. Of a URL, even the path may be a secret.
const SECRETS: [&str; 8] =
    ["url", "to", "entities", "prometheus", "headers", "prometheus_headers", "command", "notify"];
/// Last words of the settings that name a file or a directory.
const PATH_ENDINGS: [&str; 4] = ["dir", "cacert", "cert", "key"];
const HIDDEN: &str = "(not shown)";

/// Replaces all values that may contain a secret.
pub(super) fn hide_secrets(settings: &mut Table) {
    visit(settings, &mut |name, value| {
        let has_login = value.as_str().is_some_and(|text| text.contains("://") && text.contains(['@', '?']));
        if has_login || SECRETS.contains(&name) {
            *value = HIDDEN.into();
        }
    });
}

/// Returns a warning for each path with `~` or a variable, which the agent does not replace.
pub(super) fn unexpanded_paths(settings: &mut Table) -> Vec<String> {
    let mut warnings = Vec::new();
    visit(settings, &mut |name, value| {
        let is_path = name.rsplit('_').next().is_some_and(|ending| PATH_ENDINGS.contains(&ending));
        let path = value.as_str().unwrap_or_default();
        if is_path && (path.starts_with('~') || path.contains('$')) {
            warnings.push(format!(
                "{name} is {path:?}, and is used as written: ~ and variables are not replaced. Write the whole path"
            ));
        }
    });
    warnings
}

/// Calls `action` with each name and value, at any depth.
fn visit(settings: &mut Table, action: &mut dyn FnMut(&str, &mut Value)) {
    for (name, value) in settings {
        action(name, value);
        match value {
            Value::Table(table) => visit(table, action),
            Value::Array(items) => {
                items.iter_mut().filter_map(Value::as_table_mut).for_each(|table| visit(table, action));
            }
            _ => {}
        }
    }
}
