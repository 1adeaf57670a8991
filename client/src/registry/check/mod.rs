//! Health checks, run by an instance itself or by an agent beside it.
//!
//! ```no_run
//! use oarlock_client::registry::{Check, Instance};
//! use std::time::Duration;
//!
//! # async fn example(client: oarlock_client::Client) -> oarlock_client::Result<()> {
//! let check = Check::http("http://127.0.0.1:8080/healthz")
//!     .every(Duration::from_secs(2))
//!     .timeout(Duration::from_millis(500))
//!     .failures(3)
//!     .successes(2);
//! let registration =
//!     client.registry().register("web", "7", Instance::new("10.0.0.7", 8080)).check(check).start().await?;
//! # drop(registration);
//! # Ok(())
//! # }
//! ```
//!
//! `https://` URLs are checked over TLS. The certificate must be for the URL's host, or for
//! [`server_name`](Check::server_name), which instances behind `127.0.0.1` usually need:
//!
//! ```
//! use oarlock_client::registry::Check;
//!
//! let check =
//!     Check::http("https://127.0.0.1:8443/healthz").authorities("/etc/web/ca.crt").server_name("web.example");
//! ```

mod actuator;
mod custom;
mod probe;
mod run;
mod streak;
mod tls;

pub(super) use run::run;

use crate::error::{Error, Result};
use custom::CustomProbe;
use futures::FutureExt;
use oarlock_proto::registry::Health;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tls::CheckTls;

/// Default interval between the starts of two probes.
const INTERVAL: Duration = Duration::from_secs(5);
/// Default timeout for one probe.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Default number of failures in a row before a passing instance becomes critical.
const FAILURES: u32 = 2;
/// Default number of successes in a row before a critical instance becomes passing.
const SUCCESSES: u32 = 1;

/// Health check of an instance. An instance with several checks has the worst of their results. Before its first
/// result, a check counts as critical, so that no client is sent to a service that is still starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub(super) probe: Probe,
    tls: CheckTls,
    interval: Duration,
    timeout: Duration,
    failures: u32,
    successes: u32,
}

/// Kind of a check, with its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    /// The instance has to report its health at least this often.
    Ttl(Duration),
    /// GET must return a status from 200 to 299.
    Http(String),
    /// GET must return a health document whose status is `UP`.
    Actuator(String),
    /// The function must return `Ok`.
    Custom(CustomProbe),
    /// A TCP connection must be possible.
    Tcp(String),
    /// `grpc.health.v1` must report that the service is serving.
    Grpc { url: String, service: String },
    /// The command must exit with 0; 1 is a warning.
    Command(Vec<String>),
}

/// Result of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckResult {
    pub(super) health: Health,
    /// Explanation for operators; may be empty.
    pub(super) reason: String,
}

impl CheckResult {
    pub(super) fn new(health: Health, reason: impl Into<String>) -> Self {
        Self { health, reason: reason.into() }
    }
}

impl Check {
    fn new(probe: Probe) -> Self {
        let (tls, interval, timeout) = (CheckTls::default(), INTERVAL, TIMEOUT);
        Self { probe, tls, interval, timeout, failures: FAILURES, successes: SUCCESSES }
    }

    /// Creates a check without probes: the instance itself must report its health at least this often, with
    /// [`Registration::pass`](super::Registration::pass). Otherwise it is critical. Reports take effect at once.
    pub fn ttl(longest_silence: Duration) -> Self {
        Self::new(Probe::Ttl(longest_silence))
    }

    /// Creates a check by HTTP: a GET of this `http://` or `https://` URL must return a status from 200 to 299.
    /// Redirects are not followed.
    pub fn http(url: impl Into<String>) -> Self {
        Self::new(Probe::Http(url.into()))
    }

    /// Creates a check of a health endpoint of Spring Boot Actuator or MicroProfile Health, such as
    /// `http://127.0.0.1:8080/actuator/health`. The instance is critical unless the document's status is `UP`.
    /// Failing components are the reason, and under the status `UP` cause a warning, unless they are `UNKNOWN`.
    pub fn actuator(url: impl Into<String>) -> Self {
        Self::new(Probe::Actuator(url.into()))
    }

    /// Creates a check by a function. Its error makes the instance critical, and is the reason, after the `name`. After
    /// the timeout, the function's future is dropped.
    pub fn custom<F>(name: impl Into<String>, probe: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = std::result::Result<(), String>> + Send + 'static,
    {
        Self::new(Probe::Custom(CustomProbe {
            name: name.into(),
            function: Arc::new(move || probe().boxed()),
        }))
    }

    /// Creates a check by TCP: a connection to `host:port` must be possible.
    pub fn tcp(address: impl Into<String>) -> Self {
        Self::new(Probe::Tcp(address.into()))
    }

    /// Creates a check by gRPC: the server at this `http://` or `https://` URL must report over `grpc.health.v1.Health`
    /// that it is serving. Use [`grpc_service`](Self::grpc_service) for one of several services.
    pub fn grpc(url: impl Into<String>) -> Self {
        Self::new(Probe::Grpc { url: url.into(), service: String::new() })
    }

    /// Creates a check by gRPC like [`grpc`](Self::grpc), but for one service with this full name.
    pub fn grpc_service(url: impl Into<String>, service: impl Into<String>) -> Self {
        Self::new(Probe::Grpc { url: url.into(), service: service.into() })
    }

    /// Creates a check by a command, which runs without a shell and must exit with 0 (passing) or 1 (warning). The
    /// first line that it prints is the reason. After the timeout, the command is killed.
    pub fn command<W: Into<String>>(words: impl IntoIterator<Item = W>) -> Self {
        Self::new(Probe::Command(words.into_iter().map(Into::into).collect()))
    }

    /// Sets the file (PEM) with the only trusted CAs, for `https://`. Default: the CAs that the operating system
    /// trusts.
    pub fn authorities(mut self, file: impl Into<PathBuf>) -> Self {
        self.tls.authorities = Some(file.into());
        self
    }

    /// Sets the client certificate, for `https://` instances that require one. Both files are in PEM.
    pub fn certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.tls.certificate = Some((certificate.into(), key.into()));
        self
    }

    /// Sets the expected name in the instance's certificate, for `https://`, if it is not the URL's host.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.tls.server_name = Some(name.into());
        self
    }

    /// Accepts every certificate, for `https://`, for example a self-signed one.
    pub fn without_verification(mut self) -> Self {
        self.tls.is_unverified = true;
        self
    }

    /// Sets the interval between the starts of two probes. Default: 5 s.
    pub fn every(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets the timeout for one probe. Default: 1 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the number of worse results in a row before the health becomes worse. Default: 2.
    pub fn failures(mut self, in_a_row: u32) -> Self {
        self.failures = in_a_row;
        self
    }

    /// Sets the number of better results in a row before the health becomes better. Default: 1.
    pub fn successes(mut self, in_a_row: u32) -> Self {
        self.successes = in_a_row;
        self
    }

    /// Rejects checks that could never work.
    pub(super) fn validate(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::Invalid { message });
        if self.interval.is_zero() || self.timeout.is_zero() || self.failures == 0 || self.successes == 0 {
            return invalid(format!("interval, timeout and counts of {self} must be above zero"));
        }
        match &self.probe {
            Probe::Ttl(silence) if silence.is_zero() => invalid("a ttl must be above zero".into()),
            Probe::Http(url) | Probe::Actuator(url) | Probe::Grpc { url, .. }
                if tls::scheme(url).is_none() =>
            {
                invalid(format!("{url:?} is not a URL such as http://127.0.0.1:8080/healthz"))
            }
            Probe::Tcp(address) if !is_address(address) => {
                invalid(format!("{address:?} is not an address such as 127.0.0.1:8080"))
            }
            Probe::Command(words) if words.is_empty() => invalid("a command needs a program".into()),
            Probe::Http(url) | Probe::Actuator(url) | Probe::Grpc { url, .. } => self.tls.validate(Some(url)),
            Probe::Ttl(_) | Probe::Tcp(_) | Probe::Command(_) | Probe::Custom(_) => self.tls.validate(None),
        }
    }
}

fn is_address(address: &str) -> bool {
    let parts = address.rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
}

impl std::fmt::Display for Check {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.probe {
            Probe::Ttl(silence) => write!(out, "ttl {silence:?}"),
            Probe::Http(url) => write!(out, "http {url}"),
            Probe::Actuator(url) => write!(out, "actuator {url}"),
            Probe::Custom(custom) => out.write_str(&custom.name),
            Probe::Tcp(address) => write!(out, "tcp {address}"),
            Probe::Grpc { url, service } if service.is_empty() => write!(out, "grpc {url}"),
            Probe::Grpc { url, service } => write!(out, "grpc {url} {service}"),
            Probe::Command(words) => write!(out, "command {}", words.join(" ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_checked_is_refused_with_its_name() {
        for bad in [
            Check::http("https:///healthz"),
            Check::http("http://127.0.0.1/").authorities("ca.crt"),
            Check::tcp("127.0.0.1:80").server_name("web"),
            Check::http("https://127.0.0.1/").authorities("ca.crt").without_verification(),
            Check::http("127.0.0.1:80"),
            Check::grpc("unix:/x"),
            Check::tcp("127.0.0.1"),
            Check::tcp("127.0.0.1:0"),
            Check::tcp(":80"),
            Check::command(Vec::<String>::new()),
            Check::ttl(Duration::ZERO),
            Check::tcp("127.0.0.1:80").every(Duration::ZERO),
            Check::tcp("127.0.0.1:80").failures(0),
        ] {
            assert!(matches!(bad.validate(), Err(Error::Invalid { .. })), "{bad}");
        }
        for good in [
            Check::http("http://127.0.0.1:8080/healthz?full=1"),
            Check::http("HTTPS://127.0.0.1/").certificate("web.crt", "web.key"),
            Check::grpc("https://127.0.0.1:50051").without_verification(),
            Check::tcp("[::1]:80"),
            Check::grpc_service("http://localhost:50051", "shop.Basket"),
            Check::command(["true"]),
            Check::ttl(Duration::from_secs(1)),
        ] {
            good.validate().unwrap_or_else(|error| panic!("{good}: {error}"));
        }
    }
}
