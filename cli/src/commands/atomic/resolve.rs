//! atomic resolve: finishes transactions that coordinators have left behind.

use super::KnownDatabases;
use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use oarlock_atomic::trace::Event;
use oarlock_atomic::{Participant, Resolver};
use oarlock_client::Client;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Interval at which a lasting outage is printed again.
const REPEAT_EVERY: Duration = Duration::from_secs(300);
/// Time without a failure after which an outage counts as ended.
const OUTAGE_END: Duration = Duration::from_secs(30);

/// Outages that were printed, by resource and reason. A resolver reports them in each pass.
#[derive(Default)]
struct PrintedOutages(BTreeMap<(String, String), PrintedOutage>);

/// Times at which an outage was last printed, and last reported.
struct PrintedOutage {
    printed: Instant,
    reported: Instant,
}

impl PrintedOutages {
    /// Notes an event, and returns whether to print it.
    fn is_news(&mut self, event: &Event, now: Instant) -> bool {
        let Event::Unreachable { resource, reason } = event else { return true };
        self.0.retain(|_, outage| now < outage.reported + OUTAGE_END && now < outage.printed + REPEAT_EVERY);

        let key = (resource.clone(), reason.clone());
        let is_news = !self.0.contains_key(&key);
        self.0.entry(key).or_insert(PrintedOutage { printed: now, reported: now }).reported = now;
        is_news
    }
}

/// Resolves once, or until told to stop.
pub async fn run(
    common: &CommonArgs,
    root: String,
    known: &KnownDatabases,
    once: bool,
) -> Result<ExitCode, CommandError> {
    let (stop, _reloads) = StopSignal::listen_as_daemon()?;
    let participants = known.all()?;
    let is_json = common.is_json();
    if !once {
        let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
        let running = resolver(&client, root, participants, is_json).start();
        stop.requested().await;
        running.stop().await;
        return Ok(ExitCode::SUCCESS);
    }
    let mut resolver = resolver(&common.connect().await?, root, participants, is_json);
    let looking = async { Ok(resolver.pass().await?) };
    let report = stop.run_unless_stopped("looking at the databases", looking).await?;
    if is_json {
        output::print_json(
            &json!({ "in_doubt": report.in_doubt, "oldest_s": report.oldest.map(|age| age.as_secs_f64()) }),
        );
    } else {
        say!("branches that were in doubt: {}", report.in_doubt);
    }
    match unfinished(&report.events) {
        None => Ok(ExitCode::SUCCESS),
        Some(what) => Err(CommandError::ConditionFailed(what)),
    }
}

/// Databases and branches that one pass could not finish, for the operator; `None` without any.
fn unfinished(events: &[Event]) -> Option<String> {
    let (mut away, mut open) = (BTreeSet::new(), BTreeSet::new());
    for event in events {
        match event {
            Event::Unreachable { resource, .. } => drop(away.insert(resource.as_str())),
            Event::Left { branch, .. } => drop(open.insert(branch.to_string())),
            _ => {}
        }
    }
    let away = (!away.is_empty())
        .then(|| format!("not looked at, or not to the end: {}", Vec::from_iter(away).join(", ")));
    let open = (!open.is_empty()).then(|| format!("left in doubt: {}", Vec::from_iter(open).join(", ")));
    away.into_iter().chain(open).reduce(|all, next| format!("{all}; {next}"))
}

/// A resolver that prints what it does.
pub fn resolver(
    client: &Client,
    root: String,
    participants: Vec<(String, Participant)>,
    is_json: bool,
) -> Resolver {
    let outages = Mutex::new(PrintedOutages::default());
    let resolver = Resolver::new(client, root).on_event(move |event| {
        if outages.lock().unwrap_or_else(PoisonError::into_inner).is_news(event, Instant::now()) {
            print_event(is_json, event);
        }
    });
    participants.into_iter().fold(resolver, |resolver, (name, participant)| match participant {
        Participant::Database(database) => resolver.resource(name, database),
        Participant::Follower(follower) => resolver.follower(name, follower),
    })
}

/// Prints an event of a resolver.
pub fn print_event(is_json: bool, event: &Event) {
    if is_json {
        output::print_json(&json!(event));
    } else {
        say!("{event}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_atomic::BranchName;

    #[test]
    fn an_outage_is_printed_when_it_begins_or_changes_and_then_rarely() {
        let start = Instant::now();
        let mut outages = PrintedOutages::default();
        let mut is_news = |reason: &str, second| {
            let event = Event::Unreachable { resource: "bank".into(), reason: reason.into() };
            outages.is_news(&event, start + Duration::from_secs(second))
        };
        assert_eq!(Vec::from_iter((0..400).filter(|second| is_news("it is off", *second))), [0, 300]);
        assert!(is_news("it starts", 400));
        assert!(is_news("it is off", 440), "this is another outage");
    }

    #[test]
    fn a_look_that_settled_everything_is_a_success() {
        let branch: BranchName = "000000000000009f:7:9:shop".parse().expect("a name");
        let finished = Event::Finished { branch: branch.clone(), decision: oarlock_atomic::Decision::Commit };
        assert_eq!(unfinished(&[finished]), None);
        let away = Event::Unreachable { resource: "bank".into(), reason: "it is off".into() };
        let open = Event::Left { branch, why: "its connection is open".into() };
        let text = unfinished(&[away.clone(), open, away]).expect("two things");
        assert_eq!(text, "not looked at, or not to the end: bank; left in doubt: 000000000000009f:7:9:shop");
    }
}
