//! Closes the gaps between the template engine and Python's Jinja that ordinary templates meet.

use minijinja::value::{Kwargs, ValueKind, from_args};
use minijinja::{Environment, Error, ErrorKind, State, Value, filters};

/// Functions whose result is a text, even if it looks like a number.
const TEXT_FUNCTIONS: [&str; 3] = ["key(", "leader(", "env("];

/// Adds Python's usual methods of strings and dictionaries, and lets numbers have white space around them, as a value
/// from a file has.
pub fn add_to(environment: &mut Environment<'static>) {
    environment.set_unknown_method_callback(|state, value, method, arguments| match value.as_str() {
        Some(text) => string_method(state, text, method, arguments),
        None if value.kind() == ValueKind::Map => map_method(state, value, method, arguments),
        None => Err(ErrorKind::UnknownMethod.into()),
    });

    environment.add_filter("int", |state: &State, value: &Value, default, base, options: Kwargs| {
        filters::int(state, &trimmed(value), default, base, options)
    });
    environment.add_filter("float", |state: &State, value: &Value, default, options: Kwargs| {
        filters::float(state, &trimmed(value), default, options)
    });
}

fn trimmed(value: &Value) -> Value {
    value.as_str().map_or_else(|| value.clone(), |text| Value::from(text.trim()))
}

fn string_method(state: &mut State, text: &str, method: &str, arguments: &[Value]) -> Result<Value, Error> {
    let with_text = [&[Value::from(text)], arguments].concat();
    match method {
        "lower" | "upper" | "title" | "capitalize" | "replace" | "split" => {
            state.apply_filter(method, &with_text)
        }
        "splitlines" => state.apply_filter("lines", &with_text),
        "strip" | "lstrip" | "rstrip" => {
            let (characters,): (Option<&str>,) = from_args(arguments)?;
            let is_stripped = |c: char| characters.map_or(c.is_whitespace(), |all| all.contains(c));
            Ok(Value::from(match method {
                "lstrip" => text.trim_start_matches(is_stripped),
                "rstrip" => text.trim_end_matches(is_stripped),
                _ => text.trim_matches(is_stripped),
            }))
        }
        "startswith" => Ok(Value::from(text.starts_with(from_args::<(&str,)>(arguments)?.0))),
        "endswith" => Ok(Value::from(text.ends_with(from_args::<(&str,)>(arguments)?.0))),
        "join" => {
            let (items,): (Value,) = from_args(arguments)?;
            state.apply_filter("join", &[items, Value::from(text)])
        }
        _ => Err(ErrorKind::UnknownMethod.into()),
    }
}

fn map_method(state: &mut State, map: &Value, method: &str, arguments: &[Value]) -> Result<Value, Error> {
    match (method, arguments) {
        ("items", []) => state.apply_filter("items", std::slice::from_ref(map)),
        ("keys", []) => Ok(map.try_iter()?.collect()),
        ("values", []) => map.try_iter()?.map(|name| map.get_item(&name)).collect(),
        ("get", [name] | [name, _]) => {
            let found = map.get_item(name)?;
            Ok(if found.is_undefined() {
                arguments.get(1).cloned().unwrap_or(Value::from(()))
            } else {
                found
            })
        }
        _ => Err(ErrorKind::UnknownMethod.into()),
    }
}

/// Returns the numbers of the lines that compare a function's text with a number, as `key("/n") > 100` does. The engine
/// takes every text for greater than every number, and has no way to refuse that.
pub fn lines_that_compare_text(source: &str) -> impl Iterator<Item = usize> {
    let compares_with_number = |call: &str| {
        let Some((_, rest)) = call.split_once(')') else { return false };
        let operators = ["==", "!=", "<=", ">=", "<", ">"];
        let operand = operators.iter().find_map(|operator| rest.trim_start().strip_prefix(operator));
        operand.is_some_and(|operand| {
            operand.trim_start_matches([' ', '-']).starts_with(|c: char| c.is_ascii_digit())
        })
    };
    source.lines().zip(1..).filter_map(move |(line, number)| {
        let mut calls = TEXT_FUNCTIONS.iter().flat_map(|function| line.split(function).skip(1));
        calls.any(compares_with_number).then_some(number)
    })
}
