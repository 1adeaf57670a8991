//! Writes JSON values as YAML, for `--output yaml`.

use serde_json::Value;

/// Words that YAML 1.1 reads as booleans or null unless they are quoted.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// A value as a YAML document. Strings are always quoted, so that none turns into a number or a boolean.
pub fn document(value: &Value) -> String {
    format!("---\n{}\n", lines(value).join("\n"))
}

fn lines(value: &Value) -> Vec<String> {
    let mut all = Vec::new();
    match value {
        Value::Object(fields) if is_block(value) => {
            for (name, field) in fields {
                if is_block(field) {
                    all.push(format!("{}:", key(name)));
                    all.extend(lines(field).iter().map(|line| format!("  {line}")));
                } else {
                    all.push(format!("{}: {}", key(name), scalar(field)));
                }
            }
        }
        Value::Array(items) if is_block(value) => {
            for (at, line) in items.iter().flat_map(|item| lines(item).into_iter().enumerate()) {
                all.push(format!("{} {line}", if at == 0 { '-' } else { ' ' }));
            }
        }
        _ => all.push(scalar(value)),
    }
    all
}

/// True for an object or array that is not empty, and so takes lines of its own.
fn is_block(value: &Value) -> bool {
    value.as_object().is_some_and(|fields| !fields.is_empty())
        || value.as_array().is_some_and(|items| !items.is_empty())
}

fn key(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        && !RESERVED.contains(&name);
    if is_plain { name.to_owned() } else { scalar(&name.into()) }
}

/// A value in JSON's form, which is YAML's too, except that YAML needs more characters escaped.
fn scalar(value: &Value) -> String {
    let is_special = |c: char| c.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(c);
    let escape = |c: char| if is_special(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    value.to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn nesting_is_kept_and_text_stays_text() {
        let value =
            json!({ "a": [{ "b": 1, "c": [] }, [null, "no"]], "d: e": "1\n\u{85}", "on": { "f": true } });
        let expected = "---\na:\n  - b: 1\n    c: []\n  - - null\n    - \"no\"\n\"d: e\": \"1\\n\\u0085\"\n\
            \"on\":\n  f: true\n";
        assert_eq!(document(&value), expected);
    }
}
