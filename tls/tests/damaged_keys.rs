//! Tests that the parser of keys and certificates survives every value of every byte.

use oarlock_tls::keys::KeyType;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::PrivateKeyDer;

/// Parses all copies of `der` that differ from it in at most one byte, and returns the types that were found.
fn types_after_damage(der: &[u8], parse: impl Fn(&[u8]) -> Option<KeyType>) -> Vec<Option<KeyType>> {
    let mut found = Vec::new();
    for (at, byte) in (0..der.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
        let mut damaged = der.to_vec();
        damaged[at] = byte;
        let key_type = parse(&damaged);
        if !found.contains(&key_type) {
            found.push(key_type);
        }
    }
    found
}

#[test]
fn one_wrong_byte_causes_no_panic_and_gives_no_other_usable_type() {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = CertificateParams::default().self_signed(&key).expect("made");
    let pkcs8 = key.serialize_der();
    // The key in SEC1 that the envelope contains lacks its curve, so this one is written out.
    let sec1 =
        [b"\x30\x31\x02\x01\x01\x04\x20", &[7; 32][..], b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07"]
            .concat();
    for found in [
        types_after_damage(certificate.der(), KeyType::of_certificate),
        types_after_damage(&pkcs8, |der| KeyType::of_private(&PrivateKeyDer::Pkcs8(der.into()))),
        types_after_damage(&sec1, |der| KeyType::of_private(&PrivateKeyDer::Sec1(der.into()))),
    ] {
        let usable: Vec<_> = found.iter().flatten().filter(|key_type| key_type.can_verify()).collect();
        assert_eq!(usable, [&KeyType::P256], "{found:?}");
        assert!(found.contains(&None), "{found:?}");
    }
}
