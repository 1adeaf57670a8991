//! Login queues, one for each address, so that a flood of logins from one address does not delay those from others.

use oarlock_base::net::remote::network;
use oarlock_node::core::request::Refusal;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of addresses with a queue.
const LINES_MAX: usize = 4096;

/// Login queues of all addresses, with a limit for the logins that run at once.
pub struct LoginQueue {
    at_once: usize,
    /// Maximum number of logins of one address that wait or run. Further ones are refused, so that a flood ends soon.
    waiting_max: usize,
    places: Arc<Semaphore>,
    lines: Arc<Mutex<HashMap<Option<IpAddr>, AddressQueue>>>,
}

struct AddressQueue {
    /// Number of logins that wait or run.
    length: usize,
    /// Permits for the first logins of the queue. Only they compete with other addresses for a turn, so a flood cannot
    /// take all turns.
    first: Arc<Semaphore>,
}

/// Permission for a login to run, until it is dropped.
pub struct LoginPermit {
    _place: OwnedSemaphorePermit,
    _first: OwnedSemaphorePermit,
    _standing: QueueMembership,
}

/// Login that waits in the queue of its address, until it is dropped.
pub struct QueuedLogin {
    first: Arc<Semaphore>,
    places: Arc<Semaphore>,
    standing: QueueMembership,
}

/// Membership of a login in the queue of its address, which ends when it is dropped.
struct QueueMembership {
    lines: Arc<Mutex<HashMap<Option<IpAddr>, AddressQueue>>>,
    address: Option<IpAddr>,
}

const BUSY: Refusal = Refusal::Busy { queue: "passwords to check" };

impl LoginQueue {
    /// Creates queues from which `at_once` logins may run at the same time.
    pub fn new(at_once: usize, waiting_max: usize) -> Self {
        Self { at_once, waiting_max, places: Arc::new(Semaphore::new(at_once)), lines: Arc::default() }
    }

    /// Adds a login to the queue of its address. All IPv6 addresses of a network share a queue.
    ///
    /// # Errors
    /// Fails if too many logins wait.
    pub fn queue_login(&self, address: Option<IpAddr>) -> Result<QueuedLogin, Refusal> {
        let (standing, first) = self.line(address.map(network)).ok_or(BUSY)?;
        Ok(QueuedLogin { first, places: self.places.clone(), standing })
    }

    fn line(&self, address: Option<IpAddr>) -> Option<(QueueMembership, Arc<Semaphore>)> {
        let mut lines = lock(&self.lines);
        if lines.len() >= LINES_MAX && !lines.contains_key(&address) {
            return None;
        }
        let fresh = || AddressQueue { length: 0, first: Arc::new(Semaphore::new(self.at_once)) };
        let line = lines.entry(address).or_insert_with(fresh);
        if line.length >= self.waiting_max {
            return None;
        }
        line.length += 1;
        Some((QueueMembership { lines: self.lines.clone(), address }, line.first.clone()))
    }
}

impl QueuedLogin {
    /// Waits until the login may run.
    ///
    /// # Errors
    /// Fails if the queues are closed.
    pub async fn wait_for_turn(self) -> Result<LoginPermit, Refusal> {
        let first = self.first.acquire_owned().await.map_err(|_| BUSY)?;
        let place = self.places.acquire_owned().await.map_err(|_| BUSY)?;
        Ok(LoginPermit { _place: place, _first: first, _standing: self.standing })
    }
}

impl Drop for QueueMembership {
    fn drop(&mut self) {
        let mut lines = lock(&self.lines);
        if let Some(line) = lines.get_mut(&self.address) {
            line.length -= 1;
            if line.length == 0 {
                lines.remove(&self.address);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds the lock.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;

    const WAITING_MAX: usize = 64;

    fn address(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, last]))
    }

    async fn take(turns: &LoginQueue, address: Option<IpAddr>) -> Result<LoginPermit, Refusal> {
        turns.queue_login(address)?.wait_for_turn().await
    }

    #[tokio::test]
    async fn a_crowd_of_one_address_holds_up_nobody_else() {
        let turns = LoginQueue::new(1, WAITING_MAX);
        let at_work = take(&turns, address(1)).await.expect("nobody waits");
        let mut crowd: Vec<_> = (1..WAITING_MAX).map(|_| Box::pin(take(&turns, address(1)))).collect();
        assert!(crowd.iter_mut().all(|one| one.now_or_never().is_none()));
        assert!(take(&turns, address(1)).await.is_err(), "the line is full");
        let mut other = pin!(take(&turns, address(2)));
        assert!(other.as_mut().now_or_never().is_none(), "there is one place");
        drop(at_work);
        assert!(crowd.iter_mut().all(|one| one.now_or_never().is_none()), "the other line is next");
        drop(other.now_or_never().expect("its turn").expect("it had room"));
        let next = crowd.iter_mut().find_map(FutureExt::now_or_never);
        assert!(next.is_some_and(|turn| turn.is_ok()));
        drop(crowd);
        assert!(lock(&turns.lines).is_empty(), "nothing is left of those who gave up");
    }
}
