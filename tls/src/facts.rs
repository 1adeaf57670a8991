//! The content of certificates: owner, names and expiry. rustls decides whether to trust them.

use crate::TlsError;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, ServerName};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::x509::AttributeTypeAndValue;

/// The content of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The common name of its owner, if it has one. Of several, the last one counts, as in etcd: directories write
    /// `CN=Users` before `CN=jane`.
    pub common_name: Option<String>,
    /// The host names and IP addresses that it is for.
    pub names: Vec<String>,
    /// Time from which it is valid.
    pub since: SystemTime,
    /// Time of its expiry.
    pub until: SystemTime,
    /// True if it belongs to a certificate authority.
    pub is_authority: bool,
    /// The serial number.
    pub serial: Vec<u8>,
}

impl Facts {
    /// Reads a certificate.
    ///
    /// # Errors
    /// The data is not a certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let (_, read) = X509Certificate::from_der(certificate)
            .map_err(|error| TlsError(format!("the certificate cannot be read: {error}")))?;
        let common_name = read.subject().iter_common_name().last().and_then(decode);
        let time =
            |seconds: i64| SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let others = read.subject_alternative_name().ok().flatten();
        let others = others.map(|others| others.value.general_names.as_slice()).unwrap_or_default();
        Ok(Self {
            common_name: common_name.filter(|name| !name.is_empty()),
            names: others.iter().filter_map(shown).collect(),
            since: time(read.validity().not_before.timestamp()),
            until: time(read.validity().not_after.timestamp()),
            is_authority: read.is_ca(),
            serial: read.raw_serial().to_vec(),
        })
    }
}

/// Decodes a part of a subject, in all string types that etcd reads.
fn decode(part: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = part.as_slice();
    match part.attr_value().tag() {
        // Windows writes UTF-16 for names that are not ASCII, sometimes with a zero at the end.
        Tag::BmpString => {
            let (pairs, []) = bytes.as_chunks::<2>() else { return None };
            let units: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
            String::from_utf16(units.strip_suffix(&[0]).unwrap_or(&units)).ok()
        }
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        _ => part.as_str().ok().map(str::to_owned),
    }
}

fn shown(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let four = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            four.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    }
}

/// Returns whether this authority has signed a certificate.
pub fn is_signed_by(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> bool {
    let read = |one| X509Certificate::from_der(one).ok().map(|(_, read)| read);
    let (certificate, authority) = (read(certificate), read(authority));
    let signed = certificate.zip(authority).map(|(one, by)| one.verify_signature(Some(by.public_key())));
    signed.is_some_and(|signed| signed.is_ok())
}

/// Returns whether a certificate names this authority as its issuer, byte by byte, as verifiers compare it.
pub fn names_issuer(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> bool {
    match (X509Certificate::from_der(certificate), X509Certificate::from_der(authority)) {
        (Ok((_, one)), Ok((_, by))) => one.issuer().as_raw() == by.subject().as_raw(),
        _ => false,
    }
}

/// Returns the serial numbers of the certificates that a list revokes.
///
/// # Errors
/// The data is not a revocation list.
pub fn revoked(list: &CertificateRevocationListDer<'_>) -> Result<Vec<Vec<u8>>, TlsError> {
    let (_, read) = x509_parser::parse_x509_crl(list)
        .map_err(|error| TlsError(format!("the revocation list cannot be read: {error}")))?;
    Ok(read.iter_revoked_certificates().map(|one| one.raw_serial().to_vec()).collect())
}

/// Returns whether a certificate is for this host: a name or an address.
pub fn is_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let name = ServerName::try_from(host.trim_matches(['[', ']']));
    let read = ParsedCertificate::try_from(certificate);
    matches!((name, read), (Ok(name), Ok(read)) if verify_server_name(&read, &name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    #[test]
    fn names_and_dates_are_read() {
        let names = ["n1.example", "*.pods.example", "10.0.0.7", "::1"].map(str::to_owned);
        let mut wanted = CertificateParams::new(names.to_vec()).expect("names");
        wanted.distinguished_name.push(DnType::CommonName, "app");
        wanted.not_after = rcgen::date_time_ymd(2040, 1, 1);
        let made = wanted.self_signed(&KeyPair::generate().expect("a key")).expect("made");
        let facts = Facts::of(made.der()).expect("a certificate");
        assert_eq!((facts.common_name.as_deref(), &facts.names[..]), (Some("app"), &names[..]));
        assert!(!facts.is_authority);
        assert_eq!(facts.until, SystemTime::UNIX_EPOCH + Duration::from_secs(2_208_988_800));
        for (host, expected) in [
            ("n1.example", true),
            ("N1.example", true),
            ("n2.example", false),
            ("a.pods.example", true),
            ("a.b.pods.example", false),
            ("10.0.0.7", true),
            ("10.0.0.8", false),
            ("[::1]", true),
            ("app", false),
            ("", false),
        ] {
            assert_eq!(is_for(made.der(), host), expected, "{host}");
        }
        assert!(Facts::of(&CertificateDer::from(vec![1, 2, 3])).is_err());
    }
}
