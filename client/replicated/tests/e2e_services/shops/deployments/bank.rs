//! Bank that records business effects. It executes each call, unless the path begins with `/repeat/` and it has seen the
//! call's `Idempotency-Key`.

use crate::harness::own_address;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::TcpListener;

/// Status and body with which the bank refuses a payment.
pub(super) const DECLINED: (u16, &str) = (402, "declined");
/// Usual time until a response, in milliseconds. Orders spend most of their time in calls, where deployments hit them.
const RESPONSE_MS: Range<u64> = 100..700;
/// Time until a slow response. nginx has given up by then.
const SLOW_RESPONSE_MS: u64 = 1300;

/// Effect that must happen at most once, such as "pay order 7".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BusinessEffect {
    pub(super) shop: String,
    pub(super) order: String,
    pub(super) action: String,
}

impl BusinessEffect {
    /// Reads the content of a step: `/KIND/ACTION/REVISION SHOP ORDER`.
    pub(super) fn of(content: &str) -> Self {
        let [path, shop, order] = content.split(' ').collect::<Vec<_>>()[..] else { panic!("{content:?}") };
        let action = path.split('/').nth(2).expect("a path names its action");
        Self { shop: shop.to_owned(), order: order.to_owned(), action: action.to_owned() }
    }

    /// Returns whether the bank refuses this effect, as it does with some payments.
    pub(super) fn is_declined(&self) -> bool {
        self.action == "pay" && self.order.ends_with("3-1")
    }
}

/// Receipts of all executions of each effect.
pub(super) type Executions = BTreeMap<BusinessEffect, Vec<String>>;

struct BankBooks {
    executions: Executions,
    /// Responses below `/repeat/`, by `Idempotency-Key`.
    responses: BTreeMap<String, (u16, String)>,
    /// Effects that the operator has booked, and whose call may still be on its way.
    booked_by_hand: BTreeSet<BusinessEffect>,
    random: StdRng,
    /// True if some calls take too long for nginx.
    has_timeouts: bool,
}

impl BankBooks {
    fn execute(&mut self, effect: BusinessEffect) -> (u16, String) {
        if effect.is_declined() {
            return (DECLINED.0, DECLINED.1.to_owned());
        }
        if self.booked_by_hand.remove(&effect) {
            return (200, self.executions[&effect][0].clone());
        }
        let receipt = format!("receipt-{:08x}", self.random.random::<u32>());
        self.executions.entry(effect).or_default().push(receipt.clone());
        (200, receipt)
    }

    /// Returns the response to a call, and the milliseconds until it is sent.
    fn respond(&mut self, key: Option<&str>, content: &str) -> ((u16, String), u64) {
        let is_slow = self.has_timeouts && self.random.random_ratio(1, 12);
        if is_slow && self.random.random_ratio(1, 3) {
            // The call is lost before its effect. nginx says the same, unless it gets no processor in time.
            return ((504, String::new()), SLOW_RESPONSE_MS);
        }

        let key = key.filter(|_| content.starts_with("/repeat/"));
        let stored = key.and_then(|key| self.responses.get(key).cloned());
        let response = stored.unwrap_or_else(|| self.execute(BusinessEffect::of(content)));
        self.responses.extend(key.map(|key| (key.to_owned(), response.clone())));
        (response, if is_slow { SLOW_RESPONSE_MS } else { self.random.random_range(RESPONSE_MS) })
    }
}

/// Bank that listens until the test ends. Clones share its data.
#[derive(Clone)]
pub(super) struct EffectBank {
    pub(super) address: SocketAddr,
    books: Arc<Mutex<BankBooks>>,
}

impl EffectBank {
    pub(super) async fn open(seed: u64, has_timeouts: bool) -> Self {
        let books = BankBooks {
            executions: Executions::new(),
            responses: BTreeMap::new(),
            booked_by_hand: BTreeSet::new(),
            random: StdRng::seed_from_u64(seed),
            has_timeouts,
        };
        let bank = Self { address: own_address(), books: Arc::new(Mutex::new(books)) };
        let listener = TcpListener::bind(bank.address).await.expect("the address is free");
        let routes =
            Router::new().route("/{kind}/{action}/{revision}", post(respond)).with_state(bank.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        bank
    }

    fn books(&self) -> MutexGuard<'_, BankBooks> {
        self.books.lock().expect("the bank has not panicked")
    }

    /// Returns the executions for one shop.
    pub(super) fn executions(&self, shop: &str) -> Executions {
        let mut executions = self.books().executions.clone();
        executions.retain(|effect, _| effect.shop == shop);
        executions
    }

    /// Returns the number of different effects so far.
    pub(super) fn effects(&self) -> usize {
        self.books().executions.len()
    }

    /// Returns the outcome of a call for an operator. If the call has not arrived, nobody can promise that it never will.
    /// So the effect is booked now, and the bank takes one later call for the missing one.
    pub(super) fn settle(&self, effect: BusinessEffect) -> (u16, String) {
        let mut books = self.books();
        if let Some(receipts) = books.executions.get(&effect) {
            return (200, receipts[0].clone());
        }
        let response = books.execute(effect.clone());
        books.booked_by_hand.insert(effect);
        response
    }
}

async fn respond(
    State(bank): State<EffectBank>,
    headers: HeaderMap,
    content: String,
) -> (StatusCode, String) {
    let key = headers.get("idempotency-key").map(|key| key.to_str().expect("a key is text"));
    let ((status, body), milliseconds) = bank.books().respond(key, &content);
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
    (StatusCode::from_u16(status).expect("a status"), body)
}
