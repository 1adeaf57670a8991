//! Interprets the health documents of Spring Boot Actuator and MicroProfile Health.

use http::StatusCode;
use serde_json::Value;

/// Fields that contain components: those of Spring Boot since 2.2 and before, and that of MicroProfile.
const COMPONENT_FIELDS: [&str; 3] = ["components", "details", "checks"];

/// Returns the reason why a response does not show a healthy instance; `None` if it does.
pub(super) fn problem(url: &str, status: StatusCode, body: &[u8]) -> Option<String> {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    if !document["status"].is_string() {
        return Some(format!("{url} answers {status}, without a JSON document that has a status"));
    }
    let mut problems = Vec::new();
    collect_problems("", &document, &mut problems);
    if problems.is_empty() {
        return (!status.is_success()).then(|| format!("{url} answers {status}"));
    }
    Some(problems.join("; "))
}

/// Adds the innermost components that are not `UP`, because the outer ones only repeat their status.
fn collect_problems(path: &str, component: &Value, problems: &mut Vec<String>) {
    let Some(status) = component["status"].as_str() else { return };
    let count_before = problems.len();
    for (name, inner) in components(component) {
        collect_problems(format!("{path}/{name}").trim_start_matches('/'), inner, problems);
    }
    if problems.len() == count_before && !status.eq_ignore_ascii_case("UP") {
        let name = if path.is_empty() { "the status" } else { path };
        let error = component["details"]["error"].as_str().map(|error| format!(": {error}"));
        problems.push(format!("{name} is {status}{}", error.unwrap_or_default()));
    }
}

fn components(component: &Value) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    for field in COMPONENT_FIELDS {
        match &component[field] {
            Value::Object(named) => found.extend(named.iter().map(|(name, inner)| (name.as_str(), inner))),
            Value::Array(list) => {
                found.extend(list.iter().map(|inner| (inner["name"].as_str().unwrap_or("a check"), inner)));
            }
            _ => {}
        }
    }
    found
}
