//! A certificate authority in a directory, with the certificates and keys of members and users.

use super::replacement::{OLD_FILES, ReplacementStage};
use super::serials;
use crate::error::CommandError;
use oarlock_tls::facts::{self, Facts, is_for, is_signed_by, names_issuer};
use oarlock_tls::{files, keys};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, RevokedCertParams,
    SerialNumber,
};
use std::fmt::Display;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tempfile::NamedTempFile;

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_LIFETIME: Duration = DAY.saturating_mul(3650);
/// Certificates that expire within this time are renewed.
const RENEWAL_PERIOD: Duration = DAY.saturating_mul(30);
/// Certificates are valid from this long before now, because clocks differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);
/// Hosts under which a member is reached from its own machine.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Kinds of certificate owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerKind {
    Member,
    User,
}

/// The owner of a certificate, and the hosts for which it is valid.
pub struct CertificateOwner {
    pub kind: OwnerKind,
    pub name: String,
    hosts: Vec<String>,
}

impl CertificateOwner {
    /// Checks the name, because it becomes part of a file name.
    pub fn new(kind: OwnerKind, name: &str, hosts: &[String]) -> Result<Self, CommandError> {
        if name.is_empty() || name.starts_with('.') || name.contains(['/', '\0']) || name.len() > 64 {
            let what = "a name has 1 to 64 bytes, no slash, and does not begin with a dot";
            return Err(CommandError::Usage(format!("{name:?} cannot have a certificate: {what}")));
        }
        let own = LOCAL_HOSTS.iter().filter(|_| kind == OwnerKind::Member).map(ToString::to_string);
        let hosts = hosts.iter().cloned().chain(own.filter(|own| !hosts.contains(own))).collect();
        Ok(Self { kind, name: name.to_owned(), hosts })
    }

    fn file(&self, ending: &str) -> String {
        let kind = if self.kind == OwnerKind::Member { "member" } else { "user" };
        format!("{kind}-{}.{ending}", self.name)
    }
}

/// Files with a certificate and its key.
pub struct SignedCertificate {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// True if the certificate was made just now.
    pub is_new: bool,
}

/// When a certificate that is still valid is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Shortly before its expiry.
    WhenDue,
    Now,
}

/// The key of a CA, and the file with its certificate.
struct Signer {
    issuer: Issuer<'static, KeyPair>,
    certificate: PathBuf,
}

impl Signer {
    fn open(directory: &Path, names: [&str; 2]) -> Result<Self, CommandError> {
        let [certificate, key] = names.map(|name| directory.join(name));
        let chain =
            files::certificates(&certificate).map_err(|error| CommandError::Local(error.to_string()))?;
        let issuer = Issuer::from_ca_cert_der(&chain[0], read_key(&key)?);
        let issuer = issuer.map_err(|error| unusable(&certificate, error))?;
        // A trial shows what would otherwise only fail in a handshake.
        let trial = KeyPair::generate().and_then(|own| CertificateParams::default().signed_by(&own, &issuer));
        let trial = trial.map_err(|error| unusable(&key, error))?;
        if !is_signed_by(trial.der(), &chain[0]) {
            return Err(unusable(&key, format!("it is not the key of {}", certificate.display())));
        }
        if !names_issuer(trial.der(), &chain[0]) {
            let why = "its subject has a part twice, such as DC or OU, which `oarlock certs` cannot write; sign with \
                       the CA's own tools, or with openssl";
            return Err(unusable(&certificate, why));
        }
        Ok(Self { issuer, certificate })
    }

    fn may_revoke(&self) -> bool {
        let usages = self.issuer.key_usages();
        usages.is_empty() || usages.contains(&KeyUsagePurpose::CrlSign)
    }
}

/// Returns the certificate and the key of a new CA for a directory, in PEM.
pub(super) fn make_authority(directory: &Path) -> Result<(String, String), CommandError> {
    // Each authority has a name of its own. Members that trust two authorities need it to tell their revocation
    // lists apart.
    let name = format!("Oarlock authority {:08x}", rand::random::<u32>());
    let mut parameters = params(&[], &name, AUTHORITY_LIFETIME)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| unusable(directory, error))?;
    let made = parameters.self_signed(&key).map_err(|error| unusable(directory, error))?;
    Ok((made.pem(), key.serialize_pem()))
}

/// A certificate authority, and its directory.
pub struct CertificateAuthority {
    directory: PathBuf,
    current: Signer,
    /// The CA that is being replaced, and how far that is.
    old: Option<(Signer, ReplacementStage)>,
}

impl CertificateAuthority {
    /// Opens the authority in a directory.
    pub fn open(directory: &Path) -> Result<Self, CommandError> {
        let current = Signer::open(directory, ["ca.crt", "ca.key"])?;
        let old = match ReplacementStage::of(directory) {
            Some(stage) => Some((Signer::open(directory, OLD_FILES)?, stage)),
            None => None,
        };
        Ok(Self { directory: directory.to_owned(), current, old })
    }

    /// Opens the authority in a directory, or makes one if there is none.
    pub fn open_or_make(directory: &Path) -> Result<Self, CommandError> {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
        made.map_err(|error| CommandError::local("make", directory, error))?;
        if !directory.join("ca.crt").exists() && !directory.join("ca.key").exists() {
            let (certificate, key) = make_authority(directory)?;
            write_private(&directory.join("ca.key"), key)?;
            write_private(&directory.join("ca.crt"), certificate)?;
        }
        Self::open(directory)
    }

    fn signer(&self, kind: OwnerKind) -> &Signer {
        match (&self.old, kind) {
            (Some((old, ReplacementStage::UsersMoved)), OwnerKind::Member) => old,
            _ => &self.current,
        }
    }

    /// True if the directory has the owner's key.
    pub fn has_key_of(&self, owner: &CertificateOwner) -> bool {
        self.directory.join(owner.file("key")).exists()
    }

    /// True if the owner's latest certificate is revoked.
    pub fn has_revoked(&self, owner: &CertificateOwner) -> Result<bool, CommandError> {
        let (facts, _) = self.inspect(&self.directory.join(owner.file("crt")), owner)?;
        facts.map_or(Ok(false), |facts| self.is_revoked(&facts))
    }

    /// Path of the authority's certificate.
    pub fn certificate(&self) -> PathBuf {
        self.directory.join("ca.crt")
    }

    /// Returns the owner's certificate if it is still good, and otherwise makes a new one. A renewed
    /// certificate keeps its hosts, and its key, so that the two always match while files are being replaced.
    pub fn sign(
        &self,
        owner: &CertificateOwner,
        lifetime: Duration,
    ) -> Result<SignedCertificate, CommandError> {
        self.renew(owner, lifetime, Renewal::WhenDue)
    }

    /// Like [`sign`](Self::sign), but may also replace a certificate that is still good.
    pub fn renew(
        &self,
        owner: &CertificateOwner,
        lifetime: Duration,
        renewal: Renewal,
    ) -> Result<SignedCertificate, CommandError> {
        let certificate = self.directory.join(owner.file("crt"));
        let key = self.directory.join(owner.file("key"));
        let (facts, is_good) = self.inspect(&certificate, owner)?;
        if is_good && key.exists() && renewal == Renewal::WhenDue {
            return Ok(SignedCertificate { certificate, key, is_new: false });
        }
        let is_revoked = match &facts {
            Some(facts) => {
                // Release 0.4 did not record its certificates.
                serials::record(&self.directory, &owner.file("crt"), &facts.serial)?;
                self.is_revoked(facts)?
            }
            None => false,
        };
        let has_key = key.try_exists().map_err(|error| CommandError::local("read", &key, error))?;
        let own = if has_key && !is_revoked {
            read_key(&key)?
        } else {
            let made =
                KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| unusable(&key, error))?;
            write_private(&key, made.serialize_pem())?;
            made
        };
        let mut hosts = facts.map(|facts| facts.names).unwrap_or_default();
        for host in &owner.hosts {
            if !hosts.contains(host) {
                hosts.push(host.clone());
            }
        }
        let mut parameters = params(&hosts, &owner.name, lifetime)?;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = match owner.kind {
            OwnerKind::Member => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            OwnerKind::User => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        let issuer = &self.signer(owner.kind).issuer;
        let made = parameters.signed_by(&own, issuer).map_err(|error| unusable(&certificate, error))?;
        let serial = Facts::of(made.der()).map_err(|error| unusable(&certificate, error))?.serial;
        serials::record(&self.directory, &owner.file("crt"), &serial)?;
        write_private(&certificate, made.pem())?;
        Ok(SignedCertificate { certificate, key, is_new: true })
    }

    /// Reads the certificate in a file, if there is one, and checks whether it is good for some time.
    ///
    /// # Errors
    /// There is a revocation list, but it cannot be read.
    fn inspect(&self, path: &Path, owner: &CertificateOwner) -> Result<(Option<Facts>, bool), CommandError> {
        let Ok(chain) = files::certificates(path) else { return Ok((None, false)) };
        let Ok(facts) = Facts::of(&chain[0]) else { return Ok((None, false)) };
        let Ok(own) = files::certificates(&self.signer(owner.kind).certificate) else {
            return Ok((Some(facts), false));
        };
        let is_good = facts.until > SystemTime::now() + RENEWAL_PERIOD
            && is_signed_by(&chain[0], &own[0])
            && owner.hosts.iter().all(|host| facts.names.contains(host) || is_for(&chain[0], host))
            && !self.is_revoked(&facts)?;
        Ok((Some(facts), is_good))
    }

    fn revocation_list_path(&self) -> PathBuf {
        self.directory.join("revoked.crl")
    }

    /// Serial numbers of revoked certificates; none if there is no list.
    fn revoked_serials(&self) -> Result<Vec<Vec<u8>>, CommandError> {
        let path = self.revocation_list_path();
        if !path.exists() {
            return Ok(Vec::new());
        }
        revoked_serials_in(&path)
    }

    /// Writes a client certificate that names no user, and its key, into one file. Without `serial`, it gets a new one.
    #[cfg(feature = "server")]
    pub fn write_anonymous(&self, serial: Option<&[u8]>, path: &Path) -> Result<(), CommandError> {
        let mut parameters = params(&[], "", CLOCK_TOLERANCE * 24)?;
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(DnType::OrganizationName, "Oarlock's check of revocations");
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if let Some(serial) = serial {
            parameters.serial_number = Some(SerialNumber::from_slice(serial));
        }

        let key = KeyPair::generate().map_err(|error| unusable(path, error))?;
        let made = parameters.signed_by(&key, &self.current.issuer).map_err(|error| unusable(path, error))?;
        write_private(path, made.pem() + &key.serialize_pem())
    }

    fn is_revoked(&self, facts: &Facts) -> Result<bool, CommandError> {
        Ok(self.revoked_serials()?.contains(&facts.serial))
    }

    /// Writes an empty revocation list if there is none. Members need the file at their start, long before the first
    /// revocation.
    pub fn begin_revocation_list(&self) -> Result<(), CommandError> {
        if self.current.may_revoke() && !self.revocation_list_path().exists() {
            self.revoke(&[])?;
        }
        Ok(())
    }

    /// Adds the owners' certificates to the revocation list, also their earlier ones, and returns its path.
    pub fn revoke(&self, owners: &[CertificateOwner]) -> Result<PathBuf, CommandError> {
        if !self.current.may_revoke() {
            let why = "this CA cannot revoke, because its key usage lacks cRLSign; `oarlock plan --replace-ca` makes one that can";
            return Err(unusable(&self.current.certificate, why));
        }

        if !owners.is_empty() && self.old.as_ref().is_some_and(|(old, _)| !old.may_revoke()) {
            eprintln!(
                "warning: the old CA cannot revoke, so its certificates work until its replacement is finished"
            );
        }

        let mut revoked = self.revoked_serials()?;
        for owner in owners {
            let path = self.directory.join(owner.file("crt"));
            let chain =
                files::certificates(&path).map_err(|error| CommandError::NotFound(error.to_string()))?;
            let serial = Facts::of(&chain[0]).map_err(|error| unusable(&path, error))?.serial;
            revoked.push(serial);
            revoked.extend(serials::of(&self.directory, &owner.file("crt"))?);
        }
        revoked.sort();
        revoked.dedup();

        let now = SystemTime::now();
        let one = |serial: &Vec<u8>| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: (now - CLOCK_TOLERANCE).into(),
            next_update: (now + AUTHORITY_LIFETIME).into(),
            crl_number: SerialNumber::from(revoked.len() as u64),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(one).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.revocation_list_path();
        let old = self.old.iter().map(|(old, _)| old).filter(|old| old.may_revoke());
        let signers = [&self.current].into_iter().chain(old);
        let signed: Result<String, _> = signers.map(|signer| list.signed_by(&signer.issuer)?.pem()).collect();
        let mut text = signed.map_err(|error| unusable(&path, error))?;

        // Readers of PEM skip these lines. `oarlock-setup` compares them, so that an old copy of this folder undoes nothing.
        for serial in &revoked {
            text += &format!("revoked {}\n", SerialNumber::from_slice(serial));
        }
        write_private(&path, &text)?;
        Ok(path)
    }
}

/// Reads the serial numbers in a revocation list.
pub fn revoked_serials_in(path: &Path) -> Result<Vec<Vec<u8>>, CommandError> {
    let lists = files::revocations(path).map_err(|error| CommandError::Local(error.to_string()))?;
    let read = lists.iter().map(facts::revoked).collect::<Result<Vec<_>, _>>();
    let mut serials = read.map_err(|error| unusable(path, error))?.concat();
    serials.sort();
    serials.dedup();
    Ok(serials)
}

fn unusable(path: &Path, why: impl Display) -> CommandError {
    CommandError::Local(format!("{}: {why}", path.display()))
}

/// Reads a private key in any common format.
fn read_key(path: &Path) -> Result<KeyPair, CommandError> {
    let key = files::key(path).map_err(|error| CommandError::Local(error.to_string()))?;
    let der = keys::to_pkcs8(&key).ok_or_else(|| unusable(path, "the key is damaged"))?;
    KeyPair::try_from(der).map_err(|error| unusable(path, error))
}

/// Parameters that all certificates share.
fn params(hosts: &[String], name: &str, lifetime: Duration) -> Result<CertificateParams, CommandError> {
    let mut parameters = CertificateParams::new(hosts.to_vec()).map_err(|error| {
        CommandError::Usage(format!("no certificate can be for {}: {error}", hosts.join(", ")))
    })?;
    let now = SystemTime::now();
    // Members warn in the last quarter of a lifetime, and a short certificate must not begin there.
    parameters.not_before = (now - CLOCK_TOLERANCE.min(lifetime / 24)).into();
    parameters.not_after = (now + lifetime).into();
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    // A serial number must be positive, without a zero byte in front.
    let mut serial: [u8; 16] = rand::random();
    serial[0] = serial[0] & 0x7f | 0x40;
    parameters.serial_number = Some(SerialNumber::from_slice(&serial));
    parameters.use_authority_key_identifier_extension = true;
    Ok(parameters)
}

/// Writes a file that only its owner can read, completely or not at all.
pub fn write_private(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), CommandError> {
    let failed = |error| CommandError::local("write", path, error);
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(Path::new("."))).map_err(failed)?;
    file.write_all(contents.as_ref()).and_then(|()| file.as_file().sync_all()).map_err(failed)?;
    file.persist(path).map_err(|error| failed(error.error)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(kind: OwnerKind, hosts: &[&str]) -> CertificateOwner {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        CertificateOwner::new(kind, "one", &hosts).expect("a good name")
    }

    #[test]
    fn what_is_good_stays_and_what_is_not_is_made_anew() {
        let directory = tempfile::tempdir().expect("made");
        let open =
            || CertificateAuthority::open_or_make(&directory.path().join("certs")).expect("an authority");
        let (member, user) = (owner(OwnerKind::Member, &["n1.example"]), owner(OwnerKind::User, &[]));
        let first = open().sign(&member, DAY * 365).expect("signed");
        let before = std::fs::read(&first.key).expect("written");
        assert!(first.is_new && !open().sign(&member, DAY * 365).expect("good").is_new);
        let more =
            open().sign(&owner(OwnerKind::Member, &["n1.example", "10.0.0.1"]), DAY * 365).expect("signed");
        assert!(more.is_new, "it is for another host now");
        assert_eq!(std::fs::read(&more.key).expect("written"), before, "the key is the same");
        let soon = open().sign(&user, DAY * 7).expect("signed");
        assert!(soon.is_new && open().sign(&user, DAY * 365).expect("signed").is_new, "it ended soon");
        assert!(!open().sign(&user, DAY * 365).expect("good").is_new);

        for file in ["ca.crt", "ca.key"] {
            std::fs::remove_file(directory.path().join("certs").join(file)).expect("it was there");
        }
        assert!(open().sign(&user, DAY * 365).expect("signed").is_new, "another authority has signed it");

        let list = open().revoke(&[user]).expect("revoked");
        assert_eq!(open().revoke(&[owner(OwnerKind::User, &[])]).expect("again"), list);
        assert_eq!(open().revoked_serials().expect("a list").len(), 3, "also the two earlier ones");
        let before = std::fs::read(&soon.key).expect("written");
        assert!(open().sign(&owner(OwnerKind::User, &[]), DAY * 365).expect("signed").is_new);
        assert_ne!(std::fs::read(&soon.key).expect("written"), before, "somebody else may have the old key");
        open().revoke(&[owner(OwnerKind::User, &[]), owner(OwnerKind::Member, &[])]).expect("revoked");
        assert_eq!(open().revoked_serials().expect("a list").len(), 6);
    }

    #[test]
    fn a_damaged_revocation_list_is_an_error() {
        // The second certificate is to be renewed, with the same key unless it is revoked.
        for days in [365, 7] {
            let directory = tempfile::tempdir().expect("made");
            let authority = CertificateAuthority::open_or_make(directory.path()).expect("an authority");
            let user = owner(OwnerKind::User, &[]);
            authority.sign(&user, DAY * days).expect("signed");
            let list = authority.revoke(&[owner(OwnerKind::User, &[])]).expect("revoked");
            std::fs::write(&list, "half of a list").expect("written");
            let error = authority.sign(&user, DAY * 365).err().expect("it may be revoked");
            assert!(error.to_string().contains("revoked.crl"), "{error}");
        }
    }

    #[test]
    fn names_that_are_paths_are_refused() {
        for name in ["", "../ca", "a/b", ".hidden", &"a".repeat(65)] {
            assert!(CertificateOwner::new(OwnerKind::User, name, &[]).is_err(), "{name:?}");
        }
    }

    #[test]
    fn a_member_keeps_its_hosts_and_a_new_authority_has_an_empty_list() {
        let directory = tempfile::tempdir().expect("made");
        let authority = CertificateAuthority::open_or_make(directory.path()).expect("an authority");
        authority.begin_revocation_list().expect("written");
        assert_eq!(files::revocations(&authority.revocation_list_path()).expect("a list").len(), 1);
        let sign =
            |hosts: &[&str]| authority.sign(&owner(OwnerKind::Member, hosts), DAY * 365).expect("signed");
        sign(&["n1.example", "*.pods.example"]);
        assert!(!sign(&["*.pods.example"]).is_new);
        let chain = files::certificates(&sign(&["fd00::6"]).certificate).expect("written");
        assert!(["n1.example", "a.pods.example", "[fd00::6]"].iter().all(|host| is_for(&chain[0], host)));
    }
}
