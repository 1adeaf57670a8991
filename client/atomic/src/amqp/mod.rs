//! RabbitMQ: receives messages, sends messages, and delivers messages after a transaction.
//!
//! # Model
//! A [`RabbitMq`] has one connection for sending and one for receiving. Each is opened when it is first needed, and
//! reopened after it was lost.
//!
//! * [`RabbitMq::consume`] gives the messages of a queue to an [inbox](crate::inbox).
//! * As a [`Broker`](crate::outbox::Broker), it sends the messages of an [outbox](crate::outbox).
//! * As a [`Follower`] it delivers a message of a transaction over several databases: `tx.follow("rabbit",
//!   Message::new("orders", body).to_payload())`.
//!
//! # Guarantees
//! * A message counts as sent when the broker has confirmed it. Messages are *persistent* and *mandatory*: a durable
//!   queue keeps them through a restart, and a message that no queue takes is returned and reported.
//! * The `message_id` is the outbox row's id, or the name of the transaction's branch, in every repetition.
//! * If the broker refuses one message by closing the channel, for example because the message is too large, the
//!   messages that were sent with it are sent again, each by itself.
//!
//! # Failure model
//! * If a confirmation is lost, the message is sent again. An inbox recognises it by its id; any other consumer sees it
//!   twice.
//! * RabbitMQ 4 removes a message that was returned to a quorum queue 20 times. [`Deliveries`] replaces the message by
//!   a copy before that happens. The copy is at the end of the queue.
//! * While the broker is short of memory or disk, it accepts no messages. Consumers still work.
//! * A queue that is full, or whose node is down, takes no messages for some time. Such a message is postponed, not
//!   refused.
//!
//! # TLS
//! Addresses with `amqps://` take the parameters that RabbitMQ's own clients have: `cacertfile`, `certfile`, `keyfile`
//! and `verify=verify_none`. [`RabbitMq::tls`] has the same settings for programs.
//!
//! ```no_run
//! use oarlock_atomic::amqp::RabbitMq;
//! use oarlock_atomic::inbox::Inbox;
//!
//! # async fn example() -> Result<(), oarlock_atomic::Error> {
//! let rabbit = RabbitMq::new("amqp://127.0.0.1:5672/%2f")?;
//! let mut orders = Inbox::new("billing", rabbit.consume("orders").dead_letters("orders.dead"))?;
//! let order = orders.next().await?;
//! # Ok(())
//! # }
//! ```

mod amqp_message;
mod connections;
mod consume;
mod failure;
mod publish;
mod received;

pub use consume::Deliveries;
pub use received::Received;

use crate::address::Address;
use crate::connect::invalid;
use crate::error::Error;
use crate::id::BranchName;
use crate::message::Message;
use crate::outbox::Broker;
use crate::resource::{Failure, Follower};
use async_trait::async_trait;
use bytes::Bytes;
use connections::BrokerConnections;
use failure::refused;
use lapin::uri::AMQPUri;
use oarlock_tls::Tls;
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use std::time::Duration;

/// Client of a RabbitMQ broker. Cheap to clone; all clones share their connections.
#[derive(Clone)]
pub struct RabbitMq {
    connections: Arc<BrokerConnections>,
    exchange: String,
    patience: Duration,
}

impl RabbitMq {
    /// Creates a client for an address such as `amqp://shop@host:5672/%2f?password_file=/run/secrets/rabbit`. Does not
    /// connect yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the address is wrong, or if its password or a file for TLS cannot be read.
    pub fn new(url: &str) -> Result<Self, Error> {
        let Address { url, password } = Address::read(url)?;
        // The parser's message may contain the password.
        let mut uri: AMQPUri = url
            .parse()
            .map_err(|_| invalid("this is no address of RabbitMQ: amqp://USER@HOST:PORT/VHOST is"))?;
        if let Some(password) = password {
            uri.authority.userinfo.password = password;
        }
        let connections = BrokerConnections::new(uri, tls_of(&url)?);
        Ok(Self {
            connections: Arc::new(connections),
            exchange: String::new(),
            patience: Duration::from_secs(30),
        })
    }

    /// Sets the trusted CAs and the client certificate for an `amqps://` address. They replace the TLS settings in the
    /// address, and apply to new connections. Default: the CAs that the operating system trusts.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.connections = Arc::new(BrokerConnections::new(self.connections.uri.clone(), tls));
        self
    }

    /// Sets the exchange to which messages are sent, with their topic as the routing key. Default: the default
    /// exchange, where the topic is the name of a queue.
    pub fn exchange(mut self, exchange: impl Into<String>) -> Self {
        self.exchange = exchange.into();
        self
    }

    /// Sets the timeout for responses of the broker, such as confirmations. After a timeout, the connection is closed
    /// and the messages are sent again. Default: 30 s.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Consumes the messages of a queue, for an [inbox](crate::inbox).
    pub fn consume(&self, queue: impl Into<String>) -> Deliveries {
        Deliveries::new(self.clone(), queue.into())
    }

    /// Returns the address without credentials.
    fn address(&self) -> String {
        let uri = &self.connections.uri;
        format!("{}:{}, virtual host {:?}", uri.authority.host, uri.authority.port, uri.vhost)
    }
}

/// Reads the TLS settings of an address, which have the names of RabbitMQ's URI query parameters.
fn tls_of(url: &str) -> Result<Tls, Error> {
    let (mut tls, mut certificate, mut key) = (Tls::new(), None, None);
    let query = url.split_once('?').map_or("", |(_, query)| query);
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
        match name {
            "cacertfile" => tls = tls.authorities(value),
            "certfile" => certificate = Some(value),
            "keyfile" => key = Some(value),
            "verify" if value == "verify_none" => tls = tls.without_verification(),
            _ => {}
        }
    }
    let tls = match (certificate, key) {
        (None, None) => tls,
        // One file may hold both certificate and key.
        (Some(certificate), key) => tls.certificate(certificate.clone(), key.unwrap_or(certificate)),
        (None, Some(_)) => return Err(invalid("the address of RabbitMQ has a keyfile and no certfile")),
    };
    if url.starts_with("amqps:") {
        tls.check().map_err(|error| invalid(format!("TLS to RabbitMQ: {error}")))?;
    }
    Ok(tls)
}

#[async_trait]
impl Follower for RabbitMq {
    fn describe(&self) -> String {
        format!("RabbitMQ at {}", self.address())
    }

    async fn deliver(&self, branch: &BranchName, payload: &Bytes) -> Result<(), Failure> {
        let message = Message::from_payload(branch.to_string(), payload).map_err(refused)?;
        self.publish(&[&message]).await.pop().unwrap_or(Ok(()))
    }

    async fn ping(&self) -> Result<(), Failure> {
        self.connections.channel(connections::Direction::Publish, self.patience).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_has_no_password() {
        let broker = RabbitMq::new("amqp://me:secret@10.0.0.7:5673/shop").unwrap();
        assert_eq!(broker.describe(), "RabbitMQ at 10.0.0.7:5673, virtual host \"shop\"");
        for wrong in ["http://me:secret@10.0.0.7", "amqp:me:secret@10.0.0.7", "secret"] {
            let refused = RabbitMq::new(wrong).map(|_| ()).unwrap_err().to_string();
            assert!(!refused.contains("secret"), "{refused}");
        }
    }

    #[test]
    fn an_address_names_files_for_tls() {
        let refused = |url: &str| RabbitMq::new(url).map(|_| ()).unwrap_err().to_string();
        assert!(refused("amqps://10.0.0.7?cacertfile=/no/such%20ca.crt").contains("/no/such ca.crt"));
        assert!(refused("amqps://10.0.0.7?keyfile=/a.key").contains("certfile"));
        let broker = RabbitMq::new("amqps://10.0.0.7?verify=verify_none").unwrap();
        assert_eq!(broker.describe(), "RabbitMQ at 10.0.0.7:5671, virtual host \"/\"");
    }
}
