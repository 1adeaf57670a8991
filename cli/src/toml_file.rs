//! Reads TOML files whose settings may be written with hyphens or with underscores.

use serde::de::DeserializeOwned;
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer};

/// A mistake in a file: its place, if known, and its cause.
type TomlMistake = (Option<Range<usize>>, String);

/// Origin of the keys of a table.
#[derive(Clone, Copy)]
enum KeyOrigin {
    /// The keys are names of settings.
    Settings,
    /// The user chooses the keys, such as names of headers, so they stay as written.
    User,
}

/// Parses a file into a type whose fields have underscores. `user_tables` names the tables whose keys the user chooses.
///
/// # Errors
/// The cause and the line number, without the line itself, which may contain a password.
pub fn parse<T: DeserializeOwned>(text: &str, user_tables: &[&str]) -> Result<T, String> {
    deserialize(text, user_tables).map_err(|(span, cause)| match span {
        Some(span) => {
            let line = text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1;
            let hint = hint_for(text.lines().nth(line - 1).unwrap_or_default(), &cause);
            format!("line {line}: {cause}{}", hint.map(|hint| format!("; {hint}")).unwrap_or_default())
        }
        None => cause,
    })
}

/// Says what to type, for the mistakes that word processors and single brackets cause.
fn hint_for(line: &str, cause: &str) -> Option<String> {
    let line = line.trim_matches([' ', '\t']);
    // The cause may be another one, because these characters are right inside of a string.
    let is_syntax = !["unknown ", "invalid type", "missing field", "duplicate"]
        .iter()
        .any(|start| cause.starts_with(start));
    if is_syntax && line.contains(['“', '”', '„', '‘', '’']) {
        return Some("write straight quotes (\" or ') in place of the curly ones".to_owned());
    }
    if is_syntax && line.contains(['\u{a0}', '\u{202f}', '\u{200b}', '\u{3000}']) {
        return Some(
            "the line has a no-break or invisible space; type it again with ordinary spaces".to_owned(),
        );
    }
    let (table, _) = line.strip_prefix('[')?.split_once(']')?;
    let is_name = table.chars().all(|c| c.is_alphanumeric() || "._- ".contains(c));
    let needs_list = cause.ends_with("expected a sequence") || cause.starts_with("duplicate key");
    (is_name && needs_list)
        .then(|| format!("each entry of a list begins with [[{table}]], in double brackets"))
}

fn deserialize<T: DeserializeOwned>(text: &str, user_tables: &[&str]) -> Result<T, TomlMistake> {
    let mistake = |error: toml::de::Error| (error.span(), error.message().to_owned());
    let mut root = DeTable::parse(text).map_err(mistake)?;
    normalize_table(root.get_mut(), KeyOrigin::Settings, user_tables)?;
    T::deserialize(Deserializer::from(root)).map_err(mistake)
}

/// Replaces hyphens by underscores in the names of settings, in this table and below it.
fn normalize_table(
    table: &mut DeTable<'_>,
    keys: KeyOrigin,
    user_tables: &[&str],
) -> Result<(), TomlMistake> {
    for (key, value) in std::mem::take(table) {
        let (name, inner_keys) = match keys {
            KeyOrigin::User => (key.get_ref().to_string(), KeyOrigin::Settings),
            KeyOrigin::Settings => {
                let name = key.get_ref().replace('-', "_");
                let is_users = user_tables.contains(&name.as_str());
                (name, if is_users { KeyOrigin::User } else { KeyOrigin::Settings })
            }
        };
        let value = normalize_value(value, inner_keys, user_tables)?;
        if table.insert(Spanned::new(key.span(), name.clone().into()), value).is_some() {
            return Err((
                Some(key.span()),
                format!("{name} is given twice, with hyphens and with underscores"),
            ));
        }
    }
    Ok(())
}

fn normalize_value<'t>(
    mut value: Spanned<DeValue<'t>>,
    keys: KeyOrigin,
    user_tables: &[&str],
) -> Result<Spanned<DeValue<'t>>, TomlMistake> {
    match value.get_mut() {
        DeValue::Table(table) => normalize_table(table, keys, user_tables)?,
        DeValue::Array(items) => {
            let normalized = items.iter().map(|item| normalize_value(item.clone(), keys, user_tables));
            *items = normalized.collect::<Result<_, _>>()?;
        }
        _ => {}
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_settings_get_underscores_and_the_users_own_stay() {
        let written = "a-b = 1\n[[c-d]]\nheaders.X-Id = 'x-y'\nheaders.headers = { e-f = 2 }";
        let expected = "a_b = 1\n[[c_d]]\nheaders.X-Id = 'x-y'\nheaders.headers = { e_f = 2 }";
        assert_eq!(parse::<toml::Table>(written, &["headers"]), Ok(expected.parse().expect("TOML")));
    }
}
