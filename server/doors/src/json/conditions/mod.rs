//! Refuses a request in JSON if its conversion would drop a condition, so that the write would happen without it.
//!
//! The conversion ignores unknown fields, unknown values of enumerations, the first of two equal fields, and text after
//! the request. Released programs may rely on that, so only what is recognizably a condition is refused: by its
//! name ([`names`]) or its content ([`shapes`]), in the body or before it ([`head`]).

mod head;
mod names;
mod shapes;
#[cfg(test)]
mod tests;
mod tree;

pub(super) use head::{check_headers, check_query};
use names::{ConditionKind, NameScope, RECORD_FIELDS, snake_case};
use prost_reflect::{EnumDescriptor, EnumValueDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::Value;
use tonic::Status;
use tree::{JsonField, JsonNode};

/// Number of characters of a field's name that a refusal repeats.
const NAME_CHARS_MAX: usize = 40;

/// A condition that the conversion would drop.
struct DroppedCondition {
    /// Path of the field, such as `.txn.then[0].put.guard`.
    path: String,
    reason: DropReason,
}

enum DropReason {
    /// The schema has no such field at this place.
    Misplaced(ConditionKind),
    /// A later field of the same name replaces this one.
    Repeated,
    /// The enumeration has no such value.
    UnknownValue(EnumDescriptor),
    /// The operand of one of etcd's comparisons belongs to this `target`, but the comparison has another one.
    OtherTarget(EnumValueDescriptor),
}

type ConditionCheck = Result<(), DroppedCondition>;

/// Checks the text of a request.
///
/// # Errors
/// The text has a condition that would be dropped. The message names its right place.
pub(super) fn check_request(request: &MessageDescriptor, text: &[u8]) -> Result<(), Status> {
    let root = serde_json::from_slice(text).map_err(|error| Status::invalid_argument(error.to_string()))?;
    check_message(request, &root, NameScope::of_request(request)).map_err(|dropped| dropped.refusal(request))
}

/// Checks the text after the only request of a body. A brace that closes too early moves fields there.
///
/// # Errors
/// The text names a condition.
pub(super) fn check_trailing_text(request: &MessageDescriptor, text: &[u8]) -> Result<(), Status> {
    let scope = NameScope::of_request(request);
    let text = String::from_utf8_lossy(text);
    let mut quoted = text.split('"').skip(1).step_by(2);
    match quoted.find(|name| ConditionKind::named(name, scope).is_some()) {
        Some(name) => Err(Status::invalid_argument(format!(
            "`{name:.NAME_CHARS_MAX$}` comes after the end of the request, and would be ignored: check the braces"
        ))),
        None => Ok(()),
    }
}

/// Checks a message of the schema, or a list of them.
fn check_message(message: &MessageDescriptor, node: &JsonNode, scope: NameScope) -> ConditionCheck {
    let fields = match node {
        JsonNode::Scalar(_) => return Ok(()),
        JsonNode::List(items) => return check_items(items, |item| check_message(message, item, scope)),
        JsonNode::Object(fields) => fields,
    };
    let scope = if message.name() == "Compare" { NameScope::InComparison } else { scope };
    // A program that reads a record and sends all of it back as a put does not mean its revisions as conditions.
    let is_record = message.name() == "PutRequest"
        && RECORD_FIELDS.iter().all(|wanted| fields.iter().any(|(name, _)| snake_case(name) == *wanted));

    let mut known: Vec<(FieldDescriptor, &JsonNode)> = Vec::new();
    for (name, value) in fields {
        let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name))
        else {
            if !(is_record && RECORD_FIELDS.contains(&snake_case(name).as_str())) {
                check_unknown_field(name, value, scope)?;
            }
            continue;
        };
        check_value(&field, value, scope).map_err(|dropped| dropped.in_field(name))?;

        match known.iter_mut().find(|(earlier, _)| *earlier == field) {
            Some((_, earlier)) => {
                let is_condition =
                    scope == NameScope::InComparison || check_ignored_field(name, earlier, scope).is_err();
                if is_condition && *earlier != value {
                    return Err(DroppedCondition::new(DropReason::Repeated).in_field(name));
                }
                *earlier = value;
            }
            None => known.push((field, value)),
        }
    }

    if message.full_name() == "etcdserverpb.Compare" {
        check_operand(message, &known)?;
    }
    Ok(())
}

/// Checks the value of a field that the schema has.
fn check_value(field: &FieldDescriptor, value: &JsonNode, scope: NameScope) -> ConditionCheck {
    match field.kind() {
        Kind::Message(inner) => check_message(&inner, value, scope),
        // An unknown operator would become EQUAL.
        Kind::Enum(values) if scope == NameScope::InComparison => {
            if !value.is_empty() && enum_value(&values, value).is_none() {
                return Err(DroppedCondition::new(DropReason::UnknownValue(values)));
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks that one of etcd's comparisons uses its operand. With another `target`, it would compare with zero.
fn check_operand(compare: &MessageDescriptor, fields: &[(FieldDescriptor, &JsonNode)]) -> ConditionCheck {
    let Some(Kind::Enum(targets)) = compare.get_field_by_name("target").map(|field| field.kind()) else {
        return Ok(());
    };
    let given = fields.iter().find(|(field, _)| field.name() == "target");
    let given = given.and_then(|(_, value)| enum_value(&targets, value));
    let given = given.unwrap_or_else(|| targets.default_value());

    for (field, value) in fields {
        // The name of each operand begins with its target, as `mod_revision` does with MOD.
        let name = field.name().to_ascii_uppercase();
        let Some(needed) = targets.values().find(|target| name.starts_with(target.name())) else { continue };
        if needed != given && !value.is_empty() && !value.is_zero() {
            return Err(DroppedCondition::new(DropReason::OtherTarget(needed)).in_field(field.name()));
        }
    }
    Ok(())
}

/// Checks a field that its message does not have, by its names and then by its content.
fn check_unknown_field(name: &str, value: &JsonNode, scope: NameScope) -> ConditionCheck {
    check_ignored_field(name, value, scope)?;
    if scope >= NameScope::InWrite
        && let Some(kind) = shapes::find_condition(value)
    {
        return Err(DroppedCondition::new(DropReason::Misplaced(kind)).in_field(name));
    }
    Ok(())
}

/// Checks that neither a field nor any field within it has the name of a condition.
fn check_ignored_field(name: &str, value: &JsonNode, scope: NameScope) -> ConditionCheck {
    if let Some(kind) = ConditionKind::named(name, scope)
        && kind.is_set_by(value)
    {
        return Err(DroppedCondition::new(DropReason::Misplaced(kind)).in_field(name));
    }
    // Options are meant for the request. Any other value may be the sender's own data, with its own `version`.
    let scope = if name.eq_ignore_ascii_case("options") { scope } else { NameScope::Anywhere };
    check_ignored_value(value, scope).map_err(|dropped| dropped.in_field(name))
}

fn check_ignored_value(value: &JsonNode, scope: NameScope) -> ConditionCheck {
    let check_field = |(name, value): &JsonField| check_ignored_field(name, value, scope);
    match value {
        JsonNode::Scalar(_) => Ok(()),
        JsonNode::List(items) => check_items(items, |item| check_ignored_value(item, scope)),
        JsonNode::Object(fields) => fields.iter().try_for_each(check_field),
    }
}

fn check_items(items: &[JsonNode], check: impl Fn(&JsonNode) -> ConditionCheck) -> ConditionCheck {
    for (index, item) in items.iter().enumerate() {
        check(item).map_err(|dropped| dropped.in_item(index))?;
    }
    Ok(())
}

fn enum_value(values: &EnumDescriptor, node: &JsonNode) -> Option<EnumValueDescriptor> {
    match node {
        JsonNode::Scalar(Value::String(name)) => values.get_value_by_name(name),
        JsonNode::Scalar(number) => values.get_value(number.as_i64()?.try_into().ok()?),
        JsonNode::List(_) | JsonNode::Object(_) => None,
    }
}

impl DroppedCondition {
    fn new(reason: DropReason) -> Self {
        Self { path: String::new(), reason }
    }

    fn in_field(self, name: &str) -> Self {
        Self { path: format!(".{name:.NAME_CHARS_MAX$}{}", self.path), ..self }
    }

    fn in_item(self, index: usize) -> Self {
        Self { path: format!("[{index}]{}", self.path), ..self }
    }

    fn refusal(self, request: &MessageDescriptor) -> Status {
        let advice = match self.reason {
            DropReason::Misplaced(kind) => kind.right_place(request),
            DropReason::Repeated => "the field occurs twice; send it once".to_owned(),
            DropReason::UnknownValue(values) => {
                let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
                format!("its value must be one of {}", names.join(", "))
            }
            DropReason::OtherTarget(needed) => format!("set `target` to {}", needed.name()),
        };
        let path = self.path.strip_prefix('.').unwrap_or(&self.path);
        Status::invalid_argument(format!("`{path}` would be ignored, so nothing was done: {advice}"))
    }
}
