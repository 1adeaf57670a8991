//! auth: users, roles and permissions.

mod enable;
mod explain;
mod password;
mod remove;
mod show;

use crate::args::{AuthVerb, CommonArgs, PermissionTarget};
use crate::error::CommandError;
use crate::output::{self, say};
use oarlock_client::wire::permission::{Kind, Right};
use oarlock_client::{Client, Error, KeyRange, key, prefix};
use serde_json::{Value, json};
use std::process::ExitCode;

/// End of the server's one message for two causes. The command line never sends an empty range.
const EMPTY_RANGE_CAUSE: &str = "; a range must not be empty";

/// Runs a verb.
pub async fn run(common: &CommonArgs, verb: AuthVerb) -> Result<ExitCode, CommandError> {
    let mut result = run_verb(common, verb).await;
    if let Err(CommandError::Client(Error::Rejected { message, .. })) = &mut result {
        *message = message.replace(EMPTY_RANGE_CAUSE, "");
    }
    result
}

async fn run_verb(common: &CommonArgs, verb: AuthVerb) -> Result<ExitCode, CommandError> {
    match verb {
        AuthVerb::Status | AuthVerb::Enable | AuthVerb::Disable | AuthVerb::Rotate => {
            change_or_show_status(common, &verb).await?;
        }
        AuthVerb::Token => print_token(common).await?,
        AuthVerb::Users => show::users(common, &common.connect().await?.users().await?),
        AuthVerb::Add { name, roles, password, no_password } => {
            let password =
                if no_password { None } else { Some(password::read_new_password(&name, &password)?) };
            add(common, &name, &roles, password.as_deref()).await?;
        }
        AuthVerb::Remove { name, dry_run } => remove::run(common, &name, dry_run).await?,
        AuthVerb::Password { name, password } => {
            let password = password::read_new_password(&name, &password)?;
            common.connect().await?.set_password(&name, &password).await?;
            print_result(common, &json!({ "changed": name }), &format!("{name} has another password"));
        }
        AuthVerb::GrantRole { name, role } => {
            let client = common.connect().await?;
            check_roles_exist(&client, std::slice::from_ref(&role)).await?;
            client.grant_role(&name, &role).await?;
            print_result(
                common,
                &json!({ "user": name, "granted": role }),
                &format!("{name} has the role {role}"),
            );
        }
        AuthVerb::RevokeRole { name, role } => {
            common.connect().await?.revoke_role(&name, &role).await?;
            let text = format!("{name} no longer has the role {role}");
            print_result(common, &json!({ "user": name, "revoked": role }), &text);
        }
        AuthVerb::Roles => show::roles(common, &common.connect().await?.roles().await?),
        AuthVerb::AddRole { role } => {
            common.connect().await?.add_role(&role).await?;
            let text = format!("added {role}; to give it permissions, run: oarlock auth grant {role} …");
            print_result(common, &json!({ "added": role }), &text);
        }
        AuthVerb::RemoveRole { role } => {
            common.connect().await?.remove_role(&role).await?;
            print_result(
                common,
                &json!({ "removed": role }),
                &format!("removed {role}, and took it from all users"),
            );
        }
        AuthVerb::Grant { role, right, target } => grant(common, &role, right.into(), &target).await?,
        AuthVerb::Revoke { role, target } => revoke(common, &role, &target).await?,
        AuthVerb::Explain { name, target } => explain::run(common, &name, &target).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Turns authentication on or off, ends all tokens, or shows whether authentication is on.
async fn change_or_show_status(common: &CommonArgs, verb: &AuthVerb) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let off = "authentication is off: everybody may do everything";
    match verb {
        AuthVerb::Enable => {
            // The users must be read first: afterwards the caller may be locked out.
            match enable::lockout_warnings(common, &client).await {
                Ok(warnings) => warnings.iter().for_each(|warning| eprintln!("warning: {warning}")),
                Err(error) => eprintln!("warning: cannot check who would be locked out: {error}"),
            }
            let enabled = client.enable_auth().await;
            let missing = "there is no user \"root\"";
            enabled.map_err(|error| with_hint(error, missing, "oarlock auth add root --role root"))?;
            print_result(
                common,
                &json!({ "enabled": true }),
                "authentication is on; log in with --user NAME",
            );
        }
        AuthVerb::Disable => {
            client.disable_auth().await?;
            print_result(common, &json!({ "enabled": false }), off);
        }
        AuthVerb::Rotate => {
            client.rotate_token_key().await?;
            let text = "all tokens have ended; clients with a password log in again by themselves";
            print_result(common, &json!({ "rotated": true }), text);
        }
        _ => {
            let is_on = client.is_auth_enabled().await?;
            print_result(
                common,
                &json!({ "enabled": is_on }),
                if is_on { "authentication is on" } else { off },
            );
        }
    }
    Ok(())
}

async fn print_token(common: &CommonArgs) -> Result<(), CommandError> {
    let client = common.connect().await?;
    let token = client.token().await?;
    if token.is_none() && client.is_auth_enabled().await? {
        // A token would stay valid after its certificate was revoked.
        let message = "only a password gives a token, not a client certificate. Add --user NAME. To give a user a \
                       password, run: oarlock auth password NAME";
        return Err(CommandError::Usage(message.into()));
    }
    if common.is_json() {
        output::print_json(&json!({ "token": token }));
    } else if let Some(token) = token {
        say!("{token}");
    } else {
        eprintln!("authentication is off, so you need no token");
    }
    Ok(())
}

/// Prints what was done, as text or JSON.
fn print_result(common: &CommonArgs, document: &Value, text: &str) {
    if common.is_json() {
        output::print_json(document);
    } else {
        say!("{text}");
    }
}

async fn add(
    common: &CommonArgs,
    name: &str,
    roles: &[String],
    password: Option<&str>,
) -> Result<(), CommandError> {
    let client = common.connect().await?;
    check_roles_exist(&client, roles).await?;
    client.add_user(name, password).await?;
    for role in roles {
        let unfinished = |_: &Error| eprintln!("the user {name:?} was added, but has not all of its roles");
        client.grant_role(name, role).await.inspect_err(unfinished)?;
    }
    print_result(common, &json!({ "added": name, "roles": roles }), &format!("added {name}"));
    Ok(())
}

/// Fails if a role does not exist, so that nothing is begun for a misspelt one.
async fn check_roles_exist(client: &Client, wanted: &[String]) -> Result<(), CommandError> {
    if wanted.is_empty() {
        return Ok(());
    }
    let roles = client.roles().await?;
    let is_missing = |wanted: &&String| roles.iter().all(|role| role.name != **wanted);
    let Some(missing) = wanted.iter().find(is_missing) else { return Ok(()) };
    let names: Vec<_> = roles.iter().map(|role| role.name.as_str()).collect();
    Err(CommandError::NotFound(format!(
        "there is no role {missing:?}; there are {}. Nothing was done",
        names.join(", ")
    )))
}

async fn grant(
    common: &CommonArgs,
    role: &str,
    right: Right,
    target: &PermissionTarget,
) -> Result<(), CommandError> {
    let range = range(target)?;
    let granted = common.connect().await?.grant_permission(role, right, kind(target), range).await;
    granted.map_err(|error| with_role_hint(error, role))?;
    let verb = match right {
        Right::Read => "read",
        Right::Write => "write",
        Right::ReadWrite => "read and write",
    };
    let text = format!("{role} may {verb} {}", describe_target(target));
    print_result(common, &json!({ "granted": role }), &text);
    if !target.prefix && target.key.ends_with('/') {
        eprintln!("this is {:?} alone; --prefix is for all that begin with it", target.key);
    }
    Ok(())
}

async fn revoke(common: &CommonArgs, role: &str, target: &PermissionTarget) -> Result<(), CommandError> {
    let range = range(target)?;
    let revoked = common.connect().await?.revoke_permission(role, kind(target), range).await;
    revoked.map_err(|error| with_role_hint(error, role))?;
    let text = format!("{role} no longer has the permission for {}", describe_target(target));
    print_result(common, &json!({ "revoked": role }), &text);
    Ok(())
}

fn kind(target: &PermissionTarget) -> Kind {
    target.kind.map_or(Kind::Any, Kind::from)
}

fn range(target: &PermissionTarget) -> Result<KeyRange, CommandError> {
    if target.prefix {
        return Ok(prefix(target.key.clone()));
    }
    if target.key.is_empty() {
        return Err(CommandError::Usage("the name is empty; add --prefix to mean all names".into()));
    }
    Ok(key(target.key.clone()))
}

/// Describes the target of a permission.
fn describe_target(target: &PermissionTarget) -> String {
    let (one, many) = match kind(target) {
        Kind::Any => ("what is named", "everything"),
        Kind::Key => ("the key", "all keys"),
        Kind::Lock => ("the lock", "all locks"),
        Kind::Election => ("the election", "all elections"),
        Kind::Pool => ("the pool", "all pools"),
        Kind::Service => ("the service", "all services"),
        Kind::Znode => ("the znode", "all znodes"),
    };
    match (target.prefix, target.key.as_str()) {
        (false, name) => format!("{one} {name:?}"),
        (true, "") => many.to_owned(),
        (true, start) => {
            format!("{many} that begin{} with {start:?}", if kind(target) == Kind::Any { "s" } else { "" })
        }
    }
}

/// Returns an error, and prints what to type if its message begins with `says`.
fn with_hint(error: Error, says: &str, remedy: &str) -> CommandError {
    if error.to_string().starts_with(says) {
        eprintln!("this adds it: {remedy}");
    }
    error.into()
}

/// Returns an error from changing a role's permissions, and prints advice.
fn with_role_hint(error: Error, role: &str) -> CommandError {
    let missing = "there is no such role";
    if show::built_in_purpose(role).is_some() && error.to_string().starts_with(missing) {
        eprintln!("{role} exists by itself, and what it permits cannot be changed; use a role of your own");
        return error.into();
    }
    with_hint(error, missing, &format!("oarlock auth add-role {role}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::KindArg;

    fn target(key: &str, prefix: bool, kind: Option<KindArg>) -> PermissionTarget {
        PermissionTarget { key: key.to_owned(), prefix, kind }
    }

    #[test]
    fn places_are_named_as_people_name_them() {
        for (target, expected) in [
            (target("a", false, None), "what is named \"a\""),
            (target("a/", true, None), "everything that begins with \"a/\""),
            (target("a/", true, Some(KindArg::Lock)), "all locks that begin with \"a/\""),
            (target("", true, Some(KindArg::Pool)), "all pools"),
        ] {
            assert_eq!(describe_target(&target), expected);
        }
    }

    #[test]
    fn an_empty_name_means_nothing_unless_it_is_a_prefix() {
        assert!(matches!(range(&target("", false, None)), Err(CommandError::Usage(_))));
        assert_eq!(range(&target("", true, None)).expect("all"), oarlock_client::all());
    }
}
