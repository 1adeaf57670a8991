//! The content of certificates: owner, names and expiry. rustls decides whether to trust them.

use crate::TlsError;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, ServerName};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::{Tag, ToDer};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// Attribute types that have a keyword in RFC 2253, by object identifier.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The content of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The common name of its owner, if it has one. Of several, the last one counts, as in etcd: directories write
    /// `CN=Users` before `CN=jane`.
    pub common_name: Option<String>,
    /// The subject in the form of RFC 2253, such as `CN=app,O=Example`, as Java's `X500Principal.getName()` writes it.
    pub subject: String,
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
            subject: rfc2253(read.subject()),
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

/// Formats a name by RFC 2253, which puts its last part first.
fn rfc2253(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(rfc2253_attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

/// Formats an attribute. Its value appears as DER in hexadecimal if it is no text, or if its type has no keyword.
fn rfc2253_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    let text = match attribute.attr_value().tag() {
        Tag::NumericString => None,
        Tag::GeneralString => String::from_utf8(attribute.as_slice().to_vec()).ok(),
        _ => decode(attribute),
    };
    if let (Some(keyword), Some(text)) = (keyword, text) {
        return format!("{keyword}={}", rfc2253_escaped(&text));
    }
    let der = attribute.attr_value().to_der_vec().expect("a parsed value can be written to memory");
    let digits: Vec<String> = der.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{}", keyword.unwrap_or(&id), digits.concat())
}

/// Escapes a value as Java does. Unlike OpenSSL, it escapes every `=` and `#`, and all spaces at both ends.
fn rfc2253_escaped(value: &str) -> String {
    let blanks = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(blanks).len();
    let inner = start..value.trim_end_matches(blanks).len();
    let mut escaped = String::new();
    for (offset, character) in value.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if !inner.contains(&offset) || ",=+<>#;\"\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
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

    /// The expected names are those of `X500Principal.getName()` in Java 17.
    #[test]
    fn subjects_are_written_as_in_java() {
        for (hex, expected) in [
            (
                "302e310b30090603550406130244453111300f060355040a0c0845782c20496e632e310c300a06035504030c03617070",
                r"CN=app,O=Ex\, Inc.,C=DE",
            ),
            (
                "3020311e301c06035504030c15202023613d622b633c643e3b225c202fc3a900200d",
                concat!(r#"CN=\ \ \#a\=b\+c\<d\>\;\"\\ /é\00\ \"#, "\r"),
            ),
            ("300d310b300906035504030c022020", r"CN=\ \ "),
            (
                "30203112301006092a864886f70d0109011603614062310a30080603550405130137",
                "2.5.4.5=#130137,1.2.840.113549.1.9.1=#1603614062",
            ),
            (
                "303231133011060a0992268993f22c64011916036f7267311b300f060a0992268993f22c6401010c0175300806035504030c016a",
                "UID=u+CN=j,DC=org",
            ),
            ("300c310a30080603550403120131", "CN=#120131"),
            ("300c310a300806035504031b0141", "CN=A"),
            ("300f310d300b06035504031c0400000041", "CN=#1c0400000041"),
            ("3000", ""),
        ] {
            let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
            let der: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            assert_eq!(rfc2253(&X509Name::from_der(&der).expect("a name").1), expected);
        }
    }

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
        assert_eq!(facts.subject, "CN=app");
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
