//! Recognition of equal logins, so that a fleet with one password costs one bcrypt.
//!
//! Logins are equal if name, stored hash and password are. So a changed password matches no earlier login. Only an HMAC
//! of the three is kept, under a random key that never leaves the memory of this process.

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use oarlock_node::core::request::Refusal;
use oarlock_node::planted_bugs::planted;
use ring::hmac;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Time for which a successful login is remembered. In a memory dump, an HMAC is much easier to crack than bcrypt.
const REMEMBERED_FOR: Duration = Duration::from_secs(60 * 60);
/// Maximum number of remembered logins. Further ones cost a bcrypt each time.
const REMEMBERED_MAX: usize = 10_000;

/// HMAC that equal logins have in common.
pub(super) type LoginDigest = [u8; 32];
/// Comparison of a password with its hash, including the wait for its turn.
type PasswordCheck = BoxFuture<'static, Result<bool, Refusal>>;
/// Address and digest of the logins that share a check. Other addresses have queues of their own, which may be shorter.
type SharedCheckKey = (Option<IpAddr>, LoginDigest);

/// Logins that have succeeded recently, and those that are being checked.
pub(super) struct EqualLogins {
    key: hmac::Key,
    remembered: Mutex<HashMap<LoginDigest, Instant>>,
    checks: Mutex<HashMap<SharedCheckKey, WeakShared<PasswordCheck>>>,
}

/// Removes a check from [`EqualLogins`] when it has ended, or when all its logins were cancelled.
struct SharedCheckGuard {
    logins: Arc<EqualLogins>,
    key: SharedCheckKey,
}

impl Drop for SharedCheckGuard {
    fn drop(&mut self) {
        lock(&self.logins.checks).remove(&self.key);
    }
}

impl EqualLogins {
    pub(super) fn new() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
        Self { key, remembered: Mutex::default(), checks: Mutex::default() }
    }

    /// Computes the digest of a login. Without the name, unknown users would share a check, and so reveal themselves.
    pub(super) fn digest(&self, name: &str, hash: &str, password: &str) -> LoginDigest {
        let hash = if planted("login_survives_password") { "" } else { hash };
        let mut context = hmac::Context::with_key(&self.key);
        for part in [name, hash, password] {
            context.update(&part.len().to_be_bytes());
            context.update(part.as_bytes());
        }
        context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns the running check with this key. If there is none, `check` becomes it.
    pub(super) fn share(
        self: &Arc<Self>,
        key: SharedCheckKey,
        check: PasswordCheck,
    ) -> Shared<PasswordCheck> {
        let mut checks = lock(&self.checks);
        if let Some(running) = checks.get(&key).and_then(WeakShared::upgrade) {
            return running;
        }

        let guard = SharedCheckGuard { logins: self.clone(), key };
        let shared = check.inspect(move |_| drop(guard)).boxed().shared();
        checks.insert(key, shared.downgrade().expect("the check has not begun"));
        shared
    }

    /// Returns true if an equal login has succeeded, and otherwise the result of `compare`.
    pub(super) fn recall_or(&self, digest: LoginDigest, compare: impl FnOnce() -> bool) -> bool {
        if lock(&self.remembered).contains_key(&digest) {
            return true;
        }

        let is_right = compare();
        let mut remembered = lock(&self.remembered);
        if is_right && remembered.len() < REMEMBERED_MAX {
            remembered.insert(digest, Instant::now());
        }
        is_right
    }

    /// Forgets the logins that were remembered for long enough.
    pub(super) fn forget_old(&self, now: Instant) {
        lock(&self.remembered).retain(|_, since| now.duration_since(*since) < REMEMBERED_FOR);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds the logins")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{pending, ready};

    #[test]
    fn only_an_equal_successful_login_is_remembered_and_only_for_an_hour() {
        let logins = EqualLogins::new();
        let is_remembered = |hash, password| logins.recall_or(logins.digest("app", hash, password), || false);
        assert!(logins.recall_or(logins.digest("app", "hash", "right"), || true));
        logins.forget_old(Instant::now());
        assert!(is_remembered("hash", "right"));
        for (hash, password) in [("hash", "wrong"), ("hash", "wrong"), ("new", "right"), ("hashr", "ight")] {
            assert!(!is_remembered(hash, password), "{hash} {password}");
        }

        // Not a timeout: the time is an argument.
        logins.forget_old(Instant::now() + REMEMBERED_FOR);
        assert!(!is_remembered("hash", "right"));
    }

    #[test]
    fn a_check_lasts_until_its_last_login_is_cancelled() {
        let logins = Arc::new(EqualLogins::new());
        let key = (None, [0; 32]);
        let first = logins.share(key, pending().boxed());
        let second = logins.share(key, ready(Ok(true)).boxed());
        drop(first);
        assert_eq!(logins.share(key, ready(Ok(true)).boxed()).now_or_never(), None);

        drop(second);
        assert!(lock(&logins.checks).is_empty());
        assert_eq!(logins.share(key, ready(Ok(true)).boxed()).now_or_never(), Some(Ok(true)));
        assert!(lock(&logins.checks).is_empty());
    }
}
