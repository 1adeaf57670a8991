//! Bank that supports `Idempotency-Key`, and answers payments only when the test lets it.

use crate::replicas::called::serve;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::routing::post;
use oarlock_test_cluster::eventually;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// Bank with the routes `/pay/CUSTOMER` and `/check`. Clones share its data.
#[derive(Clone, Default)]
pub(super) struct SlowBank {
    /// Idempotency keys of the payments, by customer.
    payments: Arc<Mutex<BTreeMap<String, BTreeSet<String>>>>,
    answers: watch::Sender<bool>,
}

impl SlowBank {
    /// Starts a bank, and returns it with its URL.
    pub(super) async fn open() -> (Self, String) {
        let bank = Self::default();
        let routes = Router::new().route("/pay/{customer}", post(pay)).route("/check", post(async || "fine"));
        (bank.clone(), serve(routes.with_state(bank)).await)
    }

    /// Returns how often a customer has paid.
    pub(super) fn payments(&self, customer: &str) -> usize {
        self.payments.lock().expect("whole").get(customer).map_or(0, BTreeSet::len)
    }

    pub(super) async fn wait_for_payment(&self, customer: &str) {
        eventually("the bank has the payment", async || self.payments(customer) > 0).await;
    }

    /// Answers the payments that wait, and all later ones.
    pub(super) fn answer(&self) {
        self.answers.send_replace(true);
    }
}

async fn pay(State(bank): State<SlowBank>, Path(customer): Path<String>, headers: HeaderMap) -> &'static str {
    let key = headers["idempotency-key"].to_str().expect("ASCII").to_owned();
    bank.payments.lock().expect("whole").entry(customer).or_default().insert(key);
    bank.answers.subscribe().wait_for(|answers| *answers).await.expect("the bank lives");
    "paid"
}
