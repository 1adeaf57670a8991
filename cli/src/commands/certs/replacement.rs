//! The files of a directory while its CA is being replaced.
//!
//! | stage | `ca.crt` has | users' certificates | members' certificates |
//! | --- | --- | --- | --- |
//! | [`ReplacementStage::UsersMoved`] | the new CA, then the old one | new CA | old CA |
//! | [`ReplacementStage::MembersMoved`] | the same | new CA | new CA |
//! | none | the new CA | new CA | new CA |
//!
//! Users move first, because their new certificate shows the members that they also have the new `ca.crt`.

use super::authority::{CertificateAuthority, make_authority, write_private};
use crate::error::CommandError;
use std::path::Path;

/// Certificate and key of the CA that is being replaced.
pub(super) const OLD_FILES: [&str; 2] = ["old-ca.crt", "old-ca.key"];
/// Empty file that exists as long as the old CA signs the members' certificates.
const SIGNS_MEMBERS_FILE: &str = "old-ca.signs-members";

/// Progress of a replacement of the CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementStage {
    UsersMoved,
    MembersMoved,
}

impl ReplacementStage {
    /// The stage of a directory; `None` if its CA is not being replaced.
    pub fn of(directory: &Path) -> Option<Self> {
        if !directory.join(OLD_FILES[0]).exists() {
            None
        } else if directory.join(SIGNS_MEMBERS_FILE).exists() {
            Some(Self::UsersMoved)
        } else {
            Some(Self::MembersMoved)
        }
    }
}

/// Moves a directory to the next stage. The caller then has to sign all certificates again.
pub fn advance_replacement(directory: &Path) -> Result<(), CommandError> {
    let read = |name: &str| {
        let path = directory.join(name);
        std::fs::read_to_string(&path).map_err(|error| CommandError::local("read", &path, error))
    };
    let remove = |name: &str| {
        let path = directory.join(name);
        std::fs::remove_file(&path).map_err(|error| CommandError::local("remove", &path, error))
    };
    match ReplacementStage::of(directory) {
        None => {
            let old = read("ca.crt")?;
            let (certificate, key) = make_authority(directory)?;
            // The old key is saved before the new one takes its place.
            write_private(&directory.join(SIGNS_MEMBERS_FILE), "")?;
            write_private(&directory.join(OLD_FILES[1]), read("ca.key")?)?;
            write_private(&directory.join(OLD_FILES[0]), &old)?;
            write_private(&directory.join("ca.key"), key)?;
            write_private(&directory.join("ca.crt"), certificate + &old)?;
        }
        Some(ReplacementStage::UsersMoved) => remove(SIGNS_MEMBERS_FILE)?,
        Some(ReplacementStage::MembersMoved) => {
            const END: &str = "-----END CERTIFICATE-----\n";
            let both = read("ca.crt")?;
            write_private(&directory.join("ca.crt"), both.split_inclusive(END).next().unwrap_or(&both))?;
            OLD_FILES.into_iter().try_for_each(remove)?;
        }
    }
    // A revocation list counts only for the certificates of the CA that has signed it.
    CertificateAuthority::open(directory)?.revoke(&[]).map(drop)
}
