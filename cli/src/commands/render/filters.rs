//! Filters of templates. Each quoting filter makes one value of a format, with its quotes, that nothing in the text can
//! break out of.

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Environment, Error, ErrorKind, Value, escape_formatter};

/// Adds the filters to an environment.
pub fn add_to(environment: &mut Environment<'static>) {
    environment.add_filter("json", json);
    environment.add_filter("yaml", yaml);
    environment.add_filter("shell", shell);
    environment.add_filter("nginx", nginx);
    environment.add_filter("fromjson", from_json);
    environment.add_filter("bool", boolean);
    // By default, these would be written as in Python: `True` and `None`.
    environment.set_formatter(|out, state, value| match value.kind() {
        ValueKind::Bool => escape_formatter(out, state, &Value::from(value.is_true().to_string())),
        ValueKind::None => escape_formatter(out, state, &Value::from("null")),
        _ => escape_formatter(out, state, value),
    });
}

/// Parses a text as a boolean. The engine's own filter takes every text that is not empty for true, even "false".
fn boolean(value: &Value) -> Result<bool, Error> {
    match single_text(value, "bool")?.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" | "" => Ok(false),
        _ => Err(invalid("the filter bool takes true, yes, on or 1, and false, no, off or 0".into())),
    }
}

fn json(value: &Value, options: Kwargs) -> Result<Value, Error> {
    // `tojson` would turn a misspelled name into `null`.
    if value.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }
    minijinja::filters::tojson(value, None, options)
}

/// Writes JSON, which is valid YAML once the characters that YAML forbids or reads as line breaks are escaped.
fn yaml(value: &Value, options: Kwargs) -> Result<String, Error> {
    let mut quoted = String::new();
    for character in json(value, options)?.to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                quoted += &format!("\\u{:04x}", u32::from(character));
            }
            _ => quoted.push(character),
        }
    }
    Ok(quoted)
}

fn shell(value: &Value) -> Result<String, Error> {
    Ok(format!("'{}'", single_text(value, "shell")?.replace('\'', r"'\''")))
}

fn nginx(value: &Value) -> Result<String, Error> {
    let text = single_text(value, "nginx")?;
    if text.contains('$') {
        return Err(invalid("the value has a $, which nginx reads as a variable and cannot quote".into()));
    }
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n").replace('\r', r"\r");
    Ok(format!("\"{escaped}\""))
}

/// Returns the text of a string, a number or a boolean.
fn single_text(value: &Value, filter: &str) -> Result<String, Error> {
    let text = match value.kind() {
        ValueKind::String | ValueKind::Number => value.to_string(),
        ValueKind::Bool => value.is_true().to_string(),
        kind => return Err(invalid(format!("the filter {filter} takes a text or a number, not {kind}"))),
    };
    if text.contains('\0') {
        return Err(invalid(format!("the value has a zero byte, which the filter {filter} cannot quote")));
    }
    Ok(text)
}

fn from_json(text: &str) -> Result<Value, Error> {
    let document = serde_json::from_str(text.trim_start_matches('\u{feff}'));
    document.map(template_value).map_err(|error| invalid(format!("the value is not JSON: {error}")))
}

/// Converts a JSON document to a value of templates.
pub fn template_value(document: serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match document {
        Json::Null => Value::from(()),
        Json::Bool(truth) => Value::from(truth),
        Json::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(signed), _) => Value::from(signed),
            (None, Some(unsigned)) => Value::from(unsigned),
            (None, None) => Value::from(number.as_f64()),
        },
        Json::String(text) => Value::from(text),
        Json::Array(items) => items.into_iter().map(template_value).collect(),
        Json::Object(fields) => {
            Value::from_pairs(fields.into_iter().map(|(name, field)| (name, template_value(field))))
        }
    }
}

/// Creates the error for a wrong use of a filter or a function.
pub fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, message)
}
