//! Interprets the health documents of Spring Boot Actuator and MicroProfile Health.

use super::CheckResult;
use crate::registry::Health;
use http::StatusCode;
use serde_json::Value;

/// Fields that contain components: those of Spring Boot since 2.2 and before, and that of MicroProfile. Spring Boot 1
/// has its components beside the status.
const COMPONENT_FIELDS: [&str; 3] = ["components", "details", "checks"];

/// Component that is not `UP`.
struct FailingComponent {
    reason: String,
    /// True for the status `UNKNOWN`. Healthy Spring applications have it for parts that they do not use.
    is_unknown: bool,
}

/// Returns the health that a response shows. The application's own status decides whether the instance is usable, and
/// the components give the reason.
pub(super) fn judge(url: &str, status: StatusCode, body: &[u8]) -> CheckResult {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    let parts: Vec<&str> =
        components(&document).into_iter().filter_map(|(_, part)| status_of(part)).collect();
    let is_healthy = match status_of(&document) {
        Some(overall) => is_up(overall),
        None if parts.is_empty() => {
            let reason = format!("{url} answers {status}, without a JSON document that has a status");
            return CheckResult::new(Health::Critical, reason);
        }
        // A document without a status of its own is summed up as Spring would do it.
        None => {
            parts.iter().any(|part| is_up(part)) && parts.iter().all(|part| is_up(part) || is_unknown(part))
        }
    };
    let failing = failing_components("", &document);
    let has_known = failing.iter().any(|component| !component.is_unknown);
    let named = failing.iter().filter(|component| !(has_known && component.is_unknown));
    let reason = named.map(|component| component.reason.as_str()).collect::<Vec<_>>().join("; ");
    if !is_healthy {
        CheckResult::new(Health::Critical, reason)
    } else if !status.is_success() {
        CheckResult::new(Health::Critical, format!("{url} answers {status}"))
    } else if has_known {
        CheckResult::new(Health::Warning, reason)
    } else {
        CheckResult::new(Health::Passing, "")
    }
}

/// Returns the innermost components that are not `UP`, because the outer ones only repeat their status.
fn failing_components(path: &str, component: &Value) -> Vec<FailingComponent> {
    let mut failing = Vec::new();
    for (name, inner) in components(component).into_iter().filter(|(_, inner)| status_of(inner).is_some()) {
        failing.extend(failing_components(format!("{path}/{name}").trim_start_matches('/'), inner));
    }
    let Some(status) = status_of(component).filter(|status| !is_up(status)) else { return failing };
    let is_explained = failing.iter().any(|inner| !inner.is_unknown || is_unknown(status));
    if !is_explained {
        let name = if path.is_empty() { "the status" } else { path };
        let error = component["details"]["error"].as_str().or(component["error"].as_str());
        let error = error.map(|error| format!(": {error}")).unwrap_or_default();
        failing.push(FailingComponent {
            reason: format!("{name} is {status}{error}"),
            is_unknown: is_unknown(status),
        });
    }
    failing
}

fn components(component: &Value) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    for (field, value) in component.as_object().into_iter().flatten() {
        match value {
            _ if !COMPONENT_FIELDS.contains(&field.as_str()) => found.push((field.as_str(), value)),
            Value::Object(named) => found.extend(named.iter().map(|(name, inner)| (name.as_str(), inner))),
            Value::Array(list) => {
                found.extend(list.iter().map(|inner| (inner["name"].as_str().unwrap_or("a check"), inner)));
            }
            _ => {}
        }
    }
    found
}

/// Returns the status of a component. Some frameworks call it `state`, but so do details such as that of a circuit
/// breaker, whose values mean something else.
fn status_of(component: &Value) -> Option<&str> {
    let is_status = |state: &&str| is_up(state) || is_unknown(state) || state.eq_ignore_ascii_case("DOWN");
    component["status"].as_str().or_else(|| component["state"].as_str().filter(is_status))
}

fn is_up(status: &str) -> bool {
    status.eq_ignore_ascii_case("UP")
}

fn is_unknown(status: &str) -> bool {
    status.eq_ignore_ascii_case("UNKNOWN")
}
