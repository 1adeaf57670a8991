//! Limit of a queue, and the share that each tenant may use.
//!
//! A tenant is a user or, without login, the address that requests come from. While the queue is less than half full,
//! tenants are not counted, and a request costs one comparison. Above that, each tenant is limited to its share. So no
//! tenant can make the others wait, or fill the queue before they send requests. Requests are never reordered.
//!
//! | tenants | share of each |
//! | --- | --- |
//! | one | everything except one eighth, which is reserved for new tenants |
//! | more | an equal part, and never more than half of [`SHARED_MAX`] |
//!
//! A tenant counts until ten seconds after its last request. Otherwise, a tenant that rarely makes a request would find
//! the queue full each time. A tenant without requests in the queue is never refused because of its share.
//!
//! A tenant may be a whole fleet. So its connections that ask for little may go beyond its share.

use super::tenants::{PerTenant, Tenant};
use crate::core::request::Refusal;
use std::collections::BTreeMap;

/// Load that several tenants together may have in a queue, even if a single tenant may have more. Too low: a tenant
/// with many requests is refused although there is little to do. Too high: the other tenants wait until all of its
/// requests are done.
pub const SHARED_MAX: QueueLoad = QueueLoad { requests: 4 * 1024, bytes: 32 << 20 };
/// Load that a connection may have even if its tenant's share is used up.
const MODEST: QueueLoad = QueueLoad { requests: 4, bytes: 4096 };
/// Limit of a queue that is never full.
const UNBOUNDED: QueueLoad = QueueLoad { requests: usize::MAX / 2, bytes: usize::MAX / 2 };
/// Microseconds for which a tenant counts after its last request.
const REMEMBERED_US: u64 = 10_000_000;
/// Microseconds between two searches for tenants that no longer count.
const FORGET_US: u64 = 1_000_000;
/// Milliseconds after which a refused tenant should retry, because a part of the queue is done by then. The client
/// library pauses for longer.
const RETRY_MS: u64 = 20;

/// Number of requests, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLoad {
    /// Number of requests.
    pub requests: usize,
    /// Size of the requests, in bytes.
    pub bytes: usize,
}

impl QueueLoad {
    /// Load of a single request of this size.
    pub const fn one(bytes: usize) -> Self {
        Self { requests: 1, bytes }
    }

    /// Returns the sum of two loads.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self { requests: self.requests + other.requests, bytes: self.bytes + other.bytes }
    }

    /// Returns the difference of two loads.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self { requests: self.requests - other.requests, bytes: self.bytes - other.bytes }
    }

    /// Returns true if neither number exceeds the limit.
    pub const fn fits(self, limit: Self) -> bool {
        self.requests <= limit.requests && self.bytes <= limit.bytes
    }

    /// Returns one of so many equal parts.
    #[must_use]
    pub fn part(self, parts: usize) -> Self {
        Self { requests: self.requests / parts, bytes: self.bytes / parts }
    }

    fn least(self, other: Self) -> Self {
        Self { requests: self.requests.min(other.requests), bytes: self.bytes.min(other.bytes) }
    }
}

/// Load of one tenant in a queue.
#[derive(Debug, Default)]
struct TenantLoad {
    load: QueueLoad,
    seen_us: u64,
}

/// Limit and current load of a queue.
#[derive(Debug)]
pub struct QueueBudget {
    room: QueueLoad,
    half: QueueLoad,
    held: QueueLoad,
    is_counting: bool,
    tenants: PerTenant<TenantLoad>,
    /// Load of each connection while tenants are counted. A queue without a limit has none.
    clients: BTreeMap<u64, QueueLoad>,
    forgot_us: u64,
}

impl QueueBudget {
    /// Creates a budget with this limit, for requests that take time.
    pub fn new(room: QueueLoad) -> Self {
        Self { half: room.least(SHARED_MAX).part(2), ..Self::for_quick_requests(room) }
    }

    /// Creates a budget with this limit, for requests that take almost no time, however many there are.
    pub fn for_quick_requests(room: QueueLoad) -> Self {
        Self {
            room,
            half: room.part(2),
            held: QueueLoad::default(),
            is_counting: false,
            tenants: PerTenant::default(),
            clients: BTreeMap::new(),
            forgot_us: 0,
        }
    }

    /// Creates a budget without a limit for the whole queue. If several tenants together have more than `part`, each of
    /// them may have at most `part`.
    pub fn without_limit(part: QueueLoad) -> Self {
        Self { half: part, ..Self::for_quick_requests(UNBOUNDED) }
    }

    /// Sets the load that each of several tenants may have.
    pub fn set_share(&mut self, part: QueueLoad) {
        self.half = part;
    }

    /// The current load.
    pub fn held(&self) -> QueueLoad {
        self.held
    }

    /// Returns true if the queue has room for this additional load, whichever tenant adds it.
    pub fn has_room(&self, added: QueueLoad) -> bool {
        self.held.plus(added).fits(self.room)
    }

    /// Adds requests of one tenant. `waiting` are the requests in the queue, with their size in bytes. They are only
    /// counted when the queue becomes half full.
    ///
    /// # Errors
    /// [`Refusal::OverShare`] if the tenant has more than its share. Nothing was added then.
    pub fn enter<'a>(
        &mut self,
        who: Tenant<'_>,
        added: QueueLoad,
        now_us: u64,
        waiting: impl Iterator<Item = (Tenant<'a>, usize)>,
    ) -> Result<(), Refusal> {
        self.try_enter(who, added, now_us, waiting).map_err(|had| self.refusal(who, had))
    }

    /// Adds requests of a tenant that waits instead of being refused. See [`enter`](Self::enter).
    ///
    /// # Errors
    /// The tenant has more than its share. Returns its current load; nothing was added.
    pub fn try_enter<'a>(
        &mut self,
        who: Tenant<'_>,
        added: QueueLoad,
        now_us: u64,
        waiting: impl Iterator<Item = (Tenant<'a>, usize)>,
    ) -> Result<(), QueueLoad> {
        let after = self.held.plus(added);
        if !self.is_counting {
            if after.fits(self.half) {
                self.held = after;
                return Ok(());
            }
            self.begin_counting(now_us, waiting);
        }
        self.forget(now_us);
        if let Some(part) = self.tenants.of(who) {
            part.seen_us = now_us;
            let had = part.load;
            let is_crowded = had.requests > 0 && !after.fits(self.half);
            if is_crowded && !had.plus(added).fits(self.share()) && !self.is_modest(who.client, added) {
                return Err(had);
            }
        }
        self.add_counted(who, added);
        Ok(())
    }

    /// Adds requests without regard to the tenant's share. Tenants must be counted, as they are after a refusal.
    pub fn add_counted(&mut self, who: Tenant<'_>, added: QueueLoad) {
        if let Some(part) = self.tenants.of(who) {
            part.load = part.load.plus(added);
        }
        self.count_client(who.client, added);
        self.held = self.held.plus(added);
    }

    /// Returns true if a connection may go beyond its tenant's share. A sixteenth always stays for other tenants.
    fn is_modest(&self, client: u64, added: QueueLoad) -> bool {
        let load = self.clients.get(&client).copied().unwrap_or_default().plus(added);
        self.room != UNBOUNDED && load.fits(MODEST) && self.has_room(added.plus(self.room.part(16)))
    }

    fn count_client(&mut self, client: u64, added: QueueLoad) {
        if self.room != UNBOUNDED {
            let load = self.clients.entry(client).or_default();
            *load = load.plus(added);
        }
    }

    /// Subtracts requests of one tenant that have left the queue.
    pub fn leave(&mut self, who: Tenant<'_>, left: QueueLoad) {
        self.held = self.held.minus(left);
        if !self.is_counting {
            return;
        }
        if let Some(part) = self.tenants.of(who) {
            part.load = part.load.minus(left);
        }
        if let Some(load) = self.clients.get_mut(&who.client) {
            *load = load.minus(left);
        }
        // Stop counting at a quarter instead of half. Otherwise, the tenants would be counted again and again.
        if self.held.fits(self.half.part(2)) {
            self.stop_counting();
        }
    }

    /// Resets the load to zero, because the queue is empty.
    pub fn clear(&mut self) {
        self.held = QueueLoad::default();
        if self.is_counting {
            self.stop_counting();
        }
    }

    #[cold]
    fn begin_counting<'a>(&mut self, now_us: u64, waiting: impl Iterator<Item = (Tenant<'a>, usize)>) {
        self.is_counting = true;
        for (who, bytes) in waiting {
            self.count_client(who.client, QueueLoad::one(bytes));
            if let Some(part) = self.tenants.of(who) {
                part.load = part.load.plus(QueueLoad::one(bytes));
                part.seen_us = now_us;
            }
        }
    }

    fn stop_counting(&mut self) {
        self.is_counting = false;
        self.clients.clear();
        self.tenants.each(|part| part.load = QueueLoad::default());
    }

    fn forget(&mut self, now_us: u64) {
        if now_us < self.forgot_us + FORGET_US {
            return;
        }
        self.forgot_us = now_us;
        self.clients.retain(|_, load| load.requests > 0);
        self.tenants.retain(|part| part.load.requests > 0 || part.seen_us + REMEMBERED_US > now_us);
    }

    fn share(&self) -> QueueLoad {
        match self.tenants.count() {
            0 | 1 => self.room.minus(self.room.part(8)),
            tenants => self.room.part(tenants).least(self.half),
        }
    }

    #[cold]
    fn refusal(&self, who: Tenant<'_>, had: QueueLoad) -> Refusal {
        let percent = |part: usize, all: usize| (part * 100).checked_div(all).unwrap_or(0);
        let percent = percent(had.requests, self.held.requests).max(percent(had.bytes, self.held.bytes));
        Refusal::OverShare { who: who.name().into_owned(), percent, retry_ms: RETRY_MS }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Caller;
    use std::net::IpAddr;

    const LIMIT: QueueLoad = QueueLoad { requests: 16, bytes: 16_000 };
    const SECOND: u64 = 1_000_000;

    /// A queue budget, and the requests in its queue.
    struct TestQueue {
        lane: QueueBudget,
        waiting: Vec<(Caller, u8)>,
    }

    impl TestQueue {
        fn new() -> Self {
            Self { lane: QueueBudget::new(LIMIT), waiting: Vec::new() }
        }

        fn enter(&mut self, caller: &Caller, from: u8, now_us: u64) -> Result<(), Refusal> {
            let address = |last: u8| Some(IpAddr::from([10, 0, 0, last]));
            let waiting = self
                .waiting
                .iter()
                .map(|(caller, from)| (Tenant { caller, from: address(*from), client: 0 }, 1));
            self.lane.enter(
                Tenant { caller, from: address(from), client: 0 },
                QueueLoad::one(1),
                now_us,
                waiting,
            )?;
            self.waiting.push((caller.clone(), from));
            Ok(())
        }

        /// Adds requests until one is refused. Returns how many fit.
        fn fill(&mut self, caller: &Caller, from: u8, now_us: u64) -> (usize, Option<Refusal>) {
            for count in 0..LIMIT.requests {
                if let Err(refusal) = self.enter(caller, from, now_us) {
                    return (count, Some(refusal));
                }
            }
            (LIMIT.requests, None)
        }

        fn leave_all(&mut self) {
            for (caller, from) in self.waiting.drain(..) {
                let from = Some(IpAddr::from([10, 0, 0, from]));
                self.lane.leave(Tenant { caller: &caller, from, client: 0 }, QueueLoad::one(1));
            }
        }
    }

    #[test]
    fn one_that_is_alone_leaves_room_for_whoever_comes() {
        let (mut road, app, other) = (TestQueue::new(), Caller::user("app", 1), Caller::user("other", 1));
        assert_eq!(road.fill(&app, 1, 0).0, 14);
        let (count, refusal) = road.fill(&app, 1, 0);
        assert_eq!(count, 0);
        let refusal = refusal.expect("it is refused").to_string();
        assert_eq!(refusal, "app has 100 % of this member's queue; retry in 20 ms. Nothing was done");
        assert!(road.enter(&other, 1, 0).is_ok() && road.enter(&other, 1, 0).is_ok());
        assert_eq!(road.lane.held(), QueueLoad { requests: 16, bytes: 16 });
        assert!(!road.lane.has_room(QueueLoad::one(1)));
    }

    #[test]
    fn a_modest_connection_gets_in_beside_a_flood_of_its_own_tenant() {
        let mut road = TestQueue::new();
        let app = Caller::user("app", 1);
        assert!(road.fill(&app, 1, 0).1.is_some());
        let modest = Tenant { caller: &app, from: None, client: 1 };
        assert!(road.lane.enter(modest, QueueLoad::one(1), 0, std::iter::empty()).is_ok());
        assert!(
            road.lane.enter(modest, QueueLoad::one(1), 0, std::iter::empty()).is_err(),
            "the rest is for others"
        );
    }

    #[test]
    fn a_neighbour_is_remembered_for_a_while() {
        let (mut road, app) = (TestQueue::new(), Caller::user("app", 1));
        assert_eq!(road.fill(&app, 1, 0).0, 14);
        assert!(road.enter(&Caller::Anonymous, 7, 0).is_ok());
        road.leave_all();
        assert_eq!(road.lane.held(), QueueLoad::default());
        assert_eq!(road.fill(&app, 1, 5 * SECOND).0, 8, "half of it is the other's");
        road.leave_all();
        assert_eq!(road.fill(&app, 1, 20 * SECOND).0, 14, "who has long gone");
    }

    #[test]
    fn many_with_little_each_are_not_refused() {
        let mut road = TestQueue::new();
        for from in 0..16 {
            assert!(road.enter(&Caller::Anonymous, from, 0).is_ok(), "{from}");
        }
        road.leave_all();
        // The server's own requests count as no tenant's.
        assert_eq!(road.fill(&Caller::Server, 1, 0), (16, None));
    }

    #[test]
    fn bytes_are_shared_like_requests() {
        let mut lane = QueueBudget::new(LIMIT);
        let (app, other) = (Caller::user("app", 1), Caller::user("other", 9));
        let (app, other) = (
            Tenant { caller: &app, from: None, client: 0 },
            Tenant { caller: &other, from: None, client: 0 },
        );
        assert!(lane.enter(app, QueueLoad::one(7_000), 0, std::iter::empty()).is_ok());
        assert!(lane.enter(other, QueueLoad::one(2_000), 0, [(app, 7_000)].into_iter()).is_ok());
        let refused = lane.enter(app, QueueLoad::one(2_000), 0, std::iter::empty());
        assert!(matches!(refused, Err(Refusal::OverShare { percent: 77, .. })), "{refused:?}");
        assert!(lane.enter(other, QueueLoad::one(2_000), 0, std::iter::empty()).is_ok());
    }
}
