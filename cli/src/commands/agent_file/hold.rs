//! Responders that answer 503, as the agent's file describes them.

use super::replica::ListenTls;
use super::values::{list, time};
use oarlock_client::registry::Instance;
use oarlock_tls::listener::ServerCertificate;
use serde::Deserialize;
use std::net::IpAddr;
use std::time::Duration;

/// A table `[[hold]]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HoldSection {
    listen: String,
    listen_tls: Option<ListenTls>,
    /// Names that can be pointed at this responder.
    #[serde(default, deserialize_with = "list")]
    pub names: Vec<String>,
    /// Name of the responder among the instances of these names.
    instance: Option<String>,
    /// Address for callers. Default: the host of `listen`.
    address: Option<String>,
    #[serde(default)]
    zone: String,
    #[serde(default = "thirty_seconds", deserialize_with = "time")]
    pub retry_after: Duration,
    /// Body of the responses.
    pub message: Option<String>,
}

impl HoldSection {
    /// Returns the address to listen on.
    pub fn listen(&self) -> Result<String, String> {
        crate::args::listen(&self.listen)
    }

    /// Returns the certificate, if the responder speaks HTTPS.
    pub fn certificate(&self) -> Result<Option<ServerCertificate>, String> {
        self.listen_tls.as_ref().map(ListenTls::certificate).transpose()
    }

    /// Returns the instance name and the record with which the responder is registered.
    pub fn registration(&self) -> Result<(&str, Instance), String> {
        let instance = self.instance.as_deref().ok_or(
            "a responder with names needs an instance name that no other responder has: instance = \"hold-a\"",
        )?;
        let listen = self.listen()?;
        let (host, port) = listen.rsplit_once(':').unwrap_or_default();
        let port = port.parse().ok().filter(|port| *port != 0).ok_or("listen needs a port other than 0")?;
        let host = host.trim_matches(['[', ']']);
        let address = match &self.address {
            Some(address) => address,
            None if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) => {
                return Err("listen has no host, so say how callers reach it: address = \"10.0.0.7\"".into());
            }
            None => host,
        };
        Ok((instance, Instance { zone: self.zone.clone(), ..Instance::new(address, port) }))
    }
}

const fn thirty_seconds() -> Duration {
    Duration::from_secs(30)
}
