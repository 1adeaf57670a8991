//! The token with which a holder renews and releases its lock: `FENCING_TOKEN-SESSION-SECRET`.
//!
//! The session does not store the token's secret, but a hash of it and of the lock's kind and name. So the id and the secret of
//! any other session, such as a lease or a service's registration, make no valid token, and a token opens no other API.

use oarlock_types::lock::LockKind;
use oarlock_types::{Revision, SessionId};
use ring::digest::{Context, SHA256};
use std::fmt;

/// The secret part of a [`LockToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockSecret(u128);

impl LockSecret {
    /// Draws a secret.
    pub fn random() -> Self {
        Self(rand::random())
    }

    /// Derives the secret from an `Idempotency-Key`, so that every member gives a repetition the same token.
    pub fn of_key(key: &[u8], name: &[u8]) -> Self {
        Self(hash(&[b"token", key, name]))
    }

    /// Secret that the session of this lock stores.
    pub fn of_session(self, kind: LockKind, name: &[u8]) -> [u8; 16] {
        let purpose: &[u8] = if kind == LockKind::Election { b"election" } else { b"session" };
        hash(&[purpose, &self.0.to_be_bytes(), name]).to_be_bytes()
    }

    /// Idempotency key of the write that opens the session.
    pub fn opening_key(self) -> String {
        format!("lock/{:032x}", hash(&[b"opening", &self.0.to_be_bytes()]))
    }
}

/// Returns the first half of the SHA-256 of some parts. Members of all releases must compute the same.
fn hash(parts: &[&[u8]]) -> u128 {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    u128::from_be_bytes(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Proof that a caller was granted a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockToken {
    /// Revision of the grant. It comes first, so that a shell can cut it off.
    pub fencing_token: Revision,
    /// Session that holds the lock, and nothing else.
    pub session: SessionId,
    /// Secret of the holder.
    pub secret: LockSecret,
}

impl LockToken {
    /// Parses a token. Returns `None` for any text that [`fmt::Display`] does not write.
    pub fn parse(text: &str) -> Option<Self> {
        let positive = |text: &str| text.parse::<i64>().ok().filter(|number| *number > 0);
        let mut parts = text.splitn(3, '-');
        let token = Self {
            fencing_token: Revision(positive(parts.next()?)?.cast_unsigned()),
            session: SessionId(positive(parts.next()?)?.cast_unsigned()),
            secret: LockSecret(u128::from_str_radix(parts.next()?, 16).ok()?),
        };
        (token.to_string() == text).then_some(token)
    }
}

impl fmt::Display for LockToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:032x}", self.fencing_token.get(), self.session.get(), self.secret.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A repetition may reach a member of another release.
    #[test]
    fn the_secrets_are_pinned() {
        let secret = LockSecret::of_key(b"0123456789abcdef", b"deploy");
        let token = LockToken { fencing_token: Revision(17), session: SessionId(5), secret };
        assert_eq!(token.to_string(), "17-5-52cf5d27c7939678d51c7d1c81941167");
        assert_eq!(LockToken::parse(&token.to_string()), Some(token));
        let stored = u128::from_be_bytes(secret.of_session(LockKind::Mutex, b"deploy"));
        assert_eq!(format!("{stored:032x}"), "33b1233e6f4c779ff05ea949f8f48864");
        assert_eq!(secret.opening_key(), "lock/a3424123b98406cdfb655c7173dd73e7");
    }

    #[test]
    fn a_token_that_was_cut_or_changed_is_malformed() {
        let secret = "0f".repeat(16);
        assert!(LockToken::parse(&format!("1-2-{secret}")).is_some());
        for start in ["0-2-", "1-0-", "+1-2-", "1-2-+", "1-", "-1-2-", "18446744073709551615-2-"] {
            assert_eq!(LockToken::parse(&format!("{start}{secret}")), None, "{start}");
        }
        assert_eq!(LockToken::parse(&format!("1-2-{}", &secret[2..])), None);
        assert_eq!(LockToken::parse("17"), None);
    }
}
