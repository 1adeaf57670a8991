//! Login to the web console, which must also work while the cluster has no majority.

use super::Authenticator;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, Refusal};
use oarlock_types::Caller;
use oarlock_types::auth::AuthRejection;

impl Authenticator {
    /// Checks a password against this member's own state, and issues a token.
    ///
    /// The state may be old, and so may the password. But the token names the auth revision of that state, so every
    /// member that knows a newer password refuses it, and so does the log.
    ///
    /// # Errors
    /// Fails if the name or the password is wrong, if authentication is off, or if too many logins wait.
    pub async fn log_in_at_this_member(&self, name: &str, password: String) -> Result<String, Refusal> {
        let (from, mut is_user) = (remote::address(), false);
        let proven =
            self.verify_password(from, name, password, Consistency::Serializable, &mut is_user).await;
        if let Some(audit) = self.handle.audit_log() {
            audit.login(is_user.then_some(name), from, proven.as_ref().map(|_| ()));
        }
        let revision = proven?;
        let settings = self.settings().await?;
        let token = self.tokens.issue(name, revision, &settings, self.origin());
        token.ok_or(Refusal::Rejected(AuthRejection::Failed.into()))
    }

    /// Returns the user that a token proves; `None` if the token is not valid.
    pub fn caller_of_token(&self, token: &str) -> Option<Caller> {
        self.tokens.check(token, &self.handle.auth(), self.origin())
    }
}
