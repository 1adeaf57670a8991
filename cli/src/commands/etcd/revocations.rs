//! --revoked: proves that the target of a move refuses the certificates that its source has revoked.
//!
//! No API shows a member's revocation list, and a member ignores a list that does not fit its CA. So the check connects with
//! a new certificate for each revoked serial number.

use super::connection::{ApiCluster, CallResult};
use super::members;
use crate::commands::certs::{CertificateAuthority, revoked_serials_in};
use crate::error::CommandError;
use oarlock_proto::etcd::etcdserverpb::StatusRequest;
use rcgen::SerialNumber;
use std::collections::BTreeSet;
use std::path::Path;

/// Checks each member of `target` against the source's revocation list, beside which are the files of the CA.
pub(super) async fn check_refused(target: &ApiCluster, list: &Path) -> Result<(), CommandError> {
    let serials = revoked_serials_in(list)?;
    if serials.is_empty() {
        return Ok(());
    }
    eprintln!("checking that {} refuses the certificates in {}", target.name, list.display());
    let authority = CertificateAuthority::open(list.parent().unwrap_or(Path::new(".")))?;
    let scratch =
        tempfile::tempdir().map_err(|error| CommandError::local("write in", &std::env::temp_dir(), error))?;

    let connect = async |url: &str, serial: Option<&[u8]>| {
        let file = scratch.path().join("probe.pem");
        authority.write_anonymous(serial, &file)?;
        let answer = target.with_certificate(url, &file)?.call_once(StatusRequest {}).await;
        Ok::<_, CommandError>(only_connection_failure(answer))
    };

    let survey = members::survey(target, target.header().await?.cluster_id).await?;
    if let Some(member) = survey.listed.iter().find(|member| member.url.is_none()) {
        return Err(CommandError::ConditionFailed(format!(
            "cannot check revoked certificates, because {}'s member {:?} has no address yet. Start it, or remove it",
            target.name, member.name
        )));
    }
    // The address of a missing member may lead to another server, such as a balancer's, whose refusal proves nothing.
    if let Some(missing) = survey.describe_missing() {
        return Err(CommandError::ConditionFailed(format!(
            "cannot check revoked certificates, because these members of {} do not answer: {missing}. Start them, or add \
             addresses that work to its endpoints",
            target.name
        )));
    }

    let of_members = survey.listed.iter().filter_map(|member| member.url.as_ref());
    for url in BTreeSet::from_iter(target.urls.iter().chain(of_members)) {
        for serial in &serials {
            if connect(url, Some(serial)).await?.is_ok() {
                return Err(CommandError::ConditionFailed(format!(
                    "{} at {url} accepts the revoked certificate {}. Start each member with --client-cert-auth, and with \
                     the list {} as its --client-crl-file; etcd reads only the format DER",
                    target.name,
                    SerialNumber::from_slice(serial),
                    list.display()
                )));
            }
        }

        // The refusals mean nothing if the member is down, or the CA is the wrong one.
        connect(url, None).await?.map_err(|failure| {
            CommandError::ConditionFailed(format!(
                "cannot check revoked certificates, because a valid one of the CA beside {} fails, too: {failure}. Start \
                 that member. If it does not trust the old cluster's CA, leave out --revoked",
                list.display()
            ))
        })?;
    }
    Ok(())
}

/// Counts a refused call as a success, because the member has accepted the certificate.
fn only_connection_failure<T>(answer: CallResult<T>) -> CallResult<()> {
    match answer {
        Err(failure) if failure.is_of_connection => Err(failure),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Warns that nothing was checked, if the clients of `source` use TLS.
pub(super) fn warn_unchecked(source: &[String]) {
    if source.iter().any(|url| url.starts_with("https://")) {
        eprintln!(
            "warning: if the old cluster has a --client-crl-file, add --revoked, or its certificates may work again"
        );
    }
}
