//! Certificate and trusted authorities of a port, reloaded when their files change.

use super::certificate::Certificate;
use super::client_certificates::ClientCertificates;
use super::handshake_pace::HandshakePace;
use super::handshake_setup::{CertificateVerifier, HandshakeSetup, PortIdentity};
use super::trust::TrustSummary;
use crate::config::{ConnectionTls, ServedCertificate};
use crate::observe::log_rate_limit::LogRateLimit;
use oarlock_tls::facts::Facts;
use oarlock_tls::{TlsError, reasons};
use rustls_pki_types::CertificateDer;
use slog::{Logger, info, warn};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Interval at which the files are checked for changes.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Remaining validity from which a warning is logged, and the interval at which it is repeated.
const SOON: Duration = Duration::from_secs(14 * 86_400);
const TOLD_EVERY: Duration = Duration::from_secs(86_400);
/// Divisor of a short lifetime that replaces [`SOON`], as in the finding `certificate-ends`.
const LAST_PART: u32 = 4;
/// Remaining validity at which a self-signed certificate is replaced.
const LAST: Duration = Duration::from_secs(30 * 86_400);

/// Secures incoming connections. Changed files apply to new connections. If they cannot be used, the previous
/// configuration stays.
pub struct CertificateStore {
    security: ConnectionTls,
    port: PortIdentity,
    current: watch::Sender<Arc<HandshakeSetup>>,
    pace: HandshakePace,
    logger: Logger,
    /// Rate limit for log lines about certificates that name no user.
    unknown_users: LogRateLimit,
    clients: ClientCertificates,
}

impl CertificateStore {
    /// Reads the files for a port. `hosts` are the names and addresses by which clients know the port, and `protocols`
    /// its application protocols (ALPN).
    ///
    /// # Errors
    /// Returns the name of a file that cannot be used, with the reason.
    pub fn open(
        security: &ConnectionTls,
        hosts: Vec<String>,
        protocols: &'static [&'static str],
        logger: &Logger,
    ) -> Result<Arc<Self>, TlsError> {
        let port = PortIdentity { hosts, protocols };
        let setup = HandshakeSetup::read(security, &port, None)?;
        let current = watch::Sender::new(Arc::new(setup));
        let shelf = Self {
            security: security.clone(),
            port,
            current,
            pace: HandshakePace::default(),
            logger: logger.clone(),
            unknown_users: LogRateLimit::default(),
            clients: ClientCertificates::default(),
        };
        shelf.warn_of_names(logger);
        Ok(Arc::new(shelf))
    }

    /// Returns the start of the certificate's validity.
    pub fn since(&self) -> SystemTime {
        self.current.borrow().since
    }

    /// Returns the expiry of the certificate.
    pub fn until(&self) -> SystemTime {
        self.current.borrow().until
    }

    /// Returns the certificates that the other ends have shown.
    pub fn clients(&self) -> &ClientCertificates {
        &self.clients
    }

    /// Returns the CAs and revocations that are in use; `None` if the port asks for no certificates.
    pub fn trust(&self) -> Option<Arc<TrustSummary>> {
        self.current.borrow().judge.as_ref().map(|judge| judge.trust.clone())
    }

    /// Returns the hosts under which others know this member, but for which its certificate is not valid.
    pub fn missing_hosts(&self) -> Vec<String> {
        let setup = self.current.borrow().clone();
        let Some(own) = setup.chain.first() else { return Vec::new() };
        self.port.hosts.iter().filter(|host| !oarlock_tls::facts::is_for(own, host)).cloned().collect()
    }

    /// Returns the certificate of this member, followed by its intermediate certificates.
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.borrow().chain.clone()
    }

    #[cfg(test)]
    pub(super) fn config(&self) -> Arc<rustls::ServerConfig> {
        self.current.borrow().server.clone()
    }

    /// Returns whether the common name of a client's certificate is the name of a user. As in etcd, that is so if the
    /// flag for client authentication is set.
    pub(super) fn names_users(&self) -> bool {
        self.security.client_cert_auth
    }

    /// Logs that a client was refused because no user has the common name of its certificate.
    pub(super) fn warn_of_unknown_user(&self, name: &str, address: IpAddr) {
        if self.unknown_users.is_time_for(name, address) {
            warn!(self.logger, "login refused: there is no user with the common name of the client's certificate";
                "user" => format!("{name:?}"), "address" => %address);
        }
    }

    /// Returns whether members use another certificate for outgoing connections than for incoming ones.
    pub(super) fn shows_another(&self) -> bool {
        self.security.outgoing_certificate.is_some()
    }

    /// Waits until the next handshake may begin.
    pub async fn wait_for_turn(&self) {
        self.pace.turn().await;
    }

    /// Runs the handshake of an accepted connection. Also returns the client's certificate, if it was asked for one.
    ///
    /// # Errors
    /// Fails if one end rejects the other, with the reason, or if the connection breaks.
    pub async fn accept(
        self: &Arc<Self>,
        socket: TcpStream,
    ) -> io::Result<(TlsStream<TcpStream>, Option<Arc<Certificate>>)> {
        let setup = self.current.borrow().clone();
        let acceptor = TlsAcceptor::from(setup.server.clone());
        let refused = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let stream = self.pace.measure(acceptor.accept(socket)).await;
        let stream = stream.map_err(|error| reasons::of(&error).map_or(error, refused))?;
        let Some(judge) = &setup.judge else { return Ok((stream, None)) };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let chain: Vec<_> = chain.iter().map(|one| CertificateDer::into_owned(one.clone())).collect();
        let own = chain.first().ok_or_else(|| refused("it showed no certificate".into()))?;
        let facts = Facts::of(own).map_err(|error| refused(error.to_string()))?;
        judge.verify_name(own, &facts).map_err(refused)?;
        let certificate = Certificate::new(chain, facts, judge.clone(), self.clone());
        Ok((stream, Some(Arc::new(certificate))))
    }

    /// Waits until another verifier than `judge` is in use, and returns it.
    pub(super) async fn next_verifier(&self, judge: &Arc<CertificateVerifier>) -> Arc<CertificateVerifier> {
        let mut changes = self.current.subscribe();
        loop {
            let now = changes.borrow_and_update().judge.clone();
            if let Some(other) = now.filter(|now| !Arc::ptr_eq(now, judge)) {
                return other;
            }
            changes.changed().await.expect("the sender lives as long as this");
        }
    }

    /// Reloads changed files until its task ends. Checks them regularly, and immediately on SIGHUP.
    pub async fn reload_changed_files(self: Arc<Self>, logger: Logger) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        let (mut failure, mut told) = (None, None::<Instant>);
        loop {
            let lifetime = self.until().duration_since(self.since()).unwrap_or_default();
            if self.is_soon(SOON.min(lifetime / LAST_PART)) && told.is_none_or(|at| at.elapsed() > TOLD_EVERY)
            {
                told = Some(Instant::now());
                let days =
                    self.until().duration_since(SystemTime::now()).map_or(0, |left| left.as_secs() / 86_400);
                warn!(logger, "a certificate ends soon, and nobody will be able to connect then"; "days" => days);
            }
            let asked = async {
                match &mut hangup {
                    Some(hangup) => hangup.recv().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = tokio::time::sleep(LOOK_EVERY) => {}
                _ = asked => {}
            }
            let shelf = self.clone();
            // Runs on another thread, because a disk that hangs would block everything on this one.
            let looked = tokio::task::spawn_blocking(move || shelf.look()).await;
            match looked.unwrap_or(Ok(false)) {
                Ok(is_new) => {
                    failure = None;
                    if is_new {
                        told = None;
                        info!(logger, "new certificates are in use");
                        self.warn_of_names(&logger);
                    }
                }
                Err(error) if failure.as_ref() != Some(&error) => {
                    warn!(logger, "new certificates cannot be used, and the old ones stay"; "error" => %error);
                    failure = Some(error);
                }
                Err(_) => {}
            }
        }
    }

    /// Reloads the files if they have changed, and replaces a self-signed certificate that expires soon. Returns
    /// whether the configuration is new.
    pub(super) fn look(&self) -> Result<bool, TlsError> {
        let before = self.current.borrow().clone();
        let is_over =
            matches!(self.security.certificate, ServedCertificate::SelfSigned(_)) && self.is_soon(LAST);
        if before.is_current(&self.security) && !is_over {
            return Ok(false);
        }
        let setup = HandshakeSetup::read(&self.security, &self.port, Some(&before))?;
        let is_valid = |setup: &HandshakeSetup| (setup.since..=setup.until).contains(&SystemTime::now());
        if is_valid(&before) && !is_valid(&setup) {
            return Err(TlsError("the new certificate has expired, or is not valid yet".to_owned()));
        }
        self.current.send_replace(Arc::new(setup));
        Ok(true)
    }

    fn is_soon(&self, soon: Duration) -> bool {
        self.until() < SystemTime::now() + soon
    }

    /// Warns about hosts under which clients know this member, but for which its certificate is not valid.
    fn warn_of_names(&self, logger: &Logger) {
        let ServedCertificate::Files(pair) = &self.security.certificate else { return };
        let Ok(chain) = oarlock_tls::files::certificates(&pair.certificate) else { return };
        for host in self.port.hosts.iter().filter(|host| !oarlock_tls::facts::is_for(&chain[0], host)) {
            warn!(logger, "the certificate is not for a host under which others look for this member";
                "file" => %pair.certificate.display(), "host" => host);
        }
    }
}
