//! TLS configuration of a port, made from the settings and their files.

use super::self_signed;
use super::trust::TrustSummary;
use crate::config::{ConnectionTls, ServedCertificate};
use oarlock_tls::TlsError;
use oarlock_tls::client::unfit;
use oarlock_tls::facts::{Facts, is_for};
use oarlock_tls::files::{self, Stamp, stamp_with_content as stamp};
use oarlock_tls::reasons::words;
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

/// TLS configuration of a port.
pub(super) struct HandshakeSetup {
    pub(super) server: Arc<ServerConfig>,
    /// Verifier of client certificates, if clients are asked for one.
    pub(super) judge: Option<Arc<CertificateVerifier>>,
    /// Certificate of this member, followed by its intermediate certificates.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// Start of the certificate's validity.
    pub(super) since: SystemTime,
    /// Expiry of the certificate.
    pub(super) until: SystemTime,
    certificate_stamps: Vec<Stamp>,
}

/// Properties of a port that are not in its TLS settings.
#[derive(Clone, Debug)]
pub(super) struct PortIdentity {
    /// Hosts under which clients know the port.
    pub(super) hosts: Vec<String>,
    /// Application protocols of the port, by their ALPN names.
    pub(super) protocols: &'static [&'static str],
}

impl HandshakeSetup {
    /// Reads the files. Reuses the verifier of `before` if its files have not changed.
    ///
    /// # Errors
    /// Fails if a file cannot be used, or the files do not fit together.
    pub(super) fn read(
        security: &ConnectionTls,
        port: &PortIdentity,
        before: Option<&Self>,
    ) -> Result<Self, TlsError> {
        let stamps = stamps(security);
        let judge = match &security.authorities {
            None => None,
            Some(file) => {
                let same = before.and_then(|before| before.judge.clone());
                let same = same.filter(|judge| judge.stamps == CertificateVerifier::stamps(security));
                Some(same.map_or_else(|| CertificateVerifier::read(file, security).map(Arc::new), Ok)?)
            }
        };
        let (chain, key) = match &security.certificate {
            ServedCertificate::Files(pair) => {
                (files::certificates(&pair.certificate)?, files::key(&pair.key)?)
            }
            ServedCertificate::SelfSigned(years) => self_signed::make(&port.hosts, *years)?,
            ServedCertificate::Nothing => return Err(TlsError("there is no certificate to show".into())),
        };
        let Facts { since, until, .. } = Facts::of(&chain[0])?;
        let unusable = |error: rustls::Error| TlsError(format!("TLS cannot be set up: {error}"));
        let builder = ServerConfig::builder_with_provider(security.rules.provider.clone())
            .with_protocol_versions(&security.rules.versions)
            .map_err(unusable)?;
        let builder = match &judge {
            Some(judge) => builder.with_client_cert_verifier(judge.verifier.clone()),
            None => builder.with_no_client_auth(),
        };
        let mut server =
            builder.with_single_cert(chain.clone(), key).map_err(|error| match &security.certificate {
                ServedCertificate::Files(pair) => unfit(&pair.certificate, &pair.key, &error),
                ServedCertificate::SelfSigned(_) | ServedCertificate::Nothing => unusable(error),
            })?;
        server.alpn_protocols = port.protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        if judge.is_some() {
            // A resumed session would skip the verification of the client's certificate.
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(Self { server: Arc::new(server), judge, chain, since, until, certificate_stamps: stamps })
    }

    /// Returns whether the files are unchanged since this configuration was made.
    pub(super) fn is_current(&self, security: &ConnectionTls) -> bool {
        let is_judge =
            |judge: &Arc<CertificateVerifier>| judge.stamps == CertificateVerifier::stamps(security);
        self.certificate_stamps == stamps(security) && self.judge.as_ref().is_none_or(is_judge)
    }
}

fn stamps(security: &ConnectionTls) -> Vec<Stamp> {
    match &security.certificate {
        ServedCertificate::Files(pair) => vec![stamp(&pair.certificate), stamp(&pair.key)],
        ServedCertificate::SelfSigned(_) | ServedCertificate::Nothing => Vec::new(),
    }
}

/// Verifies certificates of clients and members.
pub(super) struct CertificateVerifier {
    verifier: Arc<dyn ClientCertVerifier>,
    common_names: Vec<String>,
    hosts: Vec<String>,
    stamps: Vec<Stamp>,
    pub(super) trust: Arc<TrustSummary>,
}

impl CertificateVerifier {
    fn read(authorities: &Path, security: &ConnectionTls) -> Result<Self, TlsError> {
        let stamps = Self::stamps(security);
        let roots = Arc::new(files::authorities(authorities)?);
        let mut verifier =
            WebPkiClientVerifier::builder_with_provider(roots, security.rules.provider.clone());
        let lists = security.revoked.as_deref().map(files::revocations).transpose()?.unwrap_or_default();
        let trust = Arc::new(TrustSummary::new(files::certificates(authorities)?, &lists));
        if !lists.is_empty() {
            verifier = verifier
                .with_crls(lists)
                .only_check_end_entity_revocation()
                .allow_unknown_revocation_status();
        }
        let verifier =
            verifier.build().map_err(|error| TlsError(format!("certificates cannot be judged: {error}")))?;
        let (common_names, hosts) = (security.common_names.clone(), security.hosts.clone());
        Ok(Self { verifier, common_names, hosts, stamps, trust })
    }

    fn stamps(security: &ConnectionTls) -> Vec<Stamp> {
        security.authorities.iter().chain(&security.revoked).map(|file| stamp(file)).collect()
    }

    /// Checks whether a certificate chain is valid and trusted now.
    ///
    /// # Errors
    /// Returns the reason for the rejection, as a sentence about the other end.
    pub(super) fn verify_chain(&self, chain: &[CertificateDer<'static>]) -> Result<(), String> {
        let Some((own, others)) = chain.split_first() else { return Err("it showed no certificate".into()) };
        let judged = self.verifier.verify_client_cert(own, others, UnixTime::now());
        judged.map(drop).map_err(|error| words(&error))
    }

    /// Checks whether the certificate has an allowed common name and host.
    ///
    /// # Errors
    /// Returns the reason for the rejection.
    pub(super) fn verify_name(&self, own: &CertificateDer<'_>, facts: &Facts) -> Result<(), String> {
        let common_name = facts.common_name.as_deref();
        if !self.common_names.is_empty()
            && !self.common_names.iter().any(|name| Some(name.as_str()) == common_name)
        {
            return Err(format!(
                "its certificate has the common name {:?}, and only {} may connect",
                common_name.unwrap_or_default(),
                self.common_names.join(", ")
            ));
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| is_for(own, host)) {
            return Err(format!(
                "its certificate is for {}, and only {} may connect",
                if facts.names.is_empty() { "no host".into() } else { facts.names.join(", ") },
                self.hosts.join(", ")
            ));
        }
        Ok(())
    }
}
