//! Types of keys, and conversions between their formats. rustls only says that a key is unusable, and not why.

use rustls_pki_types::PrivateKeyDer;
use std::fmt;

/// Advice for a key of a type that is not supported.
pub const SUPPORTED_KEYS: &str =
    "supported are RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, and Ed25519";

// Tags of DER.
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
/// Tag of the optional first field: the version of a certificate, or the curve of a key in SEC1.
const FIELD_0: u8 = 0xa0;

// Object identifiers, with tag and length.
const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const ELLIPTIC: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";
const NAMED: [(&[u8], KeyType); 8] = [
    (b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07", KeyType::P256),
    (b"\x06\x05\x2b\x81\x04\x00\x22", KeyType::P384),
    (b"\x06\x03\x2b\x65\x70", KeyType::Ed25519),
    (b"\x06\x05\x2b\x81\x04\x00\x23", KeyType::Other("ECDSA with the curve P-521")),
    (b"\x06\x05\x2b\x81\x04\x00\x21", KeyType::Other("ECDSA with the curve P-224")),
    (b"\x06\x05\x2b\x81\x04\x00\x0a", KeyType::Other("ECDSA with the curve secp256k1")),
    (b"\x06\x03\x2b\x65\x71", KeyType::Other("Ed448")),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", KeyType::Other("RSA restricted to PSS")),
];

/// The algorithm of a key, with its size or curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// RSA with this number of bits.
    Rsa(usize),
    /// ECDSA with the curve P-256.
    P256,
    /// ECDSA with the curve P-384.
    P384,
    /// Ed25519.
    Ed25519,
    /// A type that is not supported, with its description.
    Other(&'static str),
}

impl KeyType {
    /// Returns the type of a private key; `None` if the key is damaged.
    pub fn of_private(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let pkcs8 = to_pkcs8(key)?;
        let (fields, _) = element(&pkcs8, SEQUENCE)?;
        let (algorithm, rest) = element(element(fields, INTEGER)?.1, SEQUENCE)?;
        if !algorithm.starts_with(RSA) {
            return Some(Self::named(algorithm));
        }
        let (numbers, _) = element(element(rest, OCTET_STRING)?.0, SEQUENCE)?;
        Self::rsa(element(numbers, INTEGER)?.1)
    }

    /// Returns the type of the key in a certificate; `None` if the certificate is damaged.
    pub fn of_certificate(certificate: &[u8]) -> Option<Self> {
        PublicKeyBits::of_certificate(certificate).map(|key| key.key_type)
    }

    /// Returns whether signatures of such a key can be verified.
    pub fn can_verify(self) -> bool {
        match self {
            Self::Rsa(bits) => (2041..=8192).contains(&bits),
            Self::P256 | Self::P384 | Self::Ed25519 => true,
            Self::Other(_) => false,
        }
    }

    /// Returns whether such a key can sign.
    pub fn can_sign(self) -> bool {
        self.can_verify() && !matches!(self, Self::Rsa(4097..))
    }

    fn named(algorithm: &[u8]) -> Self {
        let curve = algorithm.strip_prefix(ELLIPTIC);
        let other = match curve {
            Some(_) => "ECDSA with an unknown curve, or with explicit parameters",
            None => "of an unknown algorithm",
        };
        let known = NAMED.iter().find(|(name, _)| curve.unwrap_or(algorithm).starts_with(name));
        known.map_or(Self::Other(other), |(_, key_type)| *key_type)
    }

    /// Returns the type of an RSA key whose modulus is the first of these numbers.
    fn rsa(numbers: &[u8]) -> Option<Self> {
        let (modulus, _) = element(numbers, INTEGER)?;
        let first = modulus.iter().position(|byte| *byte != 0)?;
        Some(Self::Rsa((modulus.len() - first) * 8 - modulus[first].leading_zeros() as usize))
    }
}

impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rsa(bits) => write!(f, "RSA with {bits} bits"),
            Self::P256 => f.write_str("ECDSA with the curve P-256"),
            Self::P384 => f.write_str("ECDSA with the curve P-384"),
            Self::Ed25519 => f.write_str("Ed25519"),
            Self::Other(what) => f.write_str(what),
        }
    }
}

/// A public key without the envelope that names its algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKeyBits {
    /// The algorithm that the envelope named.
    pub key_type: KeyType,
    /// The key, as `ring` takes it.
    pub bytes: Vec<u8>,
}

impl PublicKeyBits {
    /// Reads a `SubjectPublicKeyInfo`, the content of a block `PUBLIC KEY`.
    pub(crate) fn of_envelope(der: &[u8]) -> Option<Self> {
        let (algorithm, rest) = element(element(der, SEQUENCE)?.0, SEQUENCE)?;
        // The first byte is the number of unused bits at the end, which must be zero.
        let bytes = element(rest, BIT_STRING)?.0.strip_prefix(&[0])?;
        if algorithm.starts_with(RSA) {
            return Self::of_pkcs1(bytes);
        }
        Some(Self { key_type: KeyType::named(algorithm), bytes: bytes.to_vec() })
    }

    /// Reads the content of a block `RSA PUBLIC KEY`.
    pub(crate) fn of_pkcs1(der: &[u8]) -> Option<Self> {
        Some(Self { key_type: KeyType::rsa(element(der, SEQUENCE)?.0)?, bytes: der.to_vec() })
    }

    pub(crate) fn of_certificate(certificate: &[u8]) -> Option<Self> {
        let (fields, _) = element(element(certificate, SEQUENCE)?.0, SEQUENCE)?;
        let fields = element(fields, FIELD_0).map_or(fields, |(_, rest)| rest);
        let (_serial, mut rest) = element(fields, INTEGER)?;
        for _field in ["signature", "issuer", "validity", "subject"] {
            rest = element(rest, SEQUENCE)?.1;
        }
        Self::of_envelope(rest)
    }
}

/// Converts a private key to PKCS#8, the only format that all libraries read. `None` if the key is damaged.
pub fn to_pkcs8(key: &PrivateKeyDer<'_>) -> Option<Vec<u8>> {
    let der = key.secret_der();
    let algorithm = match key {
        PrivateKeyDer::Pkcs1(_) => [RSA, b"\x05\x00"].concat(),
        PrivateKeyDer::Sec1(_) => {
            let (_version, rest) = element(element(der, SEQUENCE)?.0, INTEGER)?;
            let (curve, _) = element(element(rest, OCTET_STRING)?.1, FIELD_0)?;
            [ELLIPTIC, curve].concat()
        }
        _ => return Some(der.to_vec()),
    };
    let fields = [encode(INTEGER, &[0]), encode(SEQUENCE, &algorithm), encode(OCTET_STRING, der)];
    Some(encode(SEQUENCE, &fields.concat()))
}

/// Returns whether a binary file is an archive in PKCS#12: a sequence that begins with the version 3.
pub(crate) fn is_pkcs12(bytes: &[u8]) -> bool {
    let [SEQUENCE, length, rest @ ..] = bytes else { return false };
    let more = if *length < 0x80 { 0 } else { usize::from(length & 0x7f) };
    rest.get(more..).is_some_and(|fields| fields.starts_with(&[INTEGER, 1, 3]))
}

/// Returns the content of the first DER element, which must have this tag, and the bytes after it.
fn element(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (length, rest) = der.strip_prefix(&[tag])?.split_first()?;
    if *length < 0x80 {
        return rest.split_at_checked(usize::from(*length));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(length & 0x7f))?;
    let length = digits.iter().try_fold(0usize, |sum, byte| Some(sum.checked_mul(256)? + usize::from(*byte)));
    rest.split_at_checked(length?)
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let digits: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    match content.len() {
        length @ ..0x80 => [&[tag, length as u8][..], content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8][..], &digits, content].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};

    #[test]
    fn types_are_read_and_cut_data_has_none() {
        for (algorithm, expected) in [
            (&PKCS_ECDSA_P256_SHA256, KeyType::P256),
            (&PKCS_ECDSA_P384_SHA384, KeyType::P384),
            (&PKCS_ED25519, KeyType::Ed25519),
        ] {
            let key = KeyPair::generate_for(algorithm).expect("a key");
            let private = PrivateKeyDer::Pkcs8(key.serialize_der().into());
            assert_eq!(KeyType::of_private(&private), Some(expected));
            let made = rcgen::CertificateParams::default().self_signed(&key).expect("made");
            let der: &[u8] = made.der();
            let public = PublicKeyBits { key_type: expected, bytes: key.public_key_raw().to_vec() };
            assert_eq!(PublicKeyBits::of_certificate(der), Some(public));
            assert!((0..der.len()).all(|end| KeyType::of_certificate(&der[..end]).is_none()));
        }
    }

    #[test]
    fn lengths_are_written_as_they_are_read() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let content = vec![7; length];
            assert_eq!(element(&encode(SEQUENCE, &content), SEQUENCE), Some((&content[..], &[][..])));
        }
    }
}
