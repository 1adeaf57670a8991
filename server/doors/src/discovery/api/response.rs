//! JSON form of instances in responses.

use crate::discovery::table::InstanceEntry;
use crate::http_api::as_json;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use oarlock_proto::registry::Instance;
use oarlock_types::Revision;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

const REVISION: HeaderName = HeaderName::from_static("oarlock-revision");
const AGE: HeaderName = HeaderName::from_static("oarlock-age-ms");

/// An instance in a response.
#[derive(Serialize)]
pub struct InstanceView<'e> {
    name: &'e str,
    revision: u64,
    #[serde(flatten)]
    instance: &'e Instance,
}

impl<'e> From<&'e InstanceEntry> for InstanceView<'e> {
    fn from(entry: &'e InstanceEntry) -> Self {
        Self { name: &entry.name, revision: entry.revision.get(), instance: &entry.instance }
    }
}

/// Instances of a service, as a response.
#[derive(Serialize)]
pub struct InstanceList<'e> {
    service: &'e str,
    revision: u64,
    age_ms: u64,
    /// True if more instances match than the response has.
    more: bool,
    instances: Vec<InstanceView<'e>>,
}

impl<'e> InstanceList<'e> {
    /// Creates a response with the `found` instances out of `all` that match.
    pub fn new(
        service: &'e str,
        found: impl ExactSizeIterator<Item = &'e Arc<InstanceEntry>>,
        all: usize,
        stand: ResponseFreshness,
    ) -> Self {
        Self {
            service,
            revision: stand.revision.get(),
            age_ms: stand.age_ms(),
            more: all > found.len(),
            instances: found.map(|entry| InstanceView::from(&**entry)).collect(),
        }
    }
}

/// Revision and age of the data in a response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseFreshness {
    /// Revision up to which all changes are included.
    pub revision: Revision,
    /// Upper limit of the data's age.
    pub age: Duration,
}

impl ResponseFreshness {
    /// The age in milliseconds.
    pub fn age_ms(&self) -> u64 {
        u64::try_from(self.age.as_millis()).unwrap_or(u64::MAX)
    }

    /// Creates a response with the revision and the age in its headers.
    pub fn response(&self, body: &impl Serialize) -> Response {
        let mut response = as_json(StatusCode::OK, body);
        response.headers_mut().insert(REVISION, HeaderValue::from(self.revision.get()));
        response.headers_mut().insert(AGE, HeaderValue::from(self.age_ms()));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_pinned() {
        let text = r#"{"address":"10.0.0.7","port":80,"tags":["x"],"health":"warning"}"#;
        let instance = serde_json::from_str(text).expect("a record");
        let entry = Arc::new(InstanceEntry { name: "a".into(), instance, revision: Revision(7) });
        let stand = ResponseFreshness { revision: Revision(9), age: Duration::from_millis(12) };
        let body = serde_json::to_string(&InstanceList::new("web", [&entry].into_iter(), 2, stand));
        let expected = concat!(
            r#"{"service":"web","revision":9,"age_ms":12,"more":true,"instances":[{"name":"a","revision":7,"#,
            r#""address":"10.0.0.7","port":80,"weight":100,"tags":["x"],"health":"warning"}]}"#
        );
        assert_eq!(body.expect("plain data"), expected);
    }
}
