//! Summary of the CAs and revocations of a port, which members compare.

use oarlock_tls::facts::{self, Facts, names_issuer};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::BTreeSet;
use std::time::SystemTime;

/// Start of the name of each CA that `oarlock certs` makes.
const OWN_AUTHORITY: &str = "Oarlock authority ";

/// The CAs that a port trusts, and the certificates that it refuses.
#[derive(Debug, Default)]
pub struct TrustSummary {
    /// The CAs that `oarlock certs` has made, each with its name, the newest first.
    own_authorities: Vec<(String, CertificateDer<'static>)>,
    /// Start and end of the validity of the CA that expires last.
    pub validity: Option<(SystemTime, SystemTime)>,
    /// Serial numbers of the revoked certificates.
    pub revoked: BTreeSet<Vec<u8>>,
}

impl TrustSummary {
    /// Leaves out what cannot be parsed: the verifier decides whether the files can be used.
    pub(super) fn new(
        authorities: Vec<CertificateDer<'static>>,
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Self {
        let mut all: Vec<_> =
            authorities.into_iter().filter_map(|one| Some((Facts::of(&one).ok()?, one))).collect();
        all.sort_by_key(|(facts, _)| std::cmp::Reverse(facts.since));
        let validity =
            all.iter().map(|(facts, _)| (facts.since, facts.until)).max_by_key(|(_, until)| *until);

        let named = all.into_iter().filter_map(|(facts, one)| Some((facts.common_name?, one)));
        let own_authorities = named.filter(|(name, _)| name.starts_with(OWN_AUTHORITY)).collect();
        let revoked = lists.iter().filter_map(|list| facts::revoked(list).ok()).flatten().collect();
        Self { own_authorities, validity, revoked }
    }

    /// Returns the names of the CAs that `oarlock certs` has made, the newest first.
    pub fn own_authorities(&self) -> Vec<String> {
        self.own_authorities.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Returns whether `oarlock certs` has made a CA with this name, and a newer one is trusted, too.
    pub(super) fn is_old_authority(&self, name: &str) -> bool {
        self.own_authorities.iter().skip(1).any(|(own, _)| own == name)
    }

    /// Returns the name of a certificate's CA, if `oarlock certs` has made that.
    pub(super) fn own_authority_of(&self, certificate: &CertificateDer<'_>) -> Option<String> {
        let issuer = self.own_authorities.iter().find(|(_, authority)| names_issuer(certificate, authority));
        issuer.map(|(name, _)| name.clone())
    }
}
