//! Tokens of the kind that the operator has chosen: simple ones or JSON web tokens.

use super::jwt::Jwt;
use super::jwt_key::KeyError;
use super::simple::SimpleTokens;
use oarlock_base::config::TokenKind;
use oarlock_base::wall_clock::now_ms;
use oarlock_state::auth::AuthSettings;
use oarlock_types::Caller;
use std::sync::Arc;

/// Issues and checks tokens. They expire by the wall clock, and live for much longer than members' clocks may differ.
pub enum Tokens {
    /// Tokens that are signed with the cluster's own secret.
    Simple(Arc<SimpleTokens>),
    /// JSON web tokens.
    Jwt(Box<Jwt>),
}

impl Tokens {
    /// Creates tokens of this kind.
    ///
    /// # Errors
    /// Fails if a key cannot be used.
    pub fn new(kind: &TokenKind) -> Result<Self, KeyError> {
        Ok(match kind {
            TokenKind::Simple { ttl, lifetime } => Self::Simple(Arc::new(SimpleTokens::new(*ttl, *lifetime))),
            TokenKind::Jwt(options) => Self::Jwt(Box::new(Jwt::new(options)?)),
        })
    }

    /// Returns true if tokens are signed with the cluster's own secret.
    pub fn need_key(&self) -> bool {
        matches!(self, Self::Simple(_))
    }

    /// Time after which a new token expires even if it is in use.
    pub fn lifetime_ms(&self) -> u64 {
        match self {
            Self::Simple(simple) => simple.lifetime_ms(),
            Self::Jwt(jwt) => jwt.lifetime_ms(),
        }
    }

    /// Issues a token for a user who has proved a password at the auth revision `proven_at`. Returns `None` if this
    /// member has only the key that checks tokens.
    pub fn issue(
        &self,
        name: &str,
        proven_at: u64,
        settings: &AuthSettings,
        cluster_id: u64,
    ) -> Option<String> {
        match self {
            Self::Simple(simple) => Some(simple.issue(name, proven_at, settings, cluster_id, now_ms())),
            Self::Jwt(jwt) => jwt.issue(name, proven_at, now_ms()),
        }
    }

    /// Returns the user that the token proves, or `None` if it is not valid.
    pub fn check(&self, token: &str, settings: &AuthSettings, cluster_id: u64) -> Option<Caller> {
        match self {
            Self::Simple(simple) => simple.check(token, settings, cluster_id, now_ms()),
            Self::Jwt(jwt) => jwt.check(token, now_ms()),
        }
    }
}
