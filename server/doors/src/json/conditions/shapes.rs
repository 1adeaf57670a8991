//! Recognizes a guard or a comparison by its content, under any name.

use super::names::{ConditionKind, RECORD_FIELDS, snake_case};
use super::tree::{JsonField, JsonNode};
use serde_json::Value;

/// Fields of a guard that say what its token is for.
const GUARD_SUBJECTS: [&str; 5] = ["lock", "election", "shard", "key", "node_path"];
/// Beginnings of a guard in the form of `OARLOCK_GUARD`.
const GUARD_PREFIXES: [&str; 6] = ["lock:", "semaphore:", "election:", "shard:", "key:", "node:"];
/// Operators and targets of comparisons in both APIs.
const COMPARISON_WORDS: [&str; 9] =
    ["equal", "not_equal", "greater", "less", "version", "create", "mod", "value", "lease"];

/// Returns the kind of the first condition within a value.
pub(super) fn find_condition(value: &JsonNode) -> Option<ConditionKind> {
    match value {
        JsonNode::Scalar(text) => text.as_str().is_some_and(is_guard_text).then_some(ConditionKind::Token),
        JsonNode::List(items) => items.iter().find_map(find_condition),
        JsonNode::Object(fields) => {
            condition_of_object(fields).or_else(|| fields.iter().find_map(|(_, inner)| find_condition(inner)))
        }
    }
}

/// Returns true for a fencing token, and for a whole token of the REST API, which begins with one.
pub(super) fn is_token_text(text: &str) -> bool {
    text.split('-').next().is_some_and(|number| number.parse::<u64>().is_ok())
}

fn is_guard_text(text: &str) -> bool {
    GUARD_PREFIXES.iter().any(|prefix| text.starts_with(prefix))
        && text.rsplit_once('=').is_some_and(|(_, token)| is_token_text(token))
}

fn condition_of_object(fields: &[JsonField]) -> Option<ConditionKind> {
    let fields: Vec<_> = fields.iter().map(|(name, value)| (snake_case(name), value)).collect();
    let has = |names: &[&str], is_fit: fn(&JsonNode) -> bool| {
        fields.iter().any(|(name, value)| names.contains(&name.as_str()) && is_fit(value))
    };
    let is_given = |value: &JsonNode| !value.is_empty();

    if has(&["token"], is_number) && has(&GUARD_SUBJECTS, is_given) {
        return Some(ConditionKind::Token);
    }

    // A key with only a value is a label, and one with all its revisions is a record that was read.
    let is_record = RECORD_FIELDS.iter().all(|name| has(&[name], is_given));
    let has_test = has(&RECORD_FIELDS, is_number) || has(&["op", "result", "target"], is_comparison_word);
    let tests_key = has(&["key", "range"], is_given) && has_test && !is_record;
    let tests_range = has(&["range"], |range| matches!(range, JsonNode::Object(_)))
        && has(&["value", "owner", "count"], is_given);
    (tests_key || tests_range).then_some(ConditionKind::Comparison)
}

fn is_number(value: &JsonNode) -> bool {
    match value {
        JsonNode::Scalar(Value::String(text)) => text.parse::<u64>().is_ok(),
        JsonNode::Scalar(number) => number.is_u64(),
        JsonNode::List(_) | JsonNode::Object(_) => false,
    }
}

fn is_comparison_word(value: &JsonNode) -> bool {
    let JsonNode::Scalar(Value::String(text)) = value else { return false };
    COMPARISON_WORDS.iter().any(|word| text.eq_ignore_ascii_case(word))
}
