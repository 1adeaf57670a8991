//! Builds the journal from the agent's file.

use crate::commands::agent_file::{Config, JournalSection, ListenerSection};
use crate::commands::atomic::KnownDatabases;
use crate::commands::outbox::database_place;
use crate::error::CommandError;
use oarlock_atomic::journal::{JournalDatabase, JournalListener, JournalSettings, MessageJournal};
use oarlock_atomic::outbox::Webhook;
use oarlock_client::recipes::cron::Schedule;
use oarlock_client::{Client, Tls};
use std::fmt::Display;

/// Default schedule of the check, in UTC.
const NIGHTLY: &str = "0 3 * * *";

/// Journal of an agent's file.
pub struct ConfiguredJournal {
    pub(super) journal: MessageJournal,
    /// Times of the scheduled check, unless it is off.
    pub(super) schedule: Option<Schedule>,
    /// Digest of the databases' addresses. It differs between sites.
    pub(super) addresses: u32,
}

impl JournalSection {
    /// Returns the settings, with defaults for those that the file leaves out.
    pub fn settings(&self) -> JournalSettings {
        let default = JournalSettings::default();
        JournalSettings {
            root: self.root.clone().unwrap_or(default.root),
            keep: self.keep.unwrap_or(default.keep),
            margin: self.margin.unwrap_or(default.margin),
            settle: self.settle.unwrap_or(default.settle),
        }
    }
}

impl ConfiguredJournal {
    /// Checks the table `[journal]`, if the file has one. Connects to nothing yet.
    pub fn of(client: &Client, config: &Config) -> Result<Option<Self>, CommandError> {
        let Some(section) = &config.journal else { return Ok(None) };
        let known = KnownDatabases::from_environment(config.resource.clone(), &[])?;
        let mut journal = MessageJournal::new(client, section.settings()).map_err(wrong)?;
        let mut addresses = crc32fast::Hasher::new();
        // Brokers among the resources have no tables.
        for (name, url) in known.urls().iter().filter(|(_, url)| !url.starts_with("amqp")) {
            let wrong_address = |error| wrong(format!("the database {name:?} has a wrong address: {error}"));
            journal = journal.database(name, JournalDatabase::open(url).map_err(wrong_address)?);
            addresses.update(database_place(url).map_err(wrong_address)?.as_bytes());
        }
        for section in &section.listener {
            journal = journal.listener(listener(config, section)?).map_err(wrong)?;
        }
        let schedule = match section.check.as_deref().unwrap_or(NIGHTLY) {
            "off" => None,
            expression => Some(Schedule::new(expression).map_err(wrong)?),
        };
        let schedule = schedule.filter(|_| !section.listener.is_empty());
        Ok(Some(Self { journal, schedule, addresses: addresses.finalize() }))
    }
}

fn listener(config: &Config, section: &ListenerSection) -> Result<JournalListener, CommandError> {
    let ListenerSection { name, resource, sources, topics, undo, entities, cacert, reapply } = section;
    if let Some(outbox) =
        config.outbox.iter().find(|one| one.to == "oarlock" && sources.contains(&one.resource))
    {
        return Err(wrong(format!(
            "the listener {name:?} cannot be compared with {:?}: in Oarlock's queues, messages lose their ids",
            outbox.resource
        )));
    }
    if entities.is_none() && (*reapply || cacert.is_some()) {
        return Err(wrong(format!("the listener {name:?} has reapply or cacert, which need entities")));
    }
    let mut listener =
        JournalListener::new(name, resource, sources).map_err(wrong)?.topics(topics).reapply(*reapply);
    if let Some(topic) = undo {
        oarlock_atomic::message::Message::new(topic, "")
            .check()
            .map_err(|why| wrong(format!("undo of {name:?}: {why}")))?;
        listener = listener.undo(topic);
    }
    if let Some(url) = entities {
        let tls = cacert.iter().fold(Tls::new(), Tls::authorities);
        if cacert.is_some() {
            tls.check().map_err(wrong)?;
        }
        let url = Webhook::new(url).map_err(|error| wrong(format!("entities of {name:?}: {error}")))?;
        listener = listener.entities(url.tls(&tls));
    }
    Ok(listener)
}

fn wrong(reason: impl Display) -> CommandError {
    CommandError::Usage(format!("[journal]: {reason}"))
}
