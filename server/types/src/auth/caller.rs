//! Caller of a request: a user, an anonymous client, or the server itself.

use std::sync::Arc;

/// Caller of a request. Every proposal and every read carries its caller.
///
/// The default has the fewest rights, so that an API which forgets to set the caller is refused.
///
/// A simple token is in use while a clone of its caller exists. Whatever outlives a call or stream must copy the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// A client without a token.
    #[default]
    Anonymous,
    /// A client that has logged in with a token or a certificate.
    User(Arc<Principal>),
    /// The server itself, whose permissions are never checked.
    Server,
}

/// Login of a user, which a token or a certificate proves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal {
    /// Name of the user.
    pub name: String,
    /// Auth revision at which the user logged in; `u64::MAX` for a certificate. The login is void if the user was
    /// added, or changed its password, after that revision.
    pub proven_at: u64,
}

impl Caller {
    /// Value of [`Principal::proven_at`] for a user that a setting of the server assigns to a connection. Like the
    /// proof of a certificate, it never becomes stale.
    pub const PROVEN_BY_SETTING: u64 = u64::MAX - 1;

    /// A caller that logged in as this user at this auth revision.
    pub fn user(name: impl Into<String>, proven_at: u64) -> Self {
        Self::User(Arc::new(Principal { name: name.into(), proven_at }))
    }

    /// Name of the user; `None` for anonymous callers and the server.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Anonymous | Self::Server => None,
            Self::User(principal) => Some(&principal.name),
        }
    }
}
