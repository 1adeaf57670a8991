//! Passwords in the calls of the services `Sites` and `Doctor`, and in those for a member's status, its snapshot and a
//! serializable `RangeStream`.
//!
//! An ordinary login reads linearizably, so that an old password gets no token. That needs a leader, and a failover is
//! ordered when there is none. So these calls may carry the password itself, which the member compares with its own
//! state. It proves the user for that one call: no token is issued.

use super::Authenticator;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, Refusal};
use oarlock_types::Caller;
use oarlock_types::auth::AuthRejection;
use tonic::metadata::MetadataMap;

impl Authenticator {
    /// Returns the caller that the password in a request proves, or `None` if the request has no password.
    ///
    /// # Errors
    /// Fails if the name or the password is wrong, or if too many logins wait.
    pub async fn caller_with_password(&self, metadata: &MetadataMap) -> Result<Option<Caller>, Refusal> {
        let header = metadata.get("authorization").and_then(|value| value.to_str().ok());
        let Some(encoded) = header.and_then(|header| header.strip_prefix("Basic ")) else { return Ok(None) };
        if !self.handle.auth_enabled() {
            return Ok(Some(Caller::Anonymous));
        }
        let (name, password) = decode(encoded).ok_or(Refusal::Rejected(AuthRejection::Failed.into()))?;
        let (from, mut is_user) = (remote::address(), false);
        let proven =
            self.verify_password(from, &name, password, Consistency::Serializable, &mut is_user).await;
        if let Some(audit) = self.handle.audit_log() {
            audit.login(is_user.then_some(name.as_str()), from, proven.as_ref().map(|_| ()));
        }
        Ok(Some(Caller::user(name, proven?)))
    }
}

/// Decodes name and password of HTTP's basic authentication. A colon in the name is written `%3A`, and a percent sign
/// `%25`, because the first colon ends the name.
fn decode(encoded: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.replace("%3A", ":").replace("%25", "%"), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_passwords_may_contain_colons() {
        let decoded = |text: &str| decode(&STANDARD.encode(text));
        assert_eq!(decoded("anna:a:b"), Some(("anna".into(), "a:b".into())));
        assert_eq!(decoded("ops%3Aanna%253A:x"), Some(("ops:anna%3A".into(), "x".into())));
        assert_eq!(decoded("anna"), None);
        assert_eq!(decode("not base64"), None);
    }
}
