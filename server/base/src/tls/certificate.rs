//! A verified certificate of a client or member.

use super::certificate_store::CertificateStore;
use super::client_certificates::ConnectionGuard;
use super::handshake_setup::CertificateVerifier;
use oarlock_tls::facts::{Facts, is_for};
use rustls_pki_types::CertificateDer;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use tokio::time::sleep;

/// Time within which all open connections are verified again after authorities or revocation lists have changed.
/// Verifying them all at once would block a thread for seconds.
const SPREAD: Duration = Duration::from_secs(2);
/// Longest time to sleep before the expiry is checked again, because the system's clock may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(600);

/// A certificate that was verified when the connection was opened.
pub struct Certificate {
    chain: Vec<CertificateDer<'static>>,
    facts: Facts,
    /// The verifier that accepted the certificate.
    judge: Arc<CertificateVerifier>,
    shelf: Arc<CertificateStore>,
    /// True once a request on the connection had a token, which counts instead of the certificate.
    is_overridden: AtomicBool,
    /// Tells the store that the connection is open.
    connection: OnceLock<ConnectionGuard>,
}

impl Certificate {
    pub(super) fn new(
        chain: Vec<CertificateDer<'static>>,
        facts: Facts,
        judge: Arc<CertificateVerifier>,
        shelf: Arc<CertificateStore>,
    ) -> Self {
        Self {
            chain,
            facts,
            judge,
            shelf,
            is_overridden: AtomicBool::new(false),
            connection: OnceLock::new(),
        }
    }

    /// Records that the client at this address uses the certificate, for as long as this value exists.
    pub(crate) fn record_use(&self, address: IpAddr) {
        let authority = self.judge.trust.own_authority_of(&self.chain[0]);
        let clients = self.shelf.clients();
        self.connection.get_or_init(|| clients.record(&self.facts, authority, address, SystemTime::now()));
    }

    /// Returns the user in the certificate's common name, if certificates authenticate users at this port.
    pub fn user(&self) -> Option<&str> {
        self.facts.common_name.as_deref().filter(|_| self.shelf.names_users())
    }

    /// Returns the certificate's subject in the form of RFC 2253, which ZooKeeper's `x509` ACLs contain.
    pub fn subject(&self) -> &str {
        &self.facts.subject
    }

    /// Records that the client logs in with a token.
    pub(crate) fn note_token(&self) {
        self.is_overridden.store(true, Relaxed);
    }

    /// Logs that the certificate's user does not exist, and returns the name. `None` if the client does not log in with
    /// this certificate.
    pub(crate) fn report_unknown_user(&self, address: IpAddr) -> Option<&str> {
        let name = self.user().filter(|_| !self.is_overridden.load(Relaxed))?;
        self.shelf.warn_of_unknown_user(name, address);
        Some(name)
    }

    /// Returns whether a member may use this certificate to connect from a host that it is not for. Certificates that
    /// are only for outgoing connections have names of their own.
    pub fn counts_without_host(&self) -> bool {
        self.shelf.shows_another()
    }

    /// Returns whether the certificate is for this host: a name or an IP address.
    pub fn is_for(&self, host: &str) -> bool {
        is_for(&self.chain[0], host)
    }

    /// Returns the host names and IP addresses that the certificate is for.
    pub fn names(&self) -> &[String] {
        &self.facts.names
    }

    /// Completes when the certificate is no longer valid, and returns the reason.
    pub async fn ended(&self) -> String {
        let mut judge = self.judge.clone();
        loop {
            let left = self.facts.until.duration_since(SystemTime::now()).unwrap_or_default();
            tokio::select! {
                // One second is added because the expiry is only precise to a second.
                () = sleep((left + Duration::from_secs(1)).min(SLEEP_MAX)) => {}
                other = self.shelf.next_verifier(&judge) => {
                    judge = other;
                    sleep(SPREAD.mul_f64(rand::random())).await;
                }
            }
            if let Err(why) = judge.verify_chain(&self.chain) {
                return why;
            }
        }
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").field("facts", &self.facts).finish_non_exhaustive()
    }
}
