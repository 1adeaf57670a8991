//! Listeners: consumers whose receipts the journal compares with outboxes.

use super::database::JournalRow;
use crate::connect::invalid;
use crate::error::Error;
use crate::mark::{Consumer, Identity};
use crate::message::Message;
use crate::outbox::Webhook;

/// Beginning of the id of a message that asks a listener to undo another one.
pub(super) const UNDO_PREFIX: &str = "undo:";

/// Consumer that receives all its messages from outboxes of the journal, and writes a receipt for each.
#[derive(Clone)]
pub struct JournalListener {
    pub(super) name: String,
    consumer: Consumer,
    pub(super) resource: String,
    pub(super) sources: Vec<String>,
    topics: Vec<String>,
    pub(super) undo: Option<String>,
    pub(super) entities: Option<Webhook>,
    pub(super) reapplies: bool,
}

impl JournalListener {
    /// Describes the consumer `name`, which has its receipts in the database `resource`, and gets the messages of the
    /// outboxes in the databases `sources`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if no inbox can have this name, or if there is no source.
    pub fn new(name: &str, resource: &str, sources: &[impl AsRef<str>]) -> Result<Self, Error> {
        let consumer = Consumer::new(name).map_err(|failure| invalid(failure.to_string()))?;
        if sources.is_empty() {
            return Err(invalid(format!("the listener {name:?} has no sources")));
        }
        let sources = sources.iter().map(|source| source.as_ref().to_owned()).collect();
        let (name, resource) = (name.to_owned(), resource.to_owned());
        Ok(Self {
            name,
            consumer,
            resource,
            sources,
            topics: Vec::new(),
            undo: None,
            entities: None,
            reapplies: false,
        })
    }

    /// Sets the topics that the listener gets. Default: all.
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.topics = topics.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the topic on which the listener is told to undo a message that its source has lost. The body is the id of
    /// that message. Default: dangling references are only reported.
    pub fn undo(mut self, topic: impl Into<String>) -> Self {
        self.undo = Some(topic.into());
        self
    }

    /// Sets the URL at which the listener tells its versions of entities. It gets `{"entities": ["order/17"]}` by
    /// `POST`, and answers `{"order/17": 3}`, with `null` for an entity that it lacks. Entities that it leaves out are
    /// not compared. Default: versions are not compared.
    pub fn entities(mut self, url: Webhook) -> Self {
        self.entities = Some(url);
        self
    }

    /// Allows the journal to make the listener handle a message a second time, if the listener lacks the message's
    /// version of an entity. Allow this only for messages that set a state. Default: the difference is only reported.
    pub fn reapply(mut self, is_allowed: bool) -> Self {
        self.reapplies = is_allowed;
        self
    }

    /// Returns the id of the receipt that the listener writes for a message.
    pub(super) fn receipt_id(&self, message_id: &str) -> String {
        self.consumer.mark(&Identity::Id(message_id.to_owned())).id().to_owned()
    }

    /// Returns the id of a receipt's message, or its digest if the id is long.
    pub(super) fn message_id<'a>(&self, receipt_id: &'a str) -> &'a str {
        receipt_id.get(self.name.len() + 1..).unwrap_or_default()
    }

    /// Returns whether the listener must have a receipt of this message, once it is sent.
    pub(super) fn expects(&self, row: &JournalRow) -> bool {
        match row.id.strip_prefix(UNDO_PREFIX) {
            Some(rest) => rest.split(':').next() == Some(self.name.as_str()),
            None => self.topics.is_empty() || self.topics.contains(&row.topic),
        }
    }

    /// Returns the id of the message that undoes another one. It is the same each time, so the inbox undoes only once.
    pub(super) fn undo_id(&self, message_id: &str) -> String {
        format!("{UNDO_PREFIX}{}:{message_id}", self.name)
    }

    pub(super) fn undo_message(&self, message_id: &str) -> Option<Message> {
        let message = Message::new(self.undo.clone()?, message_id.to_owned());
        Some(message.id(self.undo_id(message_id)).header("listener", &self.name))
    }
}
