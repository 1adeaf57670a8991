//! The owner, mode, ACL and extended attributes that a new file takes over from the one that it replaces.

use crate::error::CommandError;
use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// Bits of a mode that `chmod` sets.
pub const MODE_BITS: u32 = 0o7777;
/// The extended attribute in which Linux stores a POSIX ACL.
const POSIX_ACL: &[u8] = b"system.posix_acl_access";
/// Start of the names of all kinds of ACL, also those of NFS and SMB.
const ACL_PREFIX: &[u8] = b"system.";
/// Attributes that vouch for the old content, and would be wrong for any other.
const OF_CONTENT: [&[u8]; 3] = [b"security.ima", b"security.evm", b"security.capability"];
/// Largest size of an attribute, and of the list of their names, in Linux.
const ATTRIBUTE_BYTES_MAX: usize = 64 * 1024;

/// Everything about a file that decides who may use it.
pub struct FileAttributes {
    user: u32,
    group: u32,
    /// The mode, without the file's type.
    pub mode: u32,
    /// Extended attributes by name, including the ACL and the SELinux label.
    extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl FileAttributes {
    /// Reads the attributes of a file.
    pub fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let mode = metadata.mode() & MODE_BITS;
        Ok(Self { user: metadata.uid(), group: metadata.gid(), mode, extended: extended_attributes(file)? })
    }

    /// Gives the attributes to `file`, which will replace `path`. `mode` overrides the old mode.
    pub fn copy_to(&self, file: &File, path: &Path, mode: Option<u32>) -> Result<(), CommandError> {
        let own = Self::of(file).map_err(|error| CommandError::local("keep the mode of", path, error))?;
        if (own.user, own.group) != (self.user, self.group) {
            fchown(file, Some(self.user), Some(self.group))
                .map_err(|error| CommandError::local("keep the owner and group of", path, error))?;
        }

        // The ACL comes last, because it may take away the permission to write the other attributes.
        let differing = self.extended.iter().filter(|(name, value)| own.extended.get(*name) != Some(*value));
        let (acls, others): (Vec<_>, Vec<_>) = differing.partition(|(name, _)| name.starts_with(ACL_PREFIX));
        let set = |name: &[u8], value: &[u8]| fsetxattr(file, name, value, XattrFlags::empty());
        for (name, value) in others {
            // Some need privileges that the process lacks. That is no reason to leave the content outdated.
            if let Err(error) = set(name, value) {
                let name = String::from_utf8_lossy(name);
                eprintln!("warning: cannot keep the attribute {name} of {}: {error}", path.display());
            }
        }

        // With another ACL, the same mode would admit other users.
        let cannot_keep_acl = |error: Errno| CommandError::local("keep the ACL of", path, error);
        for (name, value) in acls {
            set(name, value).map_err(cannot_keep_acl)?;
        }
        if own.extended.contains_key(POSIX_ACL) && !self.extended.contains_key(POSIX_ACL) {
            // The new file has inherited the directory's default ACL.
            fremovexattr(file, POSIX_ACL).map_err(cannot_keep_acl)?;
        }
        set_mode(file, path, mode.unwrap_or(self.mode))
    }
}

/// Changes the mode of `file`. `path` is for the message.
pub fn set_mode(file: &File, path: &Path, mode: u32) -> Result<(), CommandError> {
    let changed = file.set_permissions(Permissions::from_mode(mode));
    changed.map_err(|error| CommandError::local("set the mode of", path, error))
}

fn extended_attributes(file: &File) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut names = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    let names_length = match flistxattr(file, &mut names[..]) {
        // The file system has no extended attributes.
        Err(Errno::NOTSUP | Errno::NOSYS) => 0,
        listed => listed?,
    };

    let mut attributes = BTreeMap::new();
    let mut value = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    for name in names[..names_length].split(|byte| *byte == 0) {
        if name.is_empty() || OF_CONTENT.contains(&name) {
            continue;
        }
        match fgetxattr(file, name, &mut value[..]) {
            Ok(length) => {
                attributes.insert(name.to_vec(), value[..length].to_vec());
            }
            Err(error) if name == POSIX_ACL => return Err(error.into()),
            // Network file systems list attributes that they do not give out.
            Err(_) => {}
        }
    }
    Ok(attributes)
}
