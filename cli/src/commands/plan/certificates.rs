//! Brings all certificates in a plan's folder up to date.

use super::members::PlannedCluster;
use crate::args::ClusterPlanArgs;
use crate::commands::certs::{CertificateAuthority, CertificateOwner, OwnerKind, Renewal};
use crate::error::CommandError;
use std::path::Path;

/// The result of [`update`].
#[derive(Debug, Default)]
pub struct CertificateChanges {
    /// Users with a valid certificate.
    pub users: Vec<String>,
    /// Owners that have got a new certificate.
    pub renewed: Vec<(OwnerKind, String)>,
    /// Owners whose certificates stay revoked.
    pub revoked: Vec<String>,
}

/// Returns the owners of all certificates in the folder.
pub fn owners_in(directory: &Path) -> Result<Vec<CertificateOwner>, CommandError> {
    let unreadable = |error| CommandError::local("read", directory, error);
    let mut owners = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unreadable)? {
        let file = entry.map_err(unreadable)?.file_name();
        let stem = file.to_str().and_then(|file| file.strip_suffix(".crt"));
        let (kind, name) = match stem.and_then(|stem| stem.split_once('-')) {
            Some(("member", name)) => (OwnerKind::Member, name),
            Some(("user", name)) => (OwnerKind::User, name),
            _ => continue,
        };
        owners.extend(CertificateOwner::new(kind, name, &[]).ok());
    }
    owners.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(owners)
}

/// Returns the owners that `--revoke` names.
pub fn revoked_owners(directory: &Path, names: &[String]) -> Result<Vec<CertificateOwner>, CommandError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut owners = owners_in(directory)?;
    if let Some(name) = names.iter().find(|name| owners.iter().all(|owner| owner.name != **name)) {
        return Err(CommandError::NotFound(format!(
            "{} has no certificate of {name:?}",
            directory.display()
        )));
    }
    owners.retain(|owner| names.contains(&owner.name));
    Ok(owners)
}

/// Signs the certificates that are missing or due. Of revoked ones, it replaces only those of the members, the
/// administrator, and the users of `--user`.
pub fn update(
    args: &ClusterPlanArgs,
    cluster: &PlannedCluster,
    administrator: &str,
) -> Result<CertificateChanges, CommandError> {
    let wanted = &args.certificates;
    let mut owners = Vec::new();
    for member in &cluster.members {
        let given = wanted.members.iter().chain(&args.members_change.add).chain(&args.members_change.replace);
        let given = given.filter(|given| given.name == member.name).find(|given| !given.hosts.is_empty());
        let hosts = given.map_or(std::slice::from_ref(&member.host), |given| &given.hosts);
        owners.push(CertificateOwner::new(OwnerKind::Member, &member.name, hosts)?);
    }
    for user in [administrator].into_iter().chain(wanted.users.iter().map(String::as_str)) {
        if !owners.iter().any(|owner| owner.kind == OwnerKind::User && owner.name == user) {
            owners.push(CertificateOwner::new(OwnerKind::User, user, &[])?);
        }
    }

    let authority = CertificateAuthority::open_or_make(&wanted.directory)?;
    authority.begin_revocation_list()?;
    let mut changes = CertificateChanges::default();
    for other in owners_in(&wanted.directory)? {
        if owners.iter().any(|owner| owner.kind == other.kind && owner.name == other.name) {
            continue;
        }
        if authority.has_revoked(&other)? {
            changes.revoked.push(other.name);
        } else if authority.has_key_of(&other) {
            owners.push(other);
        } else {
            // A new key would not fit the one on the owner's machine.
            eprintln!(
                "warning: the certificate of {} is not renewed, because its key is not in the folder",
                other.name
            );
        }
    }

    let renewal = if args.renew { Renewal::Now } else { Renewal::WhenDue };
    for owner in owners {
        if authority.renew(&owner, wanted.lifetime(), renewal)?.is_new {
            changes.renewed.push((owner.kind, owner.name.clone()));
        }
        if owner.kind == OwnerKind::User {
            changes.users.push(owner.name);
        }
    }
    Ok(changes)
}
