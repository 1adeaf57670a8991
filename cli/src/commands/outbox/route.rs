//! Destinations for the messages of outboxes.

use crate::args::{RelayArgs, WhenRefusedArg};
use crate::error::CommandError;
use oarlock_atomic::amqp::RabbitMq;
use oarlock_atomic::outbox::{Broker, Queues, Webhook};
use oarlock_client::{Client, Tls};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Value that stands for Oarlock's own queues, in place of a broker's URL.
const OARLOCK_QUEUES: &str = "oarlock";

/// Destination for the messages of an outbox, and settings for sending them.
#[derive(Clone)]
pub struct OutboxRoute {
    /// URL of the broker, or `oarlock`.
    pub to: String,
    /// Exchange of RabbitMQ.
    pub exchange: Option<String>,
    /// Headers of each request, for an `http://` or `https://` URL.
    pub headers: Vec<(String, String)>,
    /// Attempts for a message that is refused, before it is set aside.
    pub attempts: Option<u32>,
    /// Fate of later messages with the key of one that is set aside.
    pub when_refused: Option<WhenRefusedArg>,
    /// Time for which sent messages stay in the table.
    pub keep: Option<Duration>,
    /// Time limit for a response of the broker.
    pub patience: Option<Duration>,
    /// The election that chooses one of several relays.
    pub election: Option<String>,
    /// Certificate authorities to trust.
    pub authorities: Option<PathBuf>,
    /// Client certificate, and its key.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

impl OutboxRoute {
    /// The route that flags describe; `None` without `--to`.
    pub fn of(args: &RelayArgs) -> Result<Option<Self>, CommandError> {
        let Some(to) = args.to.clone() else { return Ok(None) };
        if crate::commands::atomic::has_password(&to) {
            return Err(CommandError::Usage(
                "--to has a password that others on this machine can see; use ?password_file=FILE or \
                 ?password_env=VARIABLE"
                    .into(),
            ));
        }
        let header = |header: &String| match header.split_once(':') {
            Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
            None => Err(CommandError::Usage("a header needs a colon: --header 'NAME: VALUE'".into())),
        };
        Ok(Some(Self {
            to,
            exchange: args.exchange.clone(),
            headers: args.headers.iter().map(header).collect::<Result<_, _>>()?,
            attempts: Some(args.attempts),
            when_refused: None,
            keep: None,
            patience: Some(args.patience),
            election: args.election.clone(),
            authorities: args.to_cacert.clone(),
            certificate: args.to_cert.clone().zip(args.to_cert_key.clone()),
        }))
    }

    /// Prepares the client for the broker. Connects to nothing yet.
    pub fn broker(&self, client: &Client) -> Result<Arc<dyn Broker>, CommandError> {
        let scheme = self.to.split_once(':').map_or(&*self.to, |(scheme, _)| scheme).to_lowercase();
        let wrong =
            |error: oarlock_atomic::Error| CommandError::Usage(format!("where messages go to: {error}"));
        let is_http = matches!(&*scheme, "http" | "https");
        if self.exchange.is_some() && !scheme.starts_with("amqp") {
            return Err(CommandError::Usage("only RabbitMQ has an exchange".into()));
        }
        if !self.headers.is_empty() && !is_http {
            return Err(CommandError::Usage(
                "headers of requests are for http:// and https:// addresses".into(),
            ));
        }
        Ok(match &*scheme {
            "amqp" | "amqps" => {
                let mut rabbit = RabbitMq::new(&self.to).map_err(wrong)?;
                if let Some(tls) = self.tls()? {
                    rabbit = rabbit.tls(tls);
                }
                let rabbit = self.patience.into_iter().fold(rabbit, RabbitMq::patience);
                Arc::new(self.exchange.iter().fold(rabbit, RabbitMq::exchange))
            }
            "http" | "https" => {
                let mut webhook = Webhook::new(&self.to).map_err(wrong)?;
                if let Some(tls) = self.tls()? {
                    webhook = webhook.tls(&tls);
                }
                for (name, value) in &self.headers {
                    webhook = webhook.header(name, value).map_err(wrong)?;
                }
                Arc::new(self.patience.into_iter().fold(webhook, Webhook::patience))
            }
            OARLOCK_QUEUES => Arc::new(Queues::new(client)),
            other => {
                return Err(CommandError::Usage(format!(
                    "messages cannot go to {other:?}: amqp://, amqps://, http:// and https:// addresses are possible, and \
                     `oarlock` for queues of this cluster"
                )));
            }
        })
    }

    fn tls(&self) -> Result<Option<Tls>, CommandError> {
        if self.authorities.is_none() && self.certificate.is_none() {
            return Ok(None);
        }
        let tls = self.authorities.iter().fold(Tls::new(), Tls::authorities);
        let tls =
            self.certificate.iter().fold(tls, |tls, (certificate, key)| tls.certificate(certificate, key));
        tls.check().map_err(|error| CommandError::Usage(error.to_string()))?;
        Ok(Some(tls))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_choose_the_broker_and_mistakes_are_named() {
        let client = Client::builder().connect_lazy(["http://127.0.0.1:1"]).expect("nothing is sent");
        let route = |to: &str| OutboxRoute {
            to: to.into(),
            exchange: None,
            headers: Vec::new(),
            attempts: None,
            when_refused: None,
            keep: None,
            patience: None,
            election: None,
            authorities: None,
            certificate: None,
        };
        for to in ["amqp://h/%2f", "amqps://h?verify=verify_none", "http://h/a", "https://h/a", "oarlock"] {
            assert!(route(to).broker(&client).is_ok(), "{to}");
        }
        let header = vec![("a".to_owned(), "b".to_owned())];
        for (wrong, named) in [
            (route("kafka://me:secret@h"), "kafka"),
            (route("http://"), "http://HOST"),
            (OutboxRoute { exchange: Some("e".into()), ..route("http://h") }, "exchange"),
            (OutboxRoute { headers: header, ..route("amqp://h") }, "headers"),
            (OutboxRoute { authorities: Some("/no/such.crt".into()), ..route("https://h") }, "/no/such.crt"),
        ] {
            let refused = wrong.broker(&client).map(|_| ()).expect_err(named).to_string();
            assert!(refused.contains(named) && !refused.contains("secret"), "{refused}");
        }
    }
}
