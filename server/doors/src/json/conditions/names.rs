//! Names under which people send conditions, and where each API takes them.
//!
//! The names are those of both schemas, of the client libraries, and of etcd 2 and similar stores. In a write, other
//! names count by their words.

use super::tree::JsonNode;
use prost_reflect::MessageDescriptor;

/// Fields of a stored record that comparisons test.
pub(super) const RECORD_FIELDS: [&str; 3] = ["version", "create_revision", "mod_revision"];

/// Names of conditions, each with the widest scope in which it can mean nothing else. The first match counts.
const NAMES: &[(NameScope, ConditionKind, &[&str])] = {
    use ConditionKind::{Absence, Branch, Comparison, ComparisonPart, Keep, Owner, Repetition, Token};
    use NameScope::{Anywhere, InComparison, InKeyWrite, InWrite};
    &[
        (InComparison, ComparisonPart, &["op", "operator", "result", "range", "range_end"]),
        (InComparison, ComparisonPart, &["count", "revision", "lease", "owner"]),
        (Anywhere, Token, &["guard", "guards", "fencing_token", "fencing_tokens"]),
        (InWrite, Token, &["token", "tokens", "fence", "epoch"]),
        (Anywhere, Absence, &["if_absent", "if_not_exists", "if_not_exist", "if_missing"]),
        (InWrite, Absence, &["nx", "create_only"]),
        (Anywhere, Comparison, &["compare", "compares", "prev_exist", "prev_value", "prev_index"]),
        (
            InWrite,
            Comparison,
            &["when", "if", "if_*", "only_if", "unless", "cas", "cmp", "expect", "expected"],
        ),
        (InWrite, Comparison, &["condition", "conditions", "precondition", "preconditions"]),
        (InKeyWrite, Comparison, &RECORD_FIELDS),
        (InKeyWrite, Branch, &["txn", "then", "otherwise", "else", "success", "failure"]),
        (InKeyWrite, Owner, &["lease", "owner"]),
        (InKeyWrite, Keep, &["keep_value", "keep_owner", "ignore_value", "ignore_lease"]),
        (InWrite, Repetition, &["idempotency", "idempotency_key", "not_after_ms"]),
    ]
};

/// Words that demand something of one of the [`STATE_WORDS`] in the same name, as in `expected_version`.
const DEMAND_WORDS: &[&str] = &["must", "not", "expect", "expected", "assert", "check", "match"];
/// Words for the state of a key.
const STATE_WORDS: &[&str] =
    &["value", "version", "revision", "rev", "index", "owner", "lease", "exist", "exists", "absent"];
/// Words that make a `token` or an `epoch` in the same name a fencing token, unlike that in `trace_token`.
const HOLD_WORDS: &[&str] = &["lock", "mutex", "semaphore", "election", "leader", "shard"];

/// Part of a request in which a field stands. Each scope lies within those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NameScope {
    /// Any request, including the values of its unknown fields.
    Anywhere,
    /// A message of a write of keys, locks or pools.
    InWrite,
    /// A message of a put, a delete or a transaction.
    InKeyWrite,
    /// A comparison of a transaction.
    InComparison,
}

/// Kind of condition that the sender of a field intends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConditionKind {
    /// A fencing token must be current.
    Token,
    /// The key must not exist.
    Absence,
    /// A comparison must hold.
    Comparison,
    /// The operator, operand or range of a comparison.
    ComparisonPart,
    /// Operations that depend on comparisons.
    Branch,
    /// A session must be alive, and own the key.
    Owner,
    /// The key must exist, and keep its value or owner.
    Keep,
    /// The write must not happen twice, or late.
    Repetition,
}

impl NameScope {
    /// Returns the scope of a request's own fields.
    pub(super) fn of_request(request: &MessageDescriptor) -> Self {
        if ["PutRequest", "DeleteRequest", "DeleteRangeRequest", "TxnRequest"].contains(&request.name()) {
            return Self::InKeyWrite;
        }
        let options = request.get_field_by_name("options").map(|field| field.kind());
        match options.as_ref().and_then(|kind| kind.as_message()) {
            Some(options) if options.name() == "WriteOptions" => Self::InWrite,
            Some(_) | None => Self::Anywhere,
        }
    }
}

impl ConditionKind {
    /// Returns the condition that a name stands for, in any spelling.
    pub(super) fn named(name: &str, scope: NameScope) -> Option<Self> {
        let name = snake_case(name);
        let is_match = |pattern: &&str| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == *pattern,
        };
        let found = NAMES.iter().find(|(widest, _, names)| *widest <= scope && names.iter().any(is_match));
        match found {
            Some((_, kind, _)) => Some(*kind),
            None if scope >= NameScope::InWrite => Self::from_words(&name),
            None => None,
        }
    }

    /// Returns the condition that the words of a name in snake case describe.
    fn from_words(name: &str) -> Option<Self> {
        let words = || name.split(|letter: char| !letter.is_ascii_alphanumeric());
        let has = |wanted: &[&str]| words().any(|word| wanted.contains(&word));
        let resembles = |wanted: &str| words().any(|word| is_within_one_typo(word, wanted));

        let is_guard = resembles("guard") || resembles("guards") || has(&["fence", "fences", "fencing"]);
        if is_guard || (has(&["token", "tokens", "epoch"]) && has(HOLD_WORDS)) {
            return Some(Self::Token);
        }

        let is_demand = has(&["if", "unless"]) || (has(DEMAND_WORDS) && has(STATE_WORDS));
        let is_absence =
            has(&["absent", "missing"]) || (has(&["not", "unless"]) && has(&["exist", "exists"]));
        if (is_demand && is_absence) || is_within_one_typo(name, "if_absent") {
            return Some(Self::Absence);
        }
        (is_demand || resembles("compare") || has(&["comparison", "comparisons"])).then_some(Self::Comparison)
    }

    /// Returns whether the value asks for anything. `"lease": 0` does not, but `"version": 0` does.
    pub(super) fn is_set_by(self, value: &JsonNode) -> bool {
        match self {
            Self::Absence | Self::Owner | Self::Keep | Self::Repetition => {
                !value.is_empty() && !value.is_zero()
            }
            Self::Token | Self::Comparison | Self::ComparisonPart | Self::Branch => !value.is_empty(),
        }
    }

    /// Says where the API of this request takes the condition.
    pub(super) fn right_place(self, request: &MessageDescriptor) -> String {
        if request.package_name() != "oarlock.v1" {
            return self.place_in_etcd().to_owned();
        }
        let place = self.place_in_native_api();
        match own_token(request) {
            Some(own) if self == Self::Token => {
                format!("this call takes its own token in `{own}`, and {place}")
            }
            Some(_) | None => place.to_owned(),
        }
    }

    fn place_in_native_api(self) -> &'static str {
        match self {
            Self::Token => {
                "a write takes a list of fencing tokens in `options.guards`, at the top of the request"
            }
            Self::Absence => "set `if_absent` beside the `key` of a put",
            Self::Comparison => "send comparisons to Kv/Txn, as a list in `txn.compare`",
            Self::ComparisonPart => {
                "a comparison has `range`, `op`, and one of `version`, `create_revision`, `mod_revision`, `value`, \
                 `owner` and `count`"
            }
            Self::Branch => "send operations to Kv/Txn, in `txn.then` and `txn.otherwise`",
            Self::Owner => "name the session as `owner`, beside the `key` of a put",
            Self::Keep => "set `keep_value` or `keep_owner` beside the `key` of a put",
            Self::Repetition => {
                "use `options.idempotency` and `options.not_after_ms`, at the top of the request"
            }
        }
    }

    fn place_in_etcd(self) -> &'static str {
        match self {
            Self::Token => {
                "etcd's API has no guards; use `compare` of /v3/kv/txn, or `options.guards` of the API at /v1/api"
            }
            Self::Absence => {
                "use `compare` of /v3/kv/txn, with the `target` CREATE and a `create_revision` of 0"
            }
            Self::Comparison => "send comparisons to /v3/kv/txn, as a list in `compare`",
            Self::ComparisonPart => {
                "a comparison has `key`, `range_end`, `result`, `target`, and one of `version`, `create_revision`, \
                 `mod_revision`, `value` and `lease`"
            }
            Self::Branch => "send operations to /v3/kv/txn, in `success` and `failure`",
            Self::Owner => "set `lease` beside the `key` of a put",
            Self::Keep => "set `ignore_value` or `ignore_lease` beside the `key` of a put",
            Self::Repetition => "send the header `Grpc-Metadata-Oarlock-Idempotency-Key`",
        }
    }
}

/// Returns the path of the token that a request is about, such as `held.token`.
fn own_token(request: &MessageDescriptor) -> Option<String> {
    request.fields().find_map(|field| {
        let kind = field.kind();
        let token = kind.as_message()?.fields().find(|inner| ["token", "epoch"].contains(&inner.name()))?;
        Some(format!("{}.{}", field.name(), token.name()))
    })
}

/// Returns true if two words differ at most by one added, missing or wrong letter, or by two swapped neighbours.
fn is_within_one_typo(one: &str, other: &str) -> bool {
    let (mut one, mut other) = (one.as_bytes(), other.as_bytes());
    while let ([first, rest @ ..], [other_first, other_rest @ ..]) = (one, other)
        && first == other_first
    {
        (one, other) = (rest, other_rest);
    }
    while let ([rest @ .., last], [other_rest @ .., other_last]) = (one, other)
        && last == other_last
    {
        (one, other) = (rest, other_rest);
    }
    match (one, other) {
        ([] | [_], [] | [_]) => true,
        ([first, second], swapped) => swapped == [*second, *first],
        _ => false,
    }
}

/// Converts `ifAbsent`, `If-Absent` and `IF_ABSENT` to `if_absent`.
pub(super) fn snake_case(name: &str) -> String {
    let mut converted = String::with_capacity(name.len());
    let mut is_after_lowercase = false;
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && is_after_lowercase {
            converted.push('_');
        }
        converted.push(if letter == '-' { '_' } else { letter.to_ascii_lowercase() });
        is_after_lowercase = letter.is_ascii_lowercase();
    }
    converted
}
