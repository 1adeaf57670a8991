//! Password hashing with bcrypt, as in etcd, on threads of its own and for few passwords at a time.

use super::equal_logins::EqualLogins;
use super::login_queue::{LoginQueue, QueuedLogin};
use bytes::Bytes;
use oarlock_node::core::request::Refusal;
use oarlock_types::auth::AuthSecret;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum length of a password. bcrypt ignores further bytes.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// Number of passwords that are hashed at once. Each takes a core for tens of milliseconds, and the server needs the
/// others.
const AT_ONCE: usize = 2;
/// Maximum number of different passwords of one address that wait or are being hashed.
const WAITING_MAX: usize = 64;
/// Time between two searches for remembered logins that are too old.
const FORGET_INTERVAL: Duration = Duration::from_secs(60);

/// Hashes and compares passwords.
pub struct Passwords {
    cost: u32,
    turns: LoginQueue,
    equal: Arc<EqualLogins>,
}

impl Passwords {
    /// Creates a hasher whose number of rounds is two to the power of `cost`.
    pub fn new(cost: u32) -> Self {
        Self { cost, turns: LoginQueue::new(AT_ONCE, WAITING_MAX), equal: Arc::new(EqualLogins::new()) }
    }

    /// Hashes a password with a new salt.
    ///
    /// # Errors
    /// Fails if the password is too long, or if too many others wait.
    pub async fn hash(&self, password: String) -> Result<AuthSecret, Refusal> {
        if password.len() > PASSWORD_BYTES_MAX {
            let length = password.len();
            let what = format!("the password has {length} bytes; at most {PASSWORD_BYTES_MAX} are allowed");
            return Err(Refusal::Invalid { what });
        }
        let cost = self.cost;
        work(self.queue_login(None)?, move || hashed(&password, cost))
            .await?
            .map(|hash| AuthSecret(Bytes::from(hash)))
    }

    /// Reserves a place in the login queue of an address.
    ///
    /// # Errors
    /// Fails if too many logins from this address wait.
    pub fn queue_login(&self, from: Option<IpAddr>) -> Result<QueuedLogin, Refusal> {
        self.turns.queue_login(from)
    }

    /// Waits for the login's turn, and returns true if the password belongs to the hash `known`. Without a hash the
    /// result is false, and takes as long as with a hash of the current cost. A hash of another cost takes more or less
    /// time until its user's password is set again.
    ///
    /// Equal logins of one address share a turn, and only the first one's `on_refusal` is called. A login that is
    /// dropped before its turn costs nothing.
    ///
    /// # Errors
    /// Fails if too many different logins from this address wait, or if the server is stopping.
    pub async fn verify(
        &self,
        from: Option<IpAddr>,
        name: &str,
        password: String,
        known: Option<AuthSecret>,
        on_refusal: impl FnOnce() + Send + 'static,
    ) -> Result<bool, Refusal> {
        let exists = known.is_some() && password.len() <= PASSWORD_BYTES_MAX;
        let known = known.and_then(|hash| String::from_utf8(hash.0.to_vec()).ok());
        let hash = known.unwrap_or_else(|| unknown_user_hash(self.cost));
        let digest = self.equal.digest(name, &hash, &password);

        // A full queue refuses equal logins, too, and remembered ones wait for their turn. Otherwise a quick answer
        // would tell whether a guess is right, without the cost of bcrypt.
        let waiting = self.queue_login(from)?;
        let equal = self.equal.clone();
        let check = work(waiting, move || {
            // The comparison takes the same time wherever the hashes differ.
            let compare = || bcrypt::verify(password.as_bytes(), &hash).unwrap_or(false) && exists;
            let is_right = equal.recall_or(digest, compare);
            if !is_right {
                on_refusal();
            }
            is_right
        });
        self.equal.share((from, digest), Box::pin(check)).await
    }

    /// Forgets remembered logins when their time is over. Never completes.
    pub async fn forget_old_logins(&self) {
        loop {
            tokio::time::sleep(FORGET_INTERVAL).await;
            self.equal.forget_old(Instant::now());
        }
    }
}

async fn work<T: Send + 'static>(
    waiting: QueuedLogin,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let turn = waiting.wait_for_turn().await?;
    let work = tokio::task::spawn_blocking(move || {
        let done = job();
        drop(turn);
        done
    });
    work.await.map_err(|_| Refusal::ShuttingDown)
}

/// Creates a value that is compared like the hash of a user, so that the response time does not tell whether a user
/// exists. It is no hash of a password: to compute one would double the time of a login.
fn unknown_user_hash(cost: u32) -> String {
    // Salt and hash consist of zeros, which are dots in the alphabet of bcrypt.
    format!("$2a${cost:02}${}", ".".repeat(22 + 31))
}

fn hashed(password: &str, cost: u32) -> Result<String, Refusal> {
    let hash = bcrypt::hash_with_salt(password.as_bytes(), cost, rand::random());
    hash.map(|parts| parts.format_for_version(bcrypt::Version::TwoA)).map_err(|error| Refusal::Invalid {
        what: format!("the password cannot be hashed: {error}; choose another"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_is_known_by_its_hash() {
        let passwords = Passwords::new(4);
        let hash = passwords.hash("right".into()).await.expect("short enough");
        assert!(hash.0.starts_with(b"$2a$04$"));
        assert_ne!(passwords.hash("right".into()).await.expect("short enough"), hash);
        let verify = |password: &str, hash| passwords.verify(None, "app", password.to_owned(), hash, || ());
        assert_eq!(verify("right", Some(hash.clone())).await, Ok(true));
        assert_eq!(verify("wrong", Some(hash.clone())).await, Ok(false));
        assert_eq!(verify("", Some(hash)).await, Ok(false));
        assert_eq!(verify("", None).await, Ok(false));
        assert_eq!(verify("right", Some(AuthSecret::default())).await, Ok(false));
        assert!(matches!(passwords.hash("x".repeat(73)).await, Err(Refusal::Invalid { .. })));
    }

    #[test]
    fn a_login_of_an_unknown_user_takes_as_long() {
        for cost in [4, 10, 31] {
            // A value that bcrypt cannot read would be refused at once.
            let read = unknown_user_hash(cost).parse::<bcrypt::HashParts>().expect("it is read like a hash");
            assert_eq!(read.get_cost(), cost);
        }
    }

    #[tokio::test]
    async fn a_hash_of_etcds_is_understood() {
        // Hash of "abc", made by the library that etcd uses.
        let hash = "$2a$10$GeQJb8qDvcXKAAZ1qk5E3.ycll9K2x4QiPTnBEr0mPA0jT1GfITCG";
        let passwords = Passwords::new(4);
        let known = Some(AuthSecret(Bytes::from_static(hash.as_bytes())));
        for (password, is_right) in [("abc", true), ("wrong", false)] {
            let verified = passwords.verify(None, "app", password.into(), known.clone(), || ());
            assert_eq!(verified.await, Ok(is_right));
        }
    }
}
