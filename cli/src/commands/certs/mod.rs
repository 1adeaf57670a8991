//! certs: makes and manages an authority and its certificates, for clusters without another one.

mod authority;
mod replacement;
mod serials;

#[cfg(feature = "server")]
pub(super) use authority::revoked_serials_in;
pub(super) use authority::{CertificateAuthority, CertificateOwner, OwnerKind, Renewal, write_private};
pub(super) use replacement::{ReplacementStage, advance_replacement};

use crate::args::{CertsMakeArgs, CertsVerb, CommonArgs};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::table;
use crate::text::shell_word;
use authority::SignedCertificate;
use oarlock_tls::facts::Facts;
use oarlock_tls::files;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

/// Runs a verb on certificates.
pub fn run(common: &CommonArgs, verb: CertsVerb) -> Result<ExitCode, CommandError> {
    match verb {
        CertsVerb::Make(args) => make(common, &args)?,
        CertsVerb::Show { paths } => show(common, &certificate_files(&paths)?)?,
        CertsVerb::Revoke { directory, owners } => {
            let users = owners.users.iter().map(|name| CertificateOwner::new(OwnerKind::User, name, &[]));
            let members =
                owners.members.iter().map(|name| CertificateOwner::new(OwnerKind::Member, name, &[]));
            let owners = users.chain(members).collect::<Result<Vec<_>, _>>()?;
            let list = CertificateAuthority::open(&directory)?.revoke(&owners)?;
            if common.is_json() {
                output::print_json(&json!({ "list": list.display().to_string() }));
            } else {
                say!(
                    "revoked in {}; members that have it in --client-crl-file read it within 5 s",
                    list.display()
                );
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn owners_of(args: &CertsMakeArgs) -> Result<Vec<CertificateOwner>, CommandError> {
    let members = args
        .members
        .iter()
        .map(|member| CertificateOwner::new(OwnerKind::Member, &member.name, &member.hosts));
    let users = args.users.iter().map(|name| CertificateOwner::new(OwnerKind::User, name, &[]));
    members.chain(users).collect()
}

fn make(common: &CommonArgs, args: &CertsMakeArgs) -> Result<(), CommandError> {
    let owners = owners_of(args)?;
    let authority = CertificateAuthority::open_or_make(&args.directory)?;
    authority.begin_revocation_list()?;
    let all =
        owners.iter().map(|owner| authority.sign(owner, args.lifetime())).collect::<Result<Vec<_>, _>>()?;
    let has_settings = super::plan::write_user_settings(&args.directory, &args.users)?;
    if common.is_json() {
        let all: Vec<Value> = all.iter().map(as_json).collect();
        output::print_json(
            &json!({ "authority": authority.certificate().display().to_string(), "certificates": all }),
        );
        return Ok(());
    }
    for one in &all {
        let done = if one.is_new { "made" } else { "still good" };
        say!("{done}: {}", one.certificate.display());
    }
    let has_users = !args.users.is_empty();
    for (owner, signed) in owners.iter().zip(&all) {
        say!("\n{}", advice(owner, signed, &authority.certificate(), has_users));
        if has_settings && owner.kind == OwnerKind::User {
            let settings = args.directory.join(format!("user-{}.toml", owner.name));
            say!("or, also with the endpoints, with\n  export OARLOCK_CONFIG={}", shell_path(&settings));
        }
    }
    if let Some(user) = args.users.first() {
        say!("\n{}", browser_advice(&args.directory, user));
    }
    Ok(())
}

/// A path as an argument of a shell command, which no program takes for a flag.
pub fn shell_path(path: &Path) -> String {
    let path = path.to_string_lossy();
    let start = if path.starts_with('-') { "./" } else { "" };
    format!("{start}{}", shell_word(&path))
}

/// Instructions for getting a user's certificate into a browser, which imports only PKCS#12 files.
pub fn browser_advice(directory: &Path, user: &str) -> String {
    let file = |ending: &str| shell_path(&directory.join(format!("user-{user}.{ending}")));
    format!(
        "A browser must trust {}, and import the user's certificate as a PKCS#12 file:\n  \
         openssl pkcs12 -export -in {} -inkey {} -out {}",
        shell_path(&directory.join("ca.crt")),
        file("crt"),
        file("key"),
        file("p12")
    )
}

fn as_json(one: &SignedCertificate) -> Value {
    json!({
        "certificate": one.certificate.display().to_string(),
        "key": one.key.display().to_string(),
        "is_new": one.is_new,
    })
}

/// Instructions for using a certificate.
fn advice(owner: &CertificateOwner, signed: &SignedCertificate, authority: &Path, has_users: bool) -> String {
    let (authority, certificate, key) =
        (authority.display(), signed.certificate.display(), signed.key.display());
    match owner.kind {
        OwnerKind::Member => {
            let asks = if has_users {
                format!(" \\\n  --client-cert-auth --trusted-ca-file {authority}")
            } else {
                String::new()
            };
            format!(
                "Start {} with https:// in all its addresses, and with\n  --cert-file {certificate} --key-file {key}{asks} \
                 \\\n  --peer-cert-file {certificate} --peer-key-file {key} \\\n  --peer-trusted-ca-file {authority}",
                owner.name
            )
        }
        OwnerKind::User => format!(
            "{} connects with\n  export OARLOCK_CACERT={authority}\n  export OARLOCK_CERT={certificate} \
             OARLOCK_CERT_KEY={key}",
            owner.name
        ),
    }
}

/// The files to read. In a directory, these are the files with a certificate's extension.
fn certificate_files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, CommandError> {
    let mut all = Vec::new();
    for path in paths {
        if !path.is_dir() {
            all.push(path.clone());
            continue;
        }
        let entries = std::fs::read_dir(path).map_err(|error| CommandError::local("read", path, error))?;
        let files = entries.flatten().map(|entry| entry.path());
        let is_one = |file: &PathBuf| file.extension().is_some_and(|end| end == "crt" || end == "pem");
        let mut files: Vec<PathBuf> = files.filter(is_one).collect();
        if files.is_empty() {
            return Err(CommandError::NotFound(format!(
                "{} has no certificate (*.crt, *.pem)",
                path.display()
            )));
        }
        files.sort();
        all.extend(files);
    }
    Ok(all)
}

/// Whole days until a certificate expires; negative once it has.
fn days_left(until: SystemTime, now: SystemTime) -> i64 {
    match until.duration_since(now) {
        Ok(left) => (left.as_secs() / 86_400).cast_signed(),
        Err(past) => -1 - (past.duration().as_secs() / 86_400).cast_signed(),
    }
}

fn show(common: &CommonArgs, paths: &[PathBuf]) -> Result<(), CommandError> {
    let mut shown = table::with_header(&["FILE", "NAME", "HOSTS", "UNTIL", "DAYS"]);
    for path in paths {
        let unusable = |error: oarlock_tls::TlsError| CommandError::Usage(error.to_string());
        for certificate in files::certificates(path).map_err(unusable)? {
            let facts = Facts::of(&certificate).map_err(unusable)?;
            let until = humantime::format_rfc3339_seconds(facts.until).to_string();
            let days = days_left(facts.until, SystemTime::now());
            let name = facts.common_name.unwrap_or_default();
            if common.is_json() {
                output::print_json(&json!({
                    "file": path.display().to_string(),
                    "name": name,
                    "hosts": facts.names,
                    "is_authority": facts.is_authority,
                    "until": until,
                    "days": days,
                }));
            } else {
                let hosts = if facts.is_authority { "(authority)".into() } else { facts.names.join(", ") };
                shown.add_row([path.display().to_string(), name, hosts, until, days.to_string()]);
            }
        }
    }
    if !common.is_json() {
        table::print(shown, &["DAYS", "HOSTS"]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn an_expired_certificate_has_negative_days() {
        let at = |hours: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(hours * 3600);
        assert_eq!([149, 101, 99, 0].map(|until| days_left(at(until), at(100))), [2, 0, -1, -5]);
    }
}
