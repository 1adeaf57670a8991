//! Refuses changes after which nobody could log in to manage users, or to turn authentication off.
//!
//! The check is not part of the replicated state, because it depends on the settings of the member that is asked.

use super::{AdminAction, Authenticator};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal};
use oarlock_types::auth::{AuthOp, AuthQuery, AuthReply, ROOT_ROLE, ROOT_USER, UserInfo};
use oarlock_types::command::QueryReply;
use oarlock_types::{Caller, Query};

impl Authenticator {
    /// Checks that a user with the role `root` can still log in after this change.
    ///
    /// # Errors
    /// Fails if none could, or if the users cannot be read now.
    pub async fn refuse_lockout(&self, caller: &Caller, op: &AuthOp) -> Result<(), Refusal> {
        let is_enabled = self.handle.auth_enabled();
        let loser = match op {
            AuthOp::Enable { .. } if !is_enabled => None,
            AuthOp::DeleteUser { name } if is_enabled => Some(name.as_str()),
            AuthOp::RevokeRole { user, role } if is_enabled && role == ROOT_ROLE => Some(user.as_str()),
            _ => return Ok(()),
        };
        // Certificates, and JSON web tokens of another issuer, need no password.
        if self.has_certificate_login || !self.tokens.need_key() {
            return Ok(());
        }
        let query = Query::Auth(AuthQuery::UsersWithRoles);
        let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        let users = match self.handle.call_as(&Caller::Server, read).await {
            Ok(MemberReply::Answer {
                answer: QueryReply::Auth(AuthReply::UsersWithRoles(users)), ..
            }) => users,
            Ok(_) | Err(Refusal::TooEarly { .. }) => return Ok(()),
            Err(refusal) => return Err(refusal),
        };
        let Some(what) = lockout(&users, loser) else { return Ok(()) };
        self.permits(caller, AdminAction::SetPassword).await?;
        Err(Refusal::Invalid { what })
    }
}

/// Explains why nobody with the role `root` could log in with a password, if that is so once `loser` has lost the role.
fn lockout(users: &[UserInfo], loser: Option<&str>) -> Option<String> {
    let roots = || users.iter().filter(|user| user.roles.iter().any(|role| role == ROOT_ROLE));
    // The state has its own rejections for a cluster without the user root.
    if loser == Some(ROOT_USER) || roots().all(|user| user.name != ROOT_USER) {
        return None;
    }
    let with_password: Vec<&str> =
        roots().filter(|user| user.has_password).map(|user| user.name.as_str()).collect();
    let (who, remedy) = match (loser, &with_password[..]) {
        (None, []) => ("root has no password".to_owned(), "Remove root and add it again with a password"),
        (Some(loser), [last]) if loser == *last => (
            format!("{loser:?} is the last user with the role root and a password"),
            "Add another such user first",
        ),
        _ => return None,
    };
    Some(format!(
        "{who}, and this member takes no certificates as logins, so nobody could manage users or turn authentication \
         off. {remedy}, or start the members with --client-cert-auth"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_with_the_role_root_keeps_a_password() {
        let user = |name: &str, has_password, role: &str| UserInfo {
            name: name.into(),
            has_password,
            roles: vec![role.into()],
        };
        let (bare, ann, app) =
            (user("root", false, ROOT_ROLE), user("ann", true, ROOT_ROLE), user("app", true, "app"));
        for (users, loser, is_refused) in [
            (vec![bare.clone(), app.clone()], None, true),
            (vec![bare.clone(), ann.clone()], None, false),
            (vec![bare.clone(), ann.clone()], Some("ann"), true),
            (vec![bare, ann.clone(), app.clone()], Some("app"), false),
            (vec![user("root", true, ROOT_ROLE), ann], Some("ann"), false),
            (vec![user("root", true, ROOT_ROLE)], Some("root"), false),
            (vec![app], None, false),
        ] {
            assert_eq!(lockout(&users, loser).is_some(), is_refused, "{users:?} {loser:?}");
        }
    }
}
