//! Replicated services that may call through a shim, and the check of their tokens.

use crate::records::ServiceKeys;
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Client, Error, compare, op};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use thiserror::Error as ThisError;

/// Time for which the result of a token check is cached.
const KNOWN_FOR: Duration = Duration::from_secs(10);
/// Maximum number of cached tokens.
const KNOWN_MAX: usize = 4096;
/// Revision that a key never reaches.
const NEVER: u64 = u64::MAX;
/// Error for a call without a token. It begins with the words of the servers.
const NO_TOKEN: &str = "authentication is on and the request carries no token; log in first. A caller needs a password or a \
    JSON web token, because a client certificate gives no token. `oarlock --user NAME auth token` prints one, and an \
    agent with --user sends one by itself";

/// Replicated service that may call. Written as `shop` if the owner of a key makes its calls, as `shop=2of3` if
/// replicas vote, and as `shop@/eu/shop` if the service's keys are not below the default prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Name of the service, as in its calls.
    pub name: String,
    /// Quorum of replicas that must agree on a call. `None` if the owner of the key calls alone.
    pub quorum: Option<Quorum>,
    /// Root of the service's keys, if it is not the default one.
    pub root: Option<String>,
}

/// Quorum among a number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Number of replicas that must agree: more than half.
    pub needed: usize,
    /// Number of all replicas.
    pub of: usize,
}

/// Error for a text that does not describe a caller.
#[derive(Clone, Debug, ThisError, PartialEq, Eq)]
#[error("{caller:?} is no caller: {why}. Write NAME, NAME=2of3 or NAME=2of3@ROOT")]
pub struct NoCaller {
    caller: String,
    why: &'static str,
}

impl Caller {
    pub(super) fn keys(&self) -> ServiceKeys {
        self.root.as_deref().map_or_else(|| ServiceKeys::of_service(&self.name), ServiceKeys::new)
    }
}

impl FromStr for Caller {
    type Err = NoCaller;

    fn from_str(text: &str) -> Result<Self, NoCaller> {
        let wrong = |why| NoCaller { caller: text.to_owned(), why };
        let (rest, root) = match text.split_once('@') {
            Some((rest, root)) if root.starts_with('/') => (rest, Some(root.to_owned())),
            Some(_) => return Err(wrong("a root begins with a slash")),
            None => (text, None),
        };
        let (name, quorum) = match rest.split_once('=') {
            Some((name, quorum)) => {
                let quorum = quorum.split_once("of").and_then(|(needed, of)| {
                    Some(Quorum { needed: needed.trim().parse().ok()?, of: of.trim().parse().ok()? })
                });
                (name, Some(quorum.ok_or_else(|| wrong("a quorum is written like 2of3"))?))
            }
            None => (rest, None),
        };
        if name.is_empty() {
            return Err(wrong("it has no name"));
        }
        if quorum.is_some_and(|quorum| quorum.needed * 2 <= quorum.of || quorum.needed > quorum.of) {
            return Err(wrong("a quorum is more than half of the replicas, or two could differ"));
        }
        Ok(Self { name: name.to_owned(), quorum, root })
    }
}

impl Display for Quorum {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.needed, self.of)
    }
}

/// Reason why a caller is refused, permanently or temporarily.
#[derive(Debug)]
pub(super) enum CallerDenied {
    /// The cluster requires authentication, and the token is not valid.
    Nobody(String),
    /// The user may not call for this service.
    Other(String),
    /// Oarlock does not answer.
    Away(Error),
}

/// Checks tokens with Oarlock.
pub(super) struct CallerCheck {
    client: Client,
    callers: BTreeMap<String, Caller>,
    /// Time at which each token was last valid for a root. Tokens are stored as digests.
    known: Mutex<HashMap<(Vec<u8>, String), Instant>>,
}

impl CallerCheck {
    pub(super) fn new(client: Client, callers: Vec<Caller>) -> Self {
        let callers = callers.into_iter().map(|caller| (caller.name.clone(), caller)).collect();
        Self { client, callers, known: Mutex::default() }
    }

    pub(super) fn caller(&self, name: &str) -> Option<&Caller> {
        self.callers.get(name)
    }

    /// Admits callers that have the right to write below the service's root. Without authentication in the cluster, all
    /// callers are admitted.
    pub(super) async fn admit(&self, token: Option<&str>, caller: &Caller) -> Result<(), CallerDenied> {
        let root = caller.keys().requests();
        self.check(token, &root, |client| {
            // This transaction never writes anything, but is refused to users without the right to write.
            let key = root.clone();
            async move {
                let never = compare::version(key.clone()).eq(NEVER);
                client.txn().when(never).then(op::put(key, "")).await.map(drop)
            }
        })
        .await
        .map_err(|denied| match denied {
            CallerDenied::Other(why) => {
                let name = &caller.name;
                CallerDenied::Other(format!(
                    "this token does not prove that its user is {name}, who may write below {root}: {why}"
                ))
            }
            other => other,
        })
    }

    /// Admits callers without a journal, which may be any user of the cluster.
    pub(super) async fn admit_anybody(&self, token: Option<&str>) -> Result<(), CallerDenied> {
        self.check(token, "", |client| async move { client.members().await.map(drop) }).await
    }

    async fn check<F>(
        &self,
        token: Option<&str>,
        root: &str,
        ask: impl FnOnce(Client) -> F,
    ) -> Result<(), CallerDenied>
    where
        F: Future<Output = Result<(), Error>>,
    {
        let digest = Sha256::digest(token.unwrap_or_default().as_bytes()).to_vec();
        let known = (digest, root.to_owned());
        if self.known().get(&known).is_some_and(|at| at.elapsed() < KNOWN_FOR) {
            return Ok(());
        }
        match token {
            Some(token) => self.check_token(token, ask).await?,
            None => self.check_anonymous().await?,
        }
        let mut all = self.known();
        if all.len() >= KNOWN_MAX {
            all.clear();
        }
        all.insert(known, Instant::now());
        Ok(())
    }

    /// Asks Oarlock with the caller's token, over the shim's own connection.
    async fn check_token<F>(&self, token: &str, ask: impl FnOnce(Client) -> F) -> Result<(), CallerDenied>
    where
        F: Future<Output = Result<(), Error>>,
    {
        let asked = match self.client.with_token(token) {
            Ok(client) => ask(client).await,
            Err(error) => Err(error),
        };
        match asked {
            Ok(()) => Ok(()),
            Err(error) if error.wants_login() || matches!(error, Error::Invalid { .. }) => {
                Err(CallerDenied::Nobody(error.to_string()))
            }
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
                Err(CallerDenied::Other(error.to_string()))
            }
            Err(error) => Err(CallerDenied::Away(error)),
        }
    }

    /// Admits callers without a token if authentication is off. A request without a token would prove nothing about the
    /// caller: over the shim's connection, it may count as one of the user in the shim's client certificate.
    async fn check_anonymous(&self) -> Result<(), CallerDenied> {
        match self.client.is_auth_enabled().await {
            Ok(false) => Ok(()),
            Ok(true) => Err(CallerDenied::Nobody(NO_TOKEN.to_owned())),
            Err(error) => Err(CallerDenied::Away(error)),
        }
    }

    fn known(&self) -> std::sync::MutexGuard<'_, HashMap<(Vec<u8>, String), Instant>> {
        // Nothing panics while this lock is held.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_is_a_name_with_a_quorum_and_a_root_if_need_be() {
        let of = |text: &str| text.parse::<Caller>().expect(text);
        let shop = Caller { name: "shop".into(), quorum: None, root: None };
        assert_eq!(of("shop"), shop);
        let quorum = Some(Quorum { needed: 2, of: 3 });
        assert_eq!(of("shop=2of3"), Caller { quorum, ..shop.clone() });
        assert_eq!(of("shop=2of3@/eu/shop"), Caller { quorum, root: Some("/eu/shop".into()), ..shop });
        assert_eq!(of("shop@/eu").keys().request("a", "b"), "/eu/requests/a/b");
        for (text, named) in [
            ("", "name"),
            ("=2of3", "name"),
            ("a=2", "2of3"),
            ("a=1of2", "half"),
            ("a=4of3", "half"),
            ("a@b", "slash"),
        ] {
            let why = text.parse::<Caller>().expect_err(text).to_string();
            assert!(why.contains(named), "{why}");
        }
    }
}
