//! Parameters of requests: the query string, and the names in the path.

use crate::discovery::filter::{Filter, WantedHealth};
use crate::http_api::{HttpApiError, time};
use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use oarlock_proto::registry;
use oarlock_types::Revision;
use std::time::Duration;

/// Longest `wait` of a request.
pub const WAIT_MAX: Duration = Duration::from_secs(600);
/// Largest number of instances or services in a response, and the default.
pub const LIMIT_MAX: usize = 1000;
/// Largest number of tags in a filter.
const TAGS_MAX: usize = 16;

/// The query string of a request for a service, or for the list of services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceQuery {
    /// Conditions for the instances.
    pub filter: Filter,
    /// Zone whose instances come first.
    pub zone: Option<String>,
    /// Largest number of results.
    pub limit: usize,
    /// Sort instances by name instead of at random.
    pub by_name: bool,
    /// Time to wait for a change.
    pub wait: Duration,
    /// Revision that the client has seen. A waiting request is answered when the service changes after it, and
    /// no response is older than it.
    pub after: Revision,
    /// Ask the leader instead of this member's cache.
    pub linearizable: bool,
    /// Name after which the list of services starts.
    pub start_after: String,
}

impl Default for ServiceQuery {
    fn default() -> Self {
        Self {
            filter: Filter::default(),
            zone: None,
            limit: LIMIT_MAX,
            by_name: false,
            wait: Duration::ZERO,
            after: Revision(0),
            linearizable: false,
            start_after: String::new(),
        }
    }
}

impl ServiceQuery {
    /// Parses the parameters of a query string.
    ///
    /// # Errors
    /// An unknown parameter, or an invalid value.
    pub fn parse(pairs: &[(String, String)]) -> Result<Self, HttpApiError> {
        let mut asked = Self::default();
        for (name, value) in pairs {
            asked.set(name, value)?;
        }
        if asked.linearizable && !asked.wait.is_zero() {
            return Err(HttpApiError::bad(
                "wait goes with the member's cache, not with consistency=linearizable",
            ));
        }
        Ok(asked)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), HttpApiError> {
        let bad = |how: &str| HttpApiError::bad(format!("{name} is {value:?}; it must be {how}"));
        match name {
            "health" => {
                self.filter.health = match value {
                    "usable" => WantedHealth::Usable,
                    "passing" => WantedHealth::Passing,
                    "any" => WantedHealth::Any,
                    _ => return Err(bad("usable, passing or any")),
                }
            }
            "zone" => self.zone = Some(value.to_owned()).filter(|zone| !zone.is_empty()),
            "tag" if self.filter.tags.len() == TAGS_MAX => {
                return Err(HttpApiError::bad(format!("more than {TAGS_MAX} tags are asked for")));
            }
            "tag" => self.filter.tags.push(value.to_owned()),
            "limit" => {
                let limit = value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
                self.limit = limit.ok_or_else(|| bad("a number from 1 to 1000"))?;
            }
            "order" => {
                self.by_name = match value {
                    "random" => false,
                    "name" => true,
                    _ => return Err(bad("random or name")),
                }
            }
            "wait" => {
                let wait = time(value).filter(|wait| *wait <= WAIT_MAX);
                self.wait = wait.ok_or_else(|| bad("a time of at most 10m, such as 30s"))?;
            }
            "after" => {
                self.after = value.parse().map(Revision).map_err(|_| bad("a revision, a number"))?;
            }
            "consistency" => {
                self.linearizable = match value {
                    "cached" => false,
                    "linearizable" => true,
                    _ => return Err(bad("cached or linearizable")),
                }
            }
            "start_after" => self.start_after = value.to_owned(),
            _ => {
                let known = "health, zone, tag, limit, order, wait, after, consistency and start_after";
                return Err(HttpApiError::bad(format!("{name:?} is not known here; known are {known}")));
            }
        }
        Ok(())
    }
}

/// Parameters of the path, or axum's error.
pub type PathParameters<T> = Result<Path<T>, PathRejection>;

/// Returns the service's name from the path.
///
/// # Errors
/// The name is not valid.
pub fn service(path: PathParameters<String>) -> Result<String, HttpApiError> {
    let Path(service) = path.map_err(|rejection| HttpApiError::bad(rejection.body_text()))?;
    name("a service", &service)?;
    Ok(service)
}

/// Returns the names of the service and the instance from the path.
///
/// # Errors
/// One of the names is not valid.
pub fn instance(path: PathParameters<(String, String)>) -> Result<(String, String), HttpApiError> {
    let Path((service, instance)) = path.map_err(|rejection| HttpApiError::bad(rejection.body_text()))?;
    name("a service", &service)?;
    name("an instance", &instance)?;
    Ok((service, instance))
}

/// Checks the name of a service or an instance.
///
/// # Errors
/// The name is not valid.
fn name(what: &str, name: &str) -> Result<(), HttpApiError> {
    if registry::is_name(name) {
        return Ok(());
    }
    Err(HttpApiError::bad(format!(
        "{name:?} cannot be the name of {what}: 1 to 63 letters a-z, digits and hyphens, no hyphen at either end"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Result<ServiceQuery, HttpApiError> {
        let pair = |pair: &str| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        ServiceQuery::parse(&text.split('&').filter_map(pair).collect::<Vec<_>>())
    }

    #[test]
    fn everything_has_a_default_and_can_be_asked_for() {
        assert_eq!(of("").expect("good"), ServiceQuery::default());
        let asked = of("health=passing&zone=a&tag=x&tag=y&limit=3&order=name&wait=1m&after=7").expect("good");
        assert_eq!(
            asked.filter,
            Filter { health: WantedHealth::Passing, tags: vec!["x".into(), "y".into()] }
        );
        assert_eq!((asked.zone.as_deref(), asked.limit, asked.by_name), (Some("a"), 3, true));
        assert_eq!((asked.wait, asked.after), (Duration::from_secs(60), Revision(7)));
        assert_eq!(of("wait=30").expect("seconds").wait, Duration::from_secs(30));
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        for bad in [
            "health=good",
            "limit=0",
            "limit=1001",
            "limit=x",
            "order=size",
            "wait=11m",
            "wait=soon",
            "after=-1",
            "consistency=strong",
            "colour=red",
            "wait=1s&consistency=linearizable",
        ] {
            assert!(of(bad).is_err(), "{bad}");
        }
        assert!(of(&"tag=a&".repeat(TAGS_MAX + 1)).is_err());
        assert!(name("a service", "Web").is_err() && name("a service", "web-1").is_ok());
    }
}
