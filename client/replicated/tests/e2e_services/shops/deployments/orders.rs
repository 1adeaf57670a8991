//! Customers of a shop, and the checks of their orders:
//!
//! * Each business effect of an order happens at most once.
//! * Each reply is true. It has the steps of a handler that was deployed, and all effects of the order. Each of its
//!   responses is the bank's or the database's own.
//! * The orders of a customer end in the order in which they were stored.

use super::DeploymentRun;
use super::bank::{BusinessEffect, DECLINED, Executions};
use crate::harness::{request, send};
use crate::shops::launcher::{OrderReply, ShopStep};
use http::Method;
use oarlock_test_cluster::{Polling, finished};
use rand::seq::IndexedRandom;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Number of orders of each customer. The second one waits behind the first.
const ORDERS_PER_CUSTOMER: u64 = 2;

/// Order of a customer, who is the key of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CustomerOrder {
    customer: u64,
    /// Position among the customer's orders, from 1.
    number: u64,
}

impl CustomerOrder {
    fn id(self) -> String {
        format!("{}-{}", self.customer, self.number)
    }
}

/// Statuses at which a client stops repeating its request.
#[derive(Clone, Copy)]
enum RepeatUntil {
    Stored,
    RepliedOrSetAside,
    Replied,
}

/// Orders of one shop.
pub(super) struct ShopOrders<'a> {
    run: &'a DeploymentRun,
    shop: &'static str,
    replicas: Vec<SocketAddr>,
    customers: Cell<u64>,
    /// Each order that was sent, and its reply if it has arrived.
    replies: RefCell<BTreeMap<CustomerOrder, Option<OrderReply>>>,
}

impl<'a> ShopOrders<'a> {
    pub(super) fn new(run: &'a DeploymentRun, shop: &'static str, replicas: Vec<SocketAddr>) -> Self {
        Self { run, shop, replicas, customers: Cell::new(0), replies: RefCell::default() }
    }

    /// Returns the number of orders that have a reply.
    pub(super) fn replied(&self) -> usize {
        self.replies.borrow().values().flatten().count()
    }

    /// Lets a new customer order, and wait for the replies. A customer whose order is set aside leaves without them.
    pub(super) async fn serve_customer(&self) {
        let customer = self.customers.replace(self.customers.get() + 1);
        let orders = (1..=ORDERS_PER_CUSTOMER).map(|number| CustomerOrder { customer, number });
        for order in orders.clone() {
            self.replies.borrow_mut().insert(order, None);
            self.repeat(order, RepeatUntil::Stored).await;
        }

        for order in orders {
            if self.repeat(order, RepeatUntil::RepliedOrSetAside).await != 200 {
                assert!(self.run.earlier.is_none(), "{} {order:?} is set aside without a change", self.shop);
                return self.run.count("order that was set aside");
            }
        }
    }

    /// Fetches the replies that are missing. All requests must have ended.
    pub(super) async fn fetch_missing_replies(&self) {
        let replies = self.replies.borrow().clone();
        for (order, _) in replies.into_iter().filter(|(_, reply)| reply.is_none()) {
            self.repeat(order, RepeatUntil::Replied).await;
        }
    }

    /// Sends an order to random replicas, and returns the last status.
    async fn repeat(&self, order: CustomerOrder, until: RepeatUntil) -> u16 {
        let (shop, id) = (self.shop, order.id());
        let path = format!("/checkout/{}", order.customer);
        let mut polling = Polling::start();
        loop {
            let to = *self.replicas.choose(&mut rand::rng()).expect("there are replicas");
            let request = request(to, Method::POST, &path, &[("idempotency-key", &id)], &format!("{id:?}"));
            let response = finished("a replica responds", send(request)).await;

            if let Ok(response) = &response {
                match (response.status.as_u16(), until) {
                    (200, _) => {
                        self.note_reply(order, serde_json::from_str(&response.body).expect("a reply"));
                        return 200;
                    }
                    (202, RepeatUntil::Stored) => return 202,
                    (409, RepeatUntil::Stored | RepeatUntil::RepliedOrSetAside) => return 409,
                    (202 | 409 | 421 | 503, _) => {}
                    _ => panic!("{shop} {id}: {response:?}"),
                }
            }
            tokio::time::sleep(polling.next_pause(|| format!("{shop} {id} has no reply: {response:?}")))
                .await;
        }
    }

    fn note_reply(&self, order: CustomerOrder, reply: OrderReply) {
        let earlier = self.replies.borrow_mut().insert(order, Some(reply.clone())).flatten();
        if let Some(earlier) = earlier {
            return assert_eq!(earlier, reply, "{} {order:?} has two replies", self.shop);
        }
        self.run.count("reply");
        if reply.1.iter().any(|(_, response)| response.is_none()) {
            self.run.count("reply with an unknown outcome");
        }
    }

    /// Checks all effects, and the replies so far. `handlers` has every handler that was deployed.
    pub(super) async fn check(&self, handlers: &[Vec<ShopStep>]) {
        // The replies are read first, so that the executions contain all of their effects.
        let replies = self.replies.borrow().clone();
        let executions = super::infrastructure::executions(self.run, self.shop).await;

        let twice = executions.iter().filter(|(_, receipts)| receipts.len() > 1);
        let mut faults: Vec<String> = twice.map(|found| format!("executed twice: {found:?}")).collect();
        for (order, reply) in &replies {
            if let Some(reply) = reply
                && let Err(fault) = self.check_reply(*order, reply, handlers, &executions)
            {
                faults.push(format!("{} {}: {fault}: {reply:?}", self.shop, order.id()));
            }
        }
        assert!(faults.is_empty(), "SHOPS_SEED={}\n{}", self.run.seed, faults.join("\n"));
    }

    fn check_reply(
        &self,
        order: CustomerOrder,
        (number, outcomes): &OrderReply,
        handlers: &[Vec<ShopStep>],
        executions: &Executions,
    ) -> Result<(), String> {
        if *number != order.number {
            return Err("it has another order's number".to_owned());
        }

        let effect_of = |path: &str| BusinessEffect::of(&format!("{path} {} {}", self.shop, order.id()));
        let mut is_declined = false;
        for (path, response) in outcomes {
            let effect = effect_of(path);
            // An unknown outcome is true in any case.
            let Some((status, body)) = response else { continue };
            is_declined = (*status, body.as_str()) == DECLINED && effect.is_declined();
            let receipts = executions.get(&effect);
            let is_executed = *status == 200 && receipts.is_some_and(|receipts| receipts.contains(body));
            if !is_declined && !is_executed {
                return Err(format!("the response to {path} is not true, whose receipts are {receipts:?}"));
            }
        }

        let first = BusinessEffect { shop: self.shop.to_owned(), order: order.id(), action: String::new() };
        let effects = executions.range(first..).map(|(effect, _)| effect);
        for effect in effects.take_while(|effect| effect.order == order.id()) {
            if outcomes.iter().all(|(path, _)| effect_of(path) != *effect) {
                return Err(format!("it hides the effect {:?}", effect.action));
            }
        }

        // A handler ends early only after a declined payment.
        let is_its_run = |steps: &Vec<ShopStep>| {
            let made = if is_declined { outcomes.len() } else { steps.len() };
            steps.iter().take(made).map(|step| &step.path).eq(outcomes.iter().map(|(path, _)| path))
        };
        if handlers.iter().any(is_its_run) { Ok(()) } else { Err("no handler has these steps".to_owned()) }
    }
}
