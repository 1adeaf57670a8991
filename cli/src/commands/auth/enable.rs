//! Warnings of `auth enable` about those whom authentication would lock out.

use crate::args::CommonArgs;
use crate::text::shell_word;
use oarlock_client::wire::permission::Kind;
use oarlock_client::{Client, Error, key};
use oarlock_tls::facts::Facts;
use oarlock_tls::files;

/// The lock under which the packages' `oarlock-restart` restarts a member, as the user with the member's name.
const RESTART_LOCK: &str = "oarlock/restart";

/// Returns a warning if the caller's certificate names no user, and one if members could not take [`RESTART_LOCK`].
/// A caller without a certificate gets none, because the members then do not log in with theirs either.
pub async fn lockout_warnings(common: &CommonArgs, client: &Client) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let Some(caller) = certificate_user(common) else { return Ok(warnings) };
    let users = client.users().await?;
    let exists = |name: &str| users.iter().any(|user| user.name == name);
    if !exists(&caller) {
        warnings.push(format!(
            "your certificate is for {caller:?}, and there is no such user, so it does not log you in. \
             To add the user, run as root: oarlock auth add {} --role ROLE --no-password",
            shell_word(&caller)
        ));
    }
    let mut refused = Vec::new();
    // A member that has never started has no name yet.
    for member in client.members().await?.into_iter().filter(|member| !member.name.is_empty()) {
        if !exists(&member.name) || !may_restart(client, &member.name).await? {
            refused.push(member.name);
        }
    }
    if !refused.is_empty() {
        refused.sort();
        warnings.push(format!(
            "an upgrade of Oarlock's packages cannot restart {}. Each member needs a user with its name, and a role \
             with: oarlock auth grant ROLE readwrite {RESTART_LOCK} --kind lock. The script roles.sh of \
             `oarlock plan` adds both",
            refused.join(", ")
        ));
    }
    Ok(warnings)
}

/// The user that the caller's certificate names. The connection reports a file that cannot be read.
fn certificate_user(common: &CommonArgs) -> Option<String> {
    let chain = files::certificates(common.tls.certificate_file()?).ok()?;
    Facts::of(chain.first()?).ok()?.common_name
}

async fn may_restart(client: &Client, user: &str) -> Result<bool, Error> {
    let access = client.explain_access(user, Kind::Lock, key(RESTART_LOCK)).await?;
    Ok(!access.reading_roles.is_empty() && !access.writing_roles.is_empty())
}
