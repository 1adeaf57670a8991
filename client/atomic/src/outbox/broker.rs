//! Interface to the brokers that an outbox sends its messages to.

use crate::message::Message;
use crate::resource::Failure;
use async_trait::async_trait;
use std::num::NonZeroUsize;
use std::time::Duration;

/// Broker that accepts messages and confirms that it has stored them.
#[async_trait]
pub trait Broker: Send + Sync {
    /// Sends messages in any order, and waits for their confirmations. The results are in the order of the messages.
    /// [`Failure::Refused`] concerns only that message, and after [`Failure::Unreachable`] every message without a
    /// confirmation is sent again.
    async fn publish(&self, messages: &[&Message]) -> Vec<Result<(), Failure>>;

    /// Sends messages, and can postpone single ones. Otherwise like [`publish`](Self::publish), which it calls by
    /// default.
    async fn offer(&self, messages: &[&Message]) -> Vec<Publication> {
        self.publish(messages).await.into_iter().map(Publication::from).collect()
    }

    /// Sends messages like [`offer`](Self::offer), which it calls by default. Also returns for each message how long the
    /// relay should wait at least before it tries again. The relay calls only this method.
    async fn offer_with_pauses(&self, messages: &[&Message]) -> Vec<(Publication, Duration)> {
        self.offer(messages).await.into_iter().map(|publication| (publication, Duration::ZERO)).collect()
    }

    /// Returns how many calls the relay may make at a time, each with one message. A slow message then delays only its
    /// own key. By default `None`: the relay makes one call at a time, with a batch of messages.
    fn requests_max(&self) -> Option<NonZeroUsize> {
        None
    }
}

/// Response of the broker to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Publication {
    /// The broker has stored the message.
    Confirmed,
    /// The broker cannot accept this message now, for example because its queue is full. The relay tries again until
    /// the broker accepts it, and sends other messages in the meantime.
    Postponed {
        /// Reason why the message is postponed.
        reason: String,
    },
    /// The broker refused the message, or could not be reached.
    Failed(Failure),
}

impl From<Result<(), Failure>> for Publication {
    fn from(outcome: Result<(), Failure>) -> Self {
        outcome.map_or_else(Self::Failed, |()| Self::Confirmed)
    }
}
