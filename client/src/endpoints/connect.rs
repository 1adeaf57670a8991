//! Addresses of endpoints, and connections to them.

use super::MemberChannel;
use super::rotating_dns::RotatingResolver;
use crate::error::{Error, Result, root};
use crate::secure::{Secure, sockets};
use oarlock_tls::Tls;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tonic::transport::Endpoint;

/// Maximum size of a message from a server, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Options for new connections.
#[derive(Clone, Debug)]
pub(crate) struct ConnectOptions {
    /// Time limit for setting up a connection.
    pub(crate) timeout: Duration,
    /// The local address of connections; `None` leaves it to the system.
    pub(crate) from: Option<IpAddr>,
    /// The TLS settings of the caller, if there are any.
    pub(crate) tls: Option<Tls>,
    /// The only lineage that the client may use, if the caller has named one.
    pub(crate) lineage: Option<String>,
    pub(super) resolver: RotatingResolver,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        let resolver = RotatingResolver::default();
        Self { timeout: Duration::from_secs(2), from: None, tls: None, lineage: None, resolver }
    }
}

impl ConnectOptions {
    /// Connects to an endpoint, whichever cluster it belongs to.
    pub(crate) async fn connect(&self, url: &str, timeout: Duration) -> Result<MemberChannel> {
        let endpoint = self.endpoint(url)?.connect_timeout(timeout);
        let sockets = sockets(self.resolver.clone(), self.from, timeout);
        let connected = if is_secure(url) {
            let tls = self.tls.clone().unwrap_or_default();
            endpoint.connect_with_connector(Secure::over(sockets, &tls)).await
        } else {
            endpoint.connect_with_connector(sockets).await
        };
        connected.map(|channel| MemberChannel::unchecked(channel, url)).map_err(|error| {
            let root = root(&error);
            // There is a server, but client and server do not accept each other.
            let is_there = root.downcast_ref::<io::Error>().is_some_and(|error| {
                matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput)
            });
            let has_own_hint = is_there || root.to_string().ends_with('?');
            let hint = if has_own_hint { "" } else { ". Is the server running there?" };
            let message = format!("cannot connect to {url}: {root}{hint}");
            Error::NotProposed { code: oarlock_proto::v1::ErrorCode::Unavailable, message }
        })
    }

    /// Checks a URL, and applies the settings that all connections share.
    pub(super) fn endpoint(&self, url: &str) -> Result<Endpoint> {
        let bad = || Error::Invalid {
            message: format!("endpoint {url:?} is not a URL such as http://127.0.0.1:2379"),
        };
        let endpoint = Endpoint::from_shared(url.to_owned()).map_err(|_| bad())?;
        if endpoint.uri().host().is_none() || !matches!(endpoint.uri().scheme_str(), Some("http" | "https")) {
            return Err(bad());
        }
        // The parser takes a port above 65535 for a missing one, which would mean port 80.
        let port = endpoint.uri().authority().and_then(|authority| authority.as_str().rsplit_once(':'));
        if port.is_some_and(|(_, port)| port.parse::<u128>().is_ok_and(|port| port > u16::MAX.into())) {
            return Err(bad());
        }
        Ok(endpoint
            .connect_timeout(self.timeout)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(3))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(Some(1 << 20))
            .initial_connection_window_size(Some(8 << 20)))
    }

    /// Returns the URLs in the caller's texts, without duplicates and in a uniform form. A text may contain a whole
    /// list, as environment variables and files often do. An address without a scheme becomes a URL, with or without
    /// TLS.
    pub(super) fn urls(&self, texts: &[String]) -> Vec<String> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut urls = Vec::new();
        let parts = texts.iter().flat_map(|text| text.split(|c: char| c == ',' || c.is_whitespace()));
        for part in parts.map(|part| part.trim_end_matches('/')).filter(|part| !part.is_empty()) {
            let url = if part.contains("://") { part.to_owned() } else { format!("{scheme}://{part}") };
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }
}

pub(super) fn is_secure(url: &str) -> bool {
    url.starts_with("https://")
}
