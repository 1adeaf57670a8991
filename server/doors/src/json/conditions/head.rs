//! Finds conditions in the query string and the headers. The APIs in JSON take conditions only in the body.

use super::names::{ConditionKind, NameScope};
use super::shapes::is_token_text;
use super::tree::JsonNode;
use super::{DropReason, NAME_CHARS_MAX, check_unknown_field};
use axum::http::HeaderMap;
use percent_encoding::percent_decode_str;
use prost_reflect::MessageDescriptor;
use serde_json::Value;
use tonic::Status;

/// Prefixes that people put before the name of a header of their own, in the order in which they can occur.
const HEADER_PREFIXES: [&str; 3] = ["grpc-metadata-", "x-", "oarlock-"];

/// Checks the query string of a request.
///
/// # Errors
/// A parameter is a condition.
pub(in crate::json) fn check_query(request: &MessageDescriptor, query: &str) -> Result<(), Status> {
    let scope = NameScope::of_request(request);
    for pair in query.split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        let [name, value] = [name, value].map(|text| percent_decode_str(text).decode_utf8_lossy());
        // Proxies take their credentials under this name.
        if name == "token" && !value.is_empty() && !is_token_text(&value) {
            continue;
        }

        let value = JsonNode::Scalar(value.parse().map_or_else(|_| value.as_ref().into(), Value::Bool));
        if let Err(dropped) = check_unknown_field(&name, &value, scope)
            && let DropReason::Misplaced(kind) = dropped.reason
        {
            return Err(refusal(request, "query parameter", &name, kind));
        }
    }
    Ok(())
}

/// Checks the headers of a request. Fewer names count than in a body, because HTTP has its own `Expect` and `If-…`.
///
/// # Errors
/// A header is a condition.
pub(in crate::json) fn check_headers(request: &MessageDescriptor, headers: &HeaderMap) -> Result<(), Status> {
    let is_write = NameScope::of_request(request) >= NameScope::InWrite;
    for (name, value) in headers {
        let bare = HEADER_PREFIXES
            .iter()
            .fold(name.as_str(), |rest, prefix| rest.strip_prefix(prefix).unwrap_or(rest));
        let kind = match bare {
            "if-none-match" if value == "*" => Some(ConditionKind::Absence),
            // On a read, it only comes from a cache.
            "if-none-match" => is_write.then_some(ConditionKind::Comparison),
            "if" | "if-match" | "if-unmodified-since" | "if-revision" => Some(ConditionKind::Comparison),
            "lock-token" => Some(ConditionKind::Token),
            _ if is_write => ConditionKind::named(bare, NameScope::Anywhere),
            _ => None,
        };
        if let Some(kind) = kind {
            return Err(refusal(request, "header", name.as_str(), kind));
        }
    }
    Ok(())
}

fn refusal(request: &MessageDescriptor, part: &str, name: &str, kind: ConditionKind) -> Status {
    Status::invalid_argument(format!(
        "the {part} `{name:.NAME_CHARS_MAX$}` would be ignored, so nothing was done. This API takes conditions in \
         the body: {}",
        kind.right_place(request)
    ))
}
