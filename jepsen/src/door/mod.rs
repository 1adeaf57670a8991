//! Clients of the servers' protocols. Each sends a request once, to one server, and returns the response for the
//! history.
//!
//! These clients never send a request again. A client that does turns one operation into two, and the history would not
//! show it (Jepsen's analysis of jetcd 0.8.2, 2024). The exception is [`Door::library`]: Oarlock's library promises that
//! its repetitions do no harm, and the history tests that promise.

mod api;
mod connection;
mod etcd;
mod library;
mod native;
mod watch;
mod zookeeper;

pub use api::ClientApi;
pub use library::{ANY_MEMBER, library_failure};
pub use watch::{Change, WatchStream, WatchUpdate};

use connection::ServerConnection;
use oarlock_faults::history::{Failure, FailureKind};
use std::net::IpAddr;
use std::time::Duration;

/// Result of an operation.
pub type ClientResult<T> = Result<T, Failure>;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: String,
    /// Value of the key.
    pub value: String,
    /// Revision at which the key was created.
    pub created: u64,
    /// Revision at which the key was last changed.
    pub modified: u64,
    /// Id of the session that owns the key; 0 if there is none.
    pub owner: u64,
}

/// Consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The read sees every write that was acknowledged before it.
    Linearizable,
    /// The read sees the state of the member that answers.
    Serializable,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sets a key to a value.
    Put(String, String),
    /// Reads a key.
    Get(String),
    /// Appends to a key's value.
    Append(String, String),
    /// Adds to the number in a key.
    Add(String, u64),
    /// Removes a key.
    Delete(String),
}

/// A session or lease that can own keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Id of the session.
    pub id: u64,
    /// Milliseconds without a keep-alive after which the servers end the session.
    pub timeout_ms: u64,
}

/// A client of one server, or of all servers through the library.
pub struct Door {
    inner: Inner,
}

enum Inner {
    Native(native::Native),
    Etcd(etcd::Etcd),
    Zookeeper(zookeeper::Zookeeper),
    Library(library::LibraryDoor),
}

/// Makes a call with whichever client the door has. With `direct`, the call fails if that is the library.
macro_rules! each {
    ($door:expr, $inner:ident => $call:expr) => {
        each!($door, $inner => $call, $inner => $call)
    };
    ($door:expr, direct $inner:ident => $call:expr) => {
        each!($door, $inner => $call, _ => Err(only_single_keys()))
    };
    ($door:expr, $inner:ident => $call:expr, $library:pat => $library_call:expr) => {
        match &mut $door.inner {
            Inner::Native($inner) => $call,
            Inner::Etcd($inner) => $call,
            Inner::Zookeeper($inner) => $call,
            Inner::Library($library) => $library_call,
        }
    };
}

impl Door {
    /// Creates a client of the server at `endpoint` that waits for a response for `patience`. It connects when it has a
    /// request to send, from the address `own` if there is one.
    pub fn new(api: ClientApi, endpoint: &str, own: Option<IpAddr>, patience: Duration) -> Self {
        let connection = || ServerConnection::new(endpoint, own, patience);
        let inner = match api {
            ClientApi::Native => Inner::Native(native::Native::new(connection())),
            ClientApi::Etcd => Inner::Etcd(etcd::Etcd::new(connection())),
            ClientApi::Zookeeper => Inner::Zookeeper(zookeeper::Zookeeper::new(endpoint, own, patience)),
        };
        Self { inner }
    }

    /// Creates a client that reads and writes single keys through Oarlock's library.
    pub fn library(client: oarlock_client::Client) -> Self {
        Self { inner: Inner::Library(library::LibraryDoor { client }) }
    }

    /// Reads a key. Also returns the revision of the state that was read, or 0 if the protocol has none.
    pub async fn get(&mut self, key: &str, freshness: Freshness) -> ClientResult<(Option<Record>, u64)> {
        each!(self, inner => inner.get(key, freshness).await)
    }

    /// Reads all keys with this prefix at one revision, which is also returned.
    pub async fn range(&mut self, prefix: &str, freshness: Freshness) -> ClientResult<(Vec<Record>, u64)> {
        each!(self, direct inner => inner.range(prefix, freshness).await)
    }

    /// Returns the names of all keys with this prefix at one moment.
    pub async fn keys(&mut self, prefix: &str, freshness: Freshness) -> ClientResult<Vec<String>> {
        each!(self, direct inner => inner.keys(prefix, freshness).await)
    }

    /// Sets a key and returns the revision.
    pub async fn put(&mut self, key: &str, value: &str) -> ClientResult<u64> {
        each!(self, inner => inner.put(key, value, 0).await)
    }

    /// Sets a key that belongs to a session, and returns the revision.
    pub async fn put_owned(&mut self, key: &str, value: &str, owner: u64) -> ClientResult<u64> {
        each!(self, inner => inner.put(key, value, owner).await)
    }

    /// Removes a key. Returns whether it was there, and the revision.
    pub async fn delete(&mut self, key: &str) -> ClientResult<(bool, u64)> {
        each!(self, inner => inner.delete(key).await)
    }

    /// Sets a key if its value is `expected` (`None`: if there is no such key). Returns whether it was set, and the
    /// revision.
    pub async fn cas(&mut self, key: &str, expected: Option<&str>, new: &str) -> ClientResult<(bool, u64)> {
        each!(self, inner => inner.cas(key, expected, new).await)
    }

    /// Runs the steps as one transaction if the revisions of these keys are still current (0: if there is no such key).
    /// Returns whether the transaction ran, the results of its reads, and the revision.
    pub async fn transact(
        &mut self,
        unchanged: &[(String, u64)],
        steps: &[Step],
    ) -> ClientResult<(bool, Vec<Option<Record>>, u64)> {
        each!(self, inner => inner.transact(unchanged, steps).await)
    }

    /// Opens a session.
    pub async fn open(&mut self, timeout_ms: u64) -> ClientResult<Lease> {
        each!(self, direct inner => inner.open(timeout_ms).await)
    }

    /// Sends a keep-alive. Returns the milliseconds for which the servers keep the session, from the time at which the
    /// request was sent.
    pub async fn keep_alive(&mut self, session: u64) -> ClientResult<u64> {
        each!(self, direct inner => inner.keep_alive(session).await)
    }

    /// Watches all keys with this prefix from the revision `start` on; with 0, from the next change on.
    pub async fn watch(&mut self, prefix: &str, start: u64) -> ClientResult<WatchStream> {
        each!(self, direct inner => inner.watch(prefix, start).await)
    }

    /// Waits for a lock and returns the key that represents the holder.
    pub async fn lock(&mut self, name: &str, session: u64) -> ClientResult<String> {
        match &mut self.inner {
            Inner::Etcd(etcd) => etcd.lock(name, session).await,
            Inner::Native(_) | Inner::Zookeeper(_) | Inner::Library(_) => Err(no_single_request()),
        }
    }

    /// Releases the lock of a holder's key.
    pub async fn unlock(&mut self, key: &str) -> ClientResult<()> {
        match &mut self.inner {
            Inner::Etcd(etcd) => etcd.unlock(key).await,
            Inner::Native(_) | Inner::Zookeeper(_) | Inner::Library(_) => Err(no_single_request()),
        }
    }

    /// Returns a backup of the server's whole state, and its revision.
    pub async fn backup(&mut self) -> ClientResult<(Vec<u8>, u64)> {
        match &mut self.inner {
            Inner::Native(native) => native.backup().await,
            Inner::Library(_) => Err(only_single_keys()),
            Inner::Etcd(_) | Inner::Zookeeper(_) => {
                Err(Failure::new(FailureKind::NotProposed, "backups are taken over Oarlock's own protocol"))
            }
        }
    }

    /// Ends a session.
    pub async fn close(&mut self, session: u64) -> ClientResult<()> {
        each!(self, direct inner => inner.close(session).await)
    }
}

fn only_single_keys() -> Failure {
    Failure::new(FailureKind::NotProposed, "this client of the library only reads and writes single keys")
}

fn no_single_request() -> Failure {
    Failure::new(FailureKind::NotProposed, "over this protocol, locks are the library's")
}

/// Returns the first key behind all those with this prefix.
fn end_of_prefix(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}
