//! Journal: makes databases agree again after they stopped at different moments, for example in a failover to
//! asynchronous replicas.
//!
//! # Model
//! The evidence is in the databases themselves, and travels with their own replication:
//!
//! * Relays [keep](crate::outbox::Relay::keep) sent messages in the outbox.
//! * Listeners write a receipt with the effect of each message, as the [inbox](crate::inbox) does.
//! * [`MessageJournal::write_marks`] writes a mark into each database every second, and a copy of it into Oarlock. A
//!   database whose mark is older than the copy has lost at least the time between them. The earliest moment at which a database
//!   stopped is the *common cut*.
//!
//! [`MessageJournal::check`] compares messages and receipts from the common cut on, and
//! [`MessageJournal::reconcile`] repairs:
//!
//! | finding | evidence | repair |
//! | --- | --- | --- |
//! | broken | a sent message has no receipt | the message is sent again, with its id |
//! | dangling | a receipt has no message | the listener is told to [undo](JournalListener::undo) it |
//! | disagreeing | the listener has [another version](JournalListener::entities) than an [`EntityRef`] | the listener [handles the newest message again](JournalListener::reapply) |
//!
//! # Guarantees
//! * Messages are compared by id, never by number, because a restored database may use a number again.
//! * A check changes nothing, and programs may write during it.
//! * A database that does not answer, has no marks, or stopped too long ago is named in the report. Nothing is
//!   concluded from it, and the others are compared.
//!
//! # Failure model
//! * A relay that does not keep messages makes their receipts look dangling. They are reported, and undone only if the
//!   source has lost marks at that time, or has a gap then and [`JournalScope::since_ms`] is set.
//! * A message that is sent again arrives after later messages with the same key that the listener has got meanwhile.
//!   Reconcile before programs write again, and [before relays start](MessageJournal::reconcile_with_relays).
//!
//! ```no_run
//! use oarlock_atomic::journal::{MessageJournal, JournalDatabase, JournalListener, JournalScope, JournalSettings};
//! use std::time::Duration;
//!
//! # async fn example(client: oarlock_client::Client) -> Result<(), oarlock_atomic::Error> {
//! let journal = MessageJournal::new(&client, JournalSettings::default())?
//!     .database("bank", JournalDatabase::open("postgres://app@10.0.0.5/bank")?)
//!     .database("shop", JournalDatabase::open("mariadb://app@10.0.0.6/shop")?)
//!     .listener(JournalListener::new("shop", "shop", &["bank"])?)?;
//! let report = journal.reconcile(JournalScope::default(), Duration::from_secs(30)).await;
//! println!("{} found, {} open", report.found.total(), report.open.total());
//! # Ok(())
//! # }
//! ```

mod compare;
mod database;
mod listener;
mod marks;
mod refs;
mod repair;
mod report;
mod survey;
mod versions;

pub use database::JournalDatabase;
pub use listener::JournalListener;
pub use marks::{JournalGap, JournalMark};
pub use refs::{EntityRef, REFS_HEADER};
pub use report::{
    DatabaseReport, FindingCounts, FindingKind, FindingState, JournalDatabaseState, JournalFinding,
    JournalReport, ListenerReport,
};

use crate::connect::invalid;
use crate::error::Error;
use compare::ListenerComparison;
use oarlock_client::Client;
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between queries while the journal waits for a relay or a listener.
const POLL: Duration = Duration::from_millis(200);
/// Longest time for which messages may be kept. Receipts are purged after 7 days, and a kept message without its
/// receipt would take effect twice.
const KEEP_MAX: Duration = Duration::from_secs(6 * 24 * 3600);

/// Settings of a journal. All its processes must use the same.
#[derive(Clone, Debug)]
pub struct JournalSettings {
    /// Prefix of the journal's keys in Oarlock. Default: `/journal`.
    pub root: String,
    /// Time for which relays keep sent messages; at most 6 days. Default: 26 hours, so that a nightly check sees all.
    pub keep: Duration,
    /// Time by which the comparison starts before the cut. It must exceed the time that a message takes from the relay
    /// to its receipt. Default: 5 minutes.
    pub margin: Duration,
    /// Time without any new receipt after which recently sent messages count as missing. Default: 5 s.
    pub settle: Duration,
}

impl Default for JournalSettings {
    fn default() -> Self {
        let (keep, margin) = (Duration::from_secs(26 * 3600), Duration::from_secs(300));
        Self { root: "/journal".to_owned(), keep, margin, settle: Duration::from_secs(5) }
    }
}

/// Extent of a check. By default it begins at the common cut, less the margin.
#[derive(Clone, Copy, Debug, Default)]
pub struct JournalScope {
    /// True to compare all messages that are kept.
    pub is_complete: bool,
    /// Time in milliseconds since 1970. Gaps that had ended before it count neither for the cut nor as lost time.
    /// The other gaps count as failovers: dangling references in them are undone even if no mark was lost.
    pub since_ms: Option<i64>,
    /// True if an outbox without any rows has really lost them all.
    pub allows_empty: bool,
}

/// Databases that exchange messages through outboxes, and the listeners of these messages.
#[derive(Clone)]
pub struct MessageJournal {
    client: Client,
    settings: JournalSettings,
    databases: BTreeMap<String, JournalDatabase>,
    listeners: Vec<JournalListener>,
}

impl MessageJournal {
    /// Creates a journal without databases.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the settings contradict each other.
    pub fn new(client: &Client, settings: JournalSettings) -> Result<Self, Error> {
        if settings.keep > KEEP_MAX {
            return Err(invalid("keep must not exceed 6 days, because receipts are removed after 7"));
        }
        if settings.keep / 2 < settings.margin || settings.margin.is_zero() {
            return Err(invalid("margin must be more than 0, and at most half of keep"));
        }
        Ok(Self { client: client.clone(), settings, databases: BTreeMap::new(), listeners: Vec::new() })
    }

    /// Adds a database. A database and its replicas must have the same name.
    pub fn database(mut self, name: impl Into<String>, database: JournalDatabase) -> Self {
        self.databases.insert(name.into(), database);
        self
    }

    /// Adds a listener.
    ///
    /// # Errors
    /// [`Error::Invalid`] if one of its databases was not added before, or if the listener was.
    pub fn listener(mut self, listener: JournalListener) -> Result<Self, Error> {
        let JournalListener { name, resource, sources, .. } = &listener;
        if let Some(unknown) = sources.iter().chain([resource]).find(|one| !self.databases.contains_key(*one))
        {
            return Err(invalid(format!("the listener {name:?} needs a database with the name {unknown:?}")));
        }
        if self.listeners.iter().any(|other| other.name == *name && other.resource == *resource) {
            return Err(invalid(format!(
                "the listener {name:?} is there twice; list all its sources in one place"
            )));
        }
        self.listeners.push(listener);
        Ok(self)
    }

    /// Returns the settings.
    pub fn settings(&self) -> &JournalSettings {
        &self.settings
    }

    /// Finds broken, dangling and disagreeing references. Changes nothing. Failures of databases are in the report.
    pub async fn check(&self, scope: JournalScope) -> JournalReport {
        let databases = self.survey(scope.since_ms).await;
        let cut_ms = survey::common_cut(&databases);
        let margin = millis(self.settings.margin);
        // The messages of older receipts may have been deleted already.
        let oldest = now_ms() - millis(self.settings.keep) + margin;
        let from_ms = cut_ms.filter(|_| !scope.is_complete).map_or(oldest, |cut| oldest.max(cut - margin));
        let (found, open) = Default::default();
        let mut report = JournalReport {
            cut_ms,
            from_ms,
            databases,
            listeners: Vec::new(),
            found,
            open,
            findings: Vec::new(),
        };
        self.compare(&mut report, scope).await;
        report
    }

    /// Compares all listeners, and replaces the listeners and findings of the report.
    async fn compare(&self, report: &mut JournalReport, scope: JournalScope) {
        let mut comparisons = Vec::new();
        for listener in &self.listeners {
            comparisons.push(ListenerComparison::run(self, report, listener, scope));
        }
        let results = futures::future::join_all(comparisons).await;
        (report.listeners, report.findings) = (Vec::new(), Vec::new());
        for result in results {
            report.listeners.push(result.report);
            report.findings.extend(result.findings);
            for name in result.empty_sources {
                let reason = "its outbox is empty. Is the address right, and does its relay keep messages?";
                report.exclude(&name, JournalDatabaseState::Empty, reason.to_owned());
            }
        }
        report.count_findings();
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the current time as a signed number, as the databases store it.
fn now_ms() -> i64 {
    i64::try_from(oarlock_client::milliseconds::now_ms()).unwrap_or(i64::MAX)
}
