//! Shared parts of recipes: keys, writes and waiting.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::kv::{Delete, Get, Put, Range};
use crate::session::Session;
use crate::txn::Txn;
use crate::types::{KeyRange, prefix};
use bytes::Bytes;
use std::future::Future;
use std::time::Duration;

/// Pause before a request is repeated.
const PAUSE: Duration = Duration::from_millis(200);

/// Keys below a path. Trailing slashes of the path are ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecipeKeys(String);

impl RecipeKeys {
    pub(super) fn new(path: impl Into<String>) -> Self {
        let path = path.into();
        Self(path.trim_end_matches('/').to_owned())
    }

    pub(super) fn path(&self) -> &str {
        &self.0
    }

    /// Returns the key `{path}/{below}`.
    pub(super) fn key(&self, below: impl std::fmt::Display) -> String {
        format!("{}/{below}", self.0)
    }

    /// Returns the range of all keys below `{path}/{below}`. `below` must be empty or end with a slash.
    pub(super) fn range(&self, below: &str) -> KeyRange {
        prefix(self.key(below))
    }

    /// Returns the part of a key after `{path}/{below}`, if it is text.
    pub(super) fn rest<'k>(&self, below: &str, key: &'k [u8]) -> Option<&'k str> {
        let rest = key.strip_prefix(self.key(below).as_bytes())?;
        std::str::from_utf8(rest).ok()
    }
}

/// Rejects names that cannot be a single part of a key.
pub(super) fn check_name(what: &str, name: &str) -> Result<()> {
    if name.is_empty() || name.contains('/') {
        let message = format!("{what} {name:?} must not be empty or contain a slash");
        return Err(Error::Invalid { message });
    }
    Ok(())
}

/// Way in which a recipe writes. Writes through a [`Session`] happen exactly once, whatever the network does. Writes
/// through a [`Client`] happen at most once for each call.
#[derive(Clone)]
pub enum Via {
    /// Unary calls of a client.
    Client(Client),
    /// Stream of a session.
    Session(Session),
}

impl From<&Client> for Via {
    fn from(client: &Client) -> Self {
        Self::Client(client.clone())
    }
}

impl From<&Session> for Via {
    fn from(session: &Session) -> Self {
        Self::Session(session.clone())
    }
}

impl Via {
    /// Returns the client, for reads and watches.
    pub fn client(&self) -> &Client {
        match self {
            Self::Client(client) => client,
            Self::Session(session) => session.client(),
        }
    }

    pub(super) fn txn(&self) -> Txn {
        match self {
            Self::Client(client) => client.txn(),
            Self::Session(session) => session.txn(),
        }
    }

    pub(super) fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Put {
        match self {
            Self::Client(client) => client.put(key, value),
            Self::Session(session) => session.put(key, value),
        }
    }

    pub(super) fn delete(&self, range: impl Into<KeyRange>) -> Delete {
        match self {
            Self::Client(client) => client.delete(range),
            Self::Session(session) => session.delete(range),
        }
    }

    pub(super) fn get(&self, key: impl Into<Bytes>) -> Get {
        self.client().get(key)
    }

    pub(super) fn range(&self, range: impl Into<KeyRange>) -> Range {
        self.client().range(range)
    }
}

/// Repeats a read until it succeeds, for callers that can wait. Returns permanent errors.
pub(crate) async fn retry_temporary_errors<T, F, Fut>(attempt: F) -> Result<T>
where
    F: Fn() -> Fut,
    Fut: Future<Output = Result<T>>,
{
    loop {
        match attempt().await {
            Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
            outcome => return outcome,
        }
    }
}

/// Runs `work` for at most `timeout`. Returns `None` if it has not finished by then.
pub(super) async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    tokio::time::timeout(timeout, work).await.ok().transpose()
}

/// Runs `work` until it finishes, or until the session is lost.
pub(crate) async fn while_alive<T>(session: &Session, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        cause = session.lost() => {
            let cause = cause.unwrap_or_else(|| "it was closed".to_owned());
            Err(Error::SessionLost { session: session.id(), cause })
        }
        outcome = work => outcome,
    }
}

/// Spawns the cleanup for a value that is being dropped. Without a Tokio runtime nothing can be sent, and the servers
/// clean up when the session ends.
pub(super) fn spawn_cleanup(work: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(work);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_below_the_path() {
        let keys = RecipeKeys::new("/a/b//");
        assert_eq!(keys, RecipeKeys::new("/a/b"));
        assert_eq!(keys.key("c/1"), "/a/b/c/1");
        assert_eq!(keys.rest("c/", b"/a/b/c/1"), Some("1"));
        assert_eq!(keys.rest("d/", b"/a/b/c/1"), None);
        assert!(check_name("a member", "x").is_ok());
        for bad in ["", "x/y", "/"] {
            assert!(matches!(check_name("a member", bad), Err(Error::Invalid { .. })), "{bad:?}");
        }
    }
}
