//! Files with certificates, keys and revocation lists, in all formats that common tools write.

use crate::TlsError;
use crate::keys::{KeyType, PublicKeyBits, SUPPORTED_KEYS, is_pkcs12};
use rustls::RootCertStore;
use rustls_pki_types::pem::{Error, PemObject};
use rustls_pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, SubjectPublicKeyInfoDer,
};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Read;
use std::path::Path;
use std::sync::OnceLock;
use std::time::SystemTime;

/// Size of the largest file that is read, in bytes. All authorities that a system trusts take about 256 KiB.
const BYTES_MAX: u64 = 8 << 20;
/// The first byte of every file in DER, the binary format.
const BINARY: u8 = 0x30;

/// Time of the last modification of a file, and a hash of its other properties; `None` if it does not exist.
pub type Stamp = Option<(SystemTime, u64)>;

/// Returns the stamp of a file. It changes when the file does, also if length and modification time stay the same, as
/// they do in container images and after `cp -p`.
pub fn stamp(path: &Path) -> Stamp {
    let about = std::fs::metadata(path).ok()?;
    let mut hash = DefaultHasher::new();
    about.len().hash(&mut hash);
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        (about.dev(), about.ino(), about.ctime(), about.ctime_nsec()).hash(&mut hash);
    }
    Some((about.modified().ok()?, hash.finish()))
}

/// Returns a stamp that also covers the content, and so does not depend on the times that a file system keeps.
pub fn stamp_with_content(path: &Path) -> Stamp {
    let (modified, properties) = stamp(path)?;
    // A pipe can be read only once.
    let content = path.is_file().then(|| read(path).ok());
    let mut hash = DefaultHasher::new();
    (properties, content).hash(&mut hash);
    Some((modified, hash.finish()))
}

fn bad(path: &Path, what: &str) -> TlsError {
    TlsError(format!("{}: {what}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| bad(path, &format!("cannot be read: {error}")))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(bad(path, "has more than 8 MiB; that is no file of certificates"));
    }
    Ok(bytes)
}

/// Decodes a PEM file: removes byte order marks and indentation, and converts UTF-16 to UTF-8.
fn text(bytes: &[u8]) -> String {
    let wide = |pairs: &[u8], join: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = pairs.chunks_exact(2).map(|pair| join([pair[0], pair[1]])).collect();
        String::from_utf16_lossy(&units)
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        // Comments between the blocks may be in any encoding.
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // Files that were joined with `cat` have byte order marks in the middle, and may lack a line end between blocks.
    let text = text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
    let text = text.replace("----- -----BEGIN ", "-----\n-----BEGIN ");
    text.split(['\r', '\n']).map(str::trim).collect::<Vec<_>>().join("\n")
}

/// Checks that every block has its first and its last line. The parser would skip other blocks without a word.
fn check_blocks(path: &Path, text: &str) -> Result<(), TlsError> {
    let (mut complete, mut is_open) = (0, false);
    let lacks = |complete: usize, what: &str| {
        let number = complete + 1;
        Err(bad(path, &format!("is damaged: block {number} has no -----{what} on a line of its own")))
    };
    for line in text.lines() {
        let (begins, ends) = (line.starts_with("-----BEGIN "), line.starts_with("-----END "));
        match (begins, ends, is_open) {
            (true, _, true) => return lacks(complete, "END"),
            (true, _, false) => is_open = true,
            (_, true, false) => return lacks(complete, "BEGIN"),
            (_, true, true) if line.contains("-----BEGIN ") => return lacks(complete + 1, "BEGIN"),
            (_, true, true) => (complete, is_open) = (complete + 1, false),
            (false, false, _) => {}
        }
    }
    if is_open { lacks(complete, "END") } else { Ok(()) }
}

fn damaged(path: &Path, error: &Error) -> TlsError {
    let what = match error {
        Error::MissingSectionEnd { .. } => "the lines -----BEGIN and -----END of a block do not match".into(),
        Error::IllegalSectionStart { .. } => "a line -----BEGIN does not end with five dashes".into(),
        Error::Base64Decode(_) => "the content of a block is not Base64".into(),
        other => other.to_string(),
    };
    bad(path, &format!("is damaged: {what}"))
}

fn is_binary(bytes: &[u8]) -> bool {
    bytes.first() == Some(&BINARY) && !bytes.windows(11).any(|part| part == b"-----BEGIN ")
}

fn pem(path: &Path, kind: &str) -> Result<String, TlsError> {
    let bytes = read(path)?;
    if is_pkcs12(&bytes) {
        let convert = format!("openssl pkcs12 -nodes -in {}", path.display());
        return Err(bad(
            path,
            &format!("is a PKCS#12 archive; `{convert}` writes certificate and key as PEM"),
        ));
    }
    if is_binary(&bytes) {
        let convert = format!("openssl {kind} -inform der -in {}", path.display());
        return Err(bad(path, &format!("is in binary form; `{convert}` writes it as text")));
    }
    let text = text(&bytes);
    check_blocks(path, &text)?;
    Ok(text)
}

/// Reads the certificates in a file, in their order.
///
/// # Errors
/// The file contains no certificate, or a damaged one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = pem(path, "x509")?;
    let all: Result<Vec<_>, Error> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|error| damaged(path, &error))?;
    if all.is_empty() { Err(bad(path, "has no certificate")) } else { Ok(all) }
}

/// Reads the private key in a file.
///
/// # Errors
/// The file contains no key, an encrypted one, or one of a type that is not supported.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = pem(path, "pkey")?;
    if text.lines().any(|line| line.contains("ENCRYPTED ") || line.contains(",ENCRYPTED")) {
        let convert = format!("openssl pkey -in {}", path.display());
        return Err(bad(path, &format!("the key needs a passphrase; `{convert}` writes it without one")));
    }
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        Error::NoItemsFound => bad(path, "has no private key"),
        error => damaged(path, &error),
    })?;
    match KeyType::of_private(&key).filter(|key_type| !key_type.can_sign()) {
        Some(key_type) => Err(bad(path, &format!("the key is {key_type}; {SUPPORTED_KEYS}"))),
        None => Ok(key),
    }
}

/// Reads the public key in a file: a block `PUBLIC KEY` or `RSA PUBLIC KEY`, or the key of a certificate.
///
/// # Errors
/// The file contains none of these, or a damaged one.
pub fn public_key(path: &Path) -> Result<PublicKeyBits, TlsError> {
    let text = pem(path, "pkey -pubin")?;
    // The parser does not know the label of PKCS#1.
    let is_pkcs1 = text.contains("-----BEGIN RSA PUBLIC KEY-----");
    let text = text.replace(" RSA PUBLIC KEY-----", " PUBLIC KEY-----");
    let key = match SubjectPublicKeyInfoDer::from_pem_slice(text.as_bytes()) {
        Ok(der) if is_pkcs1 => PublicKeyBits::of_pkcs1(&der),
        Ok(der) => PublicKeyBits::of_envelope(&der),
        Err(Error::NoItemsFound) => match CertificateDer::from_pem_slice(text.as_bytes()) {
            Ok(certificate) => PublicKeyBits::of_certificate(&certificate),
            Err(Error::NoItemsFound) => return Err(bad(path, "has no public key and no certificate")),
            Err(error) => return Err(damaged(path, &error)),
        },
        Err(error) => return Err(damaged(path, &error)),
    };
    key.ok_or_else(|| bad(path, "is damaged: its public key cannot be read"))
}

/// Returns the certificates of the authorities that this machine trusts, for libraries that need them one by one.
pub fn machine_authorities() -> &'static [CertificateDer<'static>] {
    static AUTHORITIES: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    AUTHORITIES.get_or_init(|| {
        let mut all = rustls_native_certs::load_native_certs().certs;
        // Some machines also have certificates that rustls cannot use.
        all.retain(|authority| RootCertStore::empty().add(authority.clone()).is_ok());
        all
    })
}

/// Reads the certificate authorities in a file.
///
/// # Errors
/// The file contains no certificate, or one that cannot be used.
pub fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let all = certificates(path)?;
    // A bundle may contain such authorities among others, which are in use.
    let unusable = |one: &CertificateDer<'_>| KeyType::of_certificate(one).filter(|key| !key.can_verify());
    if let Some(key_types) = all.iter().map(unusable).collect::<Option<Vec<_>>>() {
        return Err(bad(path, &format!("the CA's key is {}; {SUPPORTED_KEYS}", key_types[0])));
    }
    let mut roots = RootCertStore::empty();
    for certificate in all {
        roots.add(certificate).map_err(|error| bad(path, &format!("is no authority: {error}")))?;
    }
    Ok(roots)
}

/// Reads the revocation lists in a file, as text or in binary form.
///
/// # Errors
/// The file contains no revocation list.
pub fn revocations(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let bytes = read(path)?;
    if is_binary(&bytes) {
        return Ok(vec![bytes.into()]);
    }
    let text = text(&bytes);
    check_blocks(path, &text)?;
    let all: Result<Vec<_>, Error> = CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|error| damaged(path, &error))?;
    if all.is_empty() { Err(bad(path, "has no revocation list")) } else { Ok(all) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;
    use tempfile::TempDir;

    fn written(bytes: &[u8]) -> (TempDir, PathBuf) {
        let directory = tempfile::tempdir().expect("made");
        let path = directory.path().join("a.pem");
        std::fs::write(&path, bytes).expect("written");
        (directory, path)
    }

    fn wide(text: &str, split: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(split).collect()
    }

    #[test]
    fn files_are_read_in_all_common_formats() {
        let made = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("made");
        let (certificate, secret) = (made.cert.pem(), made.signing_key.serialize_pem());
        let both = format!("Bag Attributes\n    friendlyName: \u{e9}\n{secret}\n{certificate}");
        let indented: String = both.lines().map(|line| format!("    {line}\n")).collect();
        for bytes in [
            both.clone().into_bytes(),
            both.replace('\n', "\r\n").into_bytes(),
            format!("\u{feff}{both}").into_bytes(),
            indented.into_bytes(),
            wide(&both, u16::to_le_bytes),
            wide(&both, u16::to_be_bytes),
        ] {
            let (_directory, path) = written(&bytes);
            assert_eq!(certificates(&path).expect("one"), [made.cert.der().clone()]);
            assert_eq!(key(&path).expect("one").secret_der(), made.signing_key.serialize_der());
            assert_eq!(authorities(&path).expect("one").len(), 1);
        }
    }

    #[test]
    fn errors_say_what_is_wrong_and_what_to_do() {
        let made = rcgen::generate_simple_self_signed(["a".to_owned()]).expect("made");
        let errors_for = |bytes: &[u8]| {
            let (_directory, path) = written(bytes);
            let errors = (certificates(&path).expect_err("none"), key(&path).expect_err("none"));
            (errors.0.to_string(), errors.1.to_string())
        };
        let (first, second) = errors_for(b"hello\n");
        assert!(first.contains("no certificate") && second.contains("no private key"), "{first} {second}");
        let (first, second) = errors_for(made.cert.der());
        assert!(first.contains("openssl x509") && second.contains("openssl pkey"), "{first} {second}");
        let locked = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nMAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
        assert!(errors_for(locked.as_bytes()).1.contains("passphrase"));
        assert!(key(Path::new("/no/such")).expect_err("none").to_string().contains("/no/such"));
        assert!(revocations(&written(b"").1).is_err());
    }

    #[test]
    fn no_block_is_dropped_without_an_error() {
        let made = |name: &str| rcgen::generate_simple_self_signed([name.to_owned()]).expect("made").cert;
        let (one, other) = (made("a").pem(), made("b").pem());
        let count = |text: String| certificates(&written(text.as_bytes()).1).map(|all| all.len());
        for between in ["", " ", "\r", "\n\u{feff}", "\u{feff}", "\n0 comment\n"] {
            assert_eq!(count(format!("{}{between}{other}", one.trim_end())), Ok(2), "{between:?}");
        }
        let disabled: String = other.lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(count(format!("0 is no binary file\n{one}{disabled}")), Ok(1));
        for (text, why) in [
            (format!("{one}comment{other}"), "block 2 has no -----BEGIN"),
            (format!("{}comment{other}", one.trim_end()), "block 2 has no -----BEGIN"),
            (format!("{}\n{other}", &one[..100]), "block 1 has no -----END"),
            (format!("{one}{}", &other[..100]), "block 2 has no -----END"),
            (one.replace("END CERTIFICATE", "END X509 CRL"), "do not match"),
            (one.replacen("CERTIFICATE-----", "CERTIFICATE---", 1), "five dashes"),
            (one.replacen("\nMI", "\n!!", 1), "not Base64"),
        ] {
            let error = count(text).expect_err(why).to_string();
            assert!(error.contains(why) && !error.contains('['), "{why}: {error}");
        }
    }

    #[test]
    fn a_file_of_the_same_length_and_time_has_another_stamp() {
        let (directory, path) = written(b"old");
        let set = |path: &Path, bytes: &[u8]| {
            std::fs::write(path, bytes).expect("written");
            File::open(path).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH)).expect("set");
        };
        set(&path, b"old");
        let before = stamp_with_content(&path);
        assert_eq!(stamp_with_content(&path), before);
        set(&path, b"new");
        assert_ne!(stamp_with_content(&path), before);
        let (before, next) = (stamp(&path), directory.path().join("next.pem"));
        set(&next, b"two");
        std::fs::rename(&next, &path).expect("moved");
        assert_ne!(stamp(&path), before);
    }
}
