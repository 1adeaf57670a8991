//! Limit on the requests per second that each tenant may make to this member. Off by default. A tenant's share of a
//! queue only applies while the queue is crowded; this limit always applies.
//!
//! A tenant that made no request for a second may make the requests of one second at once. Requests that arrive
//! together on a session's stream are accepted together, however many there are, because they would lose their order
//! otherwise. Their tenant must then wait for the time that these requests take at its rate.

use crate::core::fairness::tenants::{PerTenant, Tenant};
use crate::core::request::Refusal;

/// Microseconds for which an unused limit accumulates.
const KEPT_US: u64 = 1_000_000;
/// Microseconds between two searches for tenants whose limit is fully available again.
const FORGET_US: u64 = 10_000_000;

/// Limit on the rate of requests, and its use by each tenant.
#[derive(Debug)]
pub struct RateLimiter {
    /// Requests per second; 0 for no limit.
    limit: u32,
    /// Time until which each tenant has used up its limit, in microseconds on the monotonic clock.
    used: PerTenant<u64>,
    forgot_us: u64,
}

impl RateLimiter {
    /// Creates a limit of this many requests per second for each tenant; zero for no limit.
    pub fn new(limit: u32) -> Self {
        Self { limit, used: PerTenant::default(), forgot_us: 0 }
    }

    /// Checks whether a tenant may make a request now.
    ///
    /// # Errors
    /// [`Refusal::OverRate`] if the tenant must wait.
    pub fn check(&mut self, who: Tenant<'_>, now_us: u64) -> Result<(), Refusal> {
        if self.limit == 0 {
            return Ok(());
        }
        let one_us = self.time_us(1);
        let until_us = self.used.of(who).map_or(0, |used_us| *used_us + one_us);
        let over_us = until_us.saturating_sub(now_us + KEPT_US);
        if over_us == 0 {
            return Ok(());
        }
        let retry_ms = over_us.div_ceil(1000);
        Err(Refusal::OverRate { who: who.name().into_owned(), limit: self.limit, retry_ms })
    }

    /// Counts requests of a tenant.
    pub fn spend(&mut self, who: Tenant<'_>, requests: usize, now_us: u64) {
        if self.limit == 0 {
            return;
        }
        if now_us >= self.forgot_us + FORGET_US {
            self.forgot_us = now_us;
            self.used.retain(|used_us| *used_us > now_us);
        }
        let time_us = self.time_us(requests);
        if let Some(used_us) = self.used.of(who) {
            *used_us = (*used_us).max(now_us) + time_us;
        }
    }

    /// Returns the time that this number of requests takes at the configured rate, in microseconds.
    fn time_us(&self, requests: usize) -> u64 {
        requests as u64 * 1_000_000 / u64::from(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Caller;

    const SECOND: u64 = 1_000_000;

    /// Makes requests one by one, and counts them until one is refused.
    fn taken(rate: &mut RateLimiter, caller: &Caller, now_us: u64) -> usize {
        let who = Tenant { caller, from: None, client: 0 };
        (0..1000).take_while(|_| rate.check(who, now_us).map(|()| rate.spend(who, 1, now_us)).is_ok()).count()
    }

    #[test]
    fn each_tenant_has_a_rate_of_its_own() {
        let (mut rate, app, other) = (RateLimiter::new(10), Caller::user("app", 1), Caller::user("other", 1));
        assert_eq!(taken(&mut rate, &app, 0), 10);
        let refused = rate.check(Tenant { caller: &app, from: None, client: 0 }, 0).expect_err("it is over");
        assert_eq!(
            refused.to_string(),
            "app may make 10 requests a second to this member; retry in 100 ms. Nothing was done"
        );
        assert_eq!(taken(&mut rate, &other, 0), 10);
        assert_eq!(taken(&mut rate, &app, SECOND / 2), 5);
        assert_eq!(taken(&mut rate, &app, 100 * SECOND), 10, "no more than a second's worth is kept");
        assert_eq!(taken(&mut rate, &Caller::Server, 0), 1000, "the member's own work has none");
    }

    #[test]
    fn what_comes_together_is_taken_together_and_waited_for_then() {
        let (mut rate, app) = (RateLimiter::new(10), Caller::user("app", 1));
        let who = Tenant { caller: &app, from: None, client: 0 };
        rate.check(who, 0).expect("it made none");
        rate.spend(who, 50, 0);
        for second in 0..=4 {
            assert_eq!(taken(&mut rate, &app, second * SECOND), 0, "{second}");
        }
        assert_eq!(taken(&mut rate, &app, 5 * SECOND), 10);
    }

    #[test]
    fn one_a_second_is_one_a_second_and_none_is_no_limit() {
        let (mut rate, app) = (RateLimiter::new(1), Caller::user("app", 1));
        assert_eq!(taken(&mut rate, &app, 7), 1);
        assert_eq!(taken(&mut rate, &app, 7 + SECOND / 2), 0);
        assert_eq!(taken(&mut rate, &app, 7 + SECOND), 1);
        assert_eq!(taken(&mut RateLimiter::new(0), &app, 0), 1000);
        assert!(rate.used.count() == 1 && RateLimiter::new(0).used.count() == 0);
    }
}
