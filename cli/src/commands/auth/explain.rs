//! auth explain: shows which roles permit a user to read or write something.

use super::{describe_target, kind, range};
use crate::args::{CommonArgs, KindArg, PermissionTarget};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::text::shell_word;
use clap::ValueEnum;
use oarlock_client::wire::ExplainAccessResponse;
use serde_json::json;

/// Prints whether a user may read and write something, and which roles permit it.
pub async fn run(common: &CommonArgs, user: &str, target: &PermissionTarget) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let found = client.explain_access(user, kind(target), range(target)?).await?;
    let is_on = client.is_auth_enabled().await?;
    if common.is_json() {
        output::print_json(&json!({
            "user": user,
            "enabled": is_on,
            "reads": !found.reading_roles.is_empty(),
            "reading_roles": found.reading_roles,
            "writes": !found.writing_roles.is_empty(),
            "writing_roles": found.writing_roles,
        }));
        return Ok(());
    }
    say!("{}", sentence(user, target, &found));
    if !is_on {
        eprintln!("authentication is off: until it is on, everybody may do everything");
    }
    Ok(())
}

fn sentence(user: &str, target: &PermissionTarget, found: &ExplainAccessResponse) -> String {
    // Without a kind, the question is about a key.
    let what = describe_target(&PermissionTarget {
        kind: Some(target.kind.unwrap_or(KindArg::Key)),
        ..target.clone()
    });
    let by = |roles: &[String]| match roles {
        [one] => format!("the role {one} permits it"),
        several => format!("the roles {} permit it together", several.join(", ")),
    };
    let missing = |right: &str| {
        let (name, flags) = (shell_word(&target.key), flags(target));
        let command = format!("oarlock auth grant ROLE {right} {name}{flags}");
        format!("none of {user}'s roles allows this. To allow it, run: {command}")
    };
    let ExplainAccessResponse { reading_roles: reading, writing_roles: writing, .. } = found;
    match (reading.is_empty(), writing.is_empty()) {
        (true, true) => format!("{user} may neither read nor write {what}: {}", missing("readwrite")),
        (false, true) => {
            format!("{user} may read {what}: {}\nIt may not write: {}", by(reading), missing("write"))
        }
        (true, false) => {
            format!("{user} may write {what}: {}\nIt may not read: {}", by(writing), missing("read"))
        }
        (false, false) if reading == writing => format!("{user} may read and write {what}: {}", by(reading)),
        (false, false) => {
            format!("{user} may read {what}: {}\nIt may write, too: {}", by(reading), by(writing))
        }
    }
}

/// Flags of `auth grant` that name the same target.
fn flags(target: &PermissionTarget) -> String {
    let value = target.kind.and_then(|kind| kind.to_possible_value());
    let kind = value.map(|value| format!(" --kind {}", value.get_name())).unwrap_or_default();
    format!("{kind}{}", if target.prefix { " --prefix" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(key: &str, kind: Option<KindArg>, reading: &[&str], writing: &[&str]) -> String {
        let names = |roles: &[&str]| roles.iter().map(|role| (*role).to_owned()).collect();
        let (reading_roles, writing_roles) = (names(reading), names(writing));
        let found = ExplainAccessResponse { header: None, reading_roles, writing_roles };
        sentence("anna", &PermissionTarget { key: key.to_owned(), prefix: false, kind }, &found)
    }

    #[test]
    fn it_says_which_role_permits_it_or_what_is_missing() {
        assert_eq!(
            said("/a", None, &["app"], &["app"]),
            "anna may read and write the key \"/a\": the role app permits it"
        );
        let both = said("a b", Some(KindArg::Lock), &[], &[]);
        assert!(both.starts_with("anna may neither read nor write the lock \"a b\""), "{both}");
        assert!(both.ends_with("oarlock auth grant ROLE readwrite 'a b' --kind lock"), "{both}");
        let one = said("/a", None, &["x", "y"], &[]);
        assert!(one.contains("the roles x, y permit it together"), "{one}");
        let advice = "none of anna's roles allows this. To allow it, run: oarlock auth grant ROLE write /a";
        assert!(one.ends_with(advice), "{one}");
    }
}
