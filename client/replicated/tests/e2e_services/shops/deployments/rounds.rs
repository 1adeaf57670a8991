//! The life of one shop, in rounds. In each round, customers order while handlers are deployed. Then the customers stay
//! away, and every order must end as soon as a handler runs that fits its journal.

use super::handlers::{HandlerGenerator, describe};
use super::operator::{journals, work};
use super::orders::ShopOrders;
use super::replicas::{Rollout, ShopReplicas, step_kinds};
use super::{DeploymentRun, SHOPS};
use crate::shops::launcher::{HandlerVersions, ShopStep};
use futures::future::join_all;
use oarlock_replicated::operator::ServiceOperator;
use oarlock_test_cluster::{Polling, eventually};
use rand::Rng;
use rand::rngs::StdRng;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Number of customers of a shop at a time.
const CUSTOMERS: usize = 3;
/// Least and greatest number of deployments in a round. The least holds however slow the machine is.
const DEPLOYMENTS_MIN: usize = 2;
const DEPLOYMENTS_MAX: usize = 10;

struct DeployedShop<'a> {
    run: &'a DeploymentRun,
    name: &'static str,
    random: StdRng,
    generator: HandlerGenerator,
    replicas: ShopReplicas<'a>,
    /// Deployments of this round, the oldest first.
    history: Vec<HandlerVersions>,
    /// Every handler that was deployed in any round.
    handlers: Vec<Vec<ShopStep>>,
}

/// Runs the shop with this index in [`SHOPS`] until the time is over, and checks its orders.
pub(super) async fn run_shop(run: &DeploymentRun, index: usize) {
    let (name, language) = SHOPS[index];
    let mut random = run.random(index);
    let mut generator = HandlerGenerator::new(step_kinds(run, language));
    let first = if run.earlier.is_some() { generator.with_all_kinds() } else { generator.first(&mut random) };
    run.note("start", format!("{name}: {}", describe(&first)));
    let handlers = first.values().cloned().collect();
    let replicas = ShopReplicas::start(run, name, language, first);
    let orders = ShopOrders::new(run, name, replicas.addresses());
    let mut shop = DeployedShop { run, name, random, generator, replicas, history: Vec::new(), handlers };

    loop {
        shop.deploy_under_load(&orders).await;
        shop.finish_all_requests().await;
        orders.fetch_missing_replies().await;
        orders.check(&shop.handlers).await;
        run.note("end of a round", format!("{name} has replied to all {} orders", orders.replied()));
        if run.is_time_over() {
            return;
        }
    }
}

impl DeployedShop<'_> {
    /// Serves customers during some deployments, and returns when the last customer has left.
    async fn deploy_under_load(&mut self, orders: &ShopOrders<'_>) {
        let is_open = Cell::new(true);
        let present = Cell::new(CUSTOMERS);
        let customers = (0..CUSTOMERS).map(async |_| {
            while is_open.get() {
                orders.serve_customer().await;
            }
            present.set(present.get() - 1);
        });

        let deployments = async {
            self.deploy_repeatedly(orders).await;
            is_open.set(false);
            // Each customer has a limit of its own, and says what it waits for.
            while present.get() > 0 {
                self.supervise_until(Instant::now()).await;
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::join!(join_all(customers), deployments);
    }

    async fn deploy_repeatedly(&mut self, orders: &ShopOrders<'_>) {
        self.history = vec![self.replicas.versions().clone()];
        self.replicas.supervise().await;
        self.replicas.may_be_outvoted = false;
        // In half of the rounds of voters, each change has a new version. No voter may stop then.
        let always_has_new_version = self.run.voters.is_some() && self.random.random();

        let mut previous = Instant::now();
        for number in 1..=DEPLOYMENTS_MAX {
            // On a busy machine, replicas could be replaced faster than they start.
            let replied = orders.replied();
            eventually(&format!("{} replies to an order", self.name), async || {
                self.replicas.supervise().await;
                orders.replied() > replied
            })
            .await;
            orders.check(&self.handlers).await;

            let kill_after = self.run.period.mul_f64(self.random.random());
            if self.random.random_ratio(2, 3) {
                self.supervise_until(previous + kill_after).await;
                self.replicas.kill_one(&mut self.random).await;
            }
            self.supervise_until(previous + self.run.period).await;

            previous = Instant::now();
            match &self.run.earlier {
                Some(earlier) => self.replicas.switch_release(&mut self.random, earlier).await,
                None => self.deploy_next(always_has_new_version).await,
            }
            if number >= DEPLOYMENTS_MIN && self.run.is_time_over() {
                return;
            }
        }
    }

    async fn supervise_until(&mut self, end: Instant) {
        loop {
            self.replicas.supervise().await;
            tokio::select! {
                () = sleep_until(end) => return,
                () = sleep(Duration::from_millis(200)) => {}
            }
        }
    }

    /// Deploys a changed handler, or rolls the last deployment back.
    async fn deploy_next(&mut self, always_has_new_version: bool) {
        let (change, next) = match self.history.as_slice() {
            [.., previous, _] if self.random.random_ratio(1, 3) => ("roll back", previous.clone()),
            _ => {
                let has_new_version = always_has_new_version || self.random.random_ratio(1, 3);
                self.replicas.may_be_outvoted |= self.run.voters.is_some() && !has_new_version;
                self.generator.change(&mut self.random, self.replicas.versions(), has_new_version)
            }
        };
        let rollout = self.replicas.choose_rollout(&mut self.random, &next);
        self.run.note(
            &format!("deployment: {change}"),
            format!("{}, {rollout:?}: {}", self.name, describe(&next)),
        );
        self.run.count(&format!("rollout: {rollout:?}"));

        self.handlers.extend(next.values().cloned());
        self.history.push(next.clone());
        self.replicas.deploy(next, rollout).await;
        // No replica has started, which would have retried the requests that are set aside.
        if matches!(rollout, Rollout::ProgramsOnly) {
            work(self.run, &["retry", "--all"]).await;
        }
    }

    /// Deploys, for each request that is still open, a handler of this round that fits its journal.
    async fn finish_all_requests(&mut self) {
        let operator = ServiceOperator::new(&self.run.client, self.name, None);
        let mut polling = Polling::start();
        // Handler that all replicas have started with, as their only version.
        let mut running: Option<Vec<ShopStep>> = None;
        loop {
            self.replicas.supervise().await;
            let open = operator.requests().await;
            let journals = journals(self.run, self.name).await;
            if let (Ok(open), Ok(journals)) = (&open, &journals) {
                if open.is_empty() {
                    return;
                }

                // A request that does not fit holds up the later ones of its customer. All others must end first.
                let fits = |steps: &Vec<ShopStep>, order: &str| journals[order].fit(steps);
                let misfits: Vec<&String> = journals
                    .keys()
                    .filter(|order| !running.as_ref().is_some_and(|steps| fits(steps, order)))
                    .collect();
                let is_held =
                    |customer: &str| misfits.iter().any(|order| journals[*order].customer == customer);
                if let Some(order) = misfits.first()
                    && (running.is_none() || open.iter().all(|request| is_held(&request.key)))
                {
                    let found = self.history.iter().rev().flatten().find(|(_, steps)| fits(steps, order));
                    let (version, steps) = found.unwrap_or_else(|| {
                        panic!("no handler fits {} {order}: {:?}", self.name, journals[*order])
                    });
                    let next = HandlerVersions::from([(*version, steps.clone())]);
                    running = Some(steps.clone());

                    self.run.note(
                        "deployment for an open order",
                        format!("{} {order}: {}", self.name, describe(&next)),
                    );
                    self.replicas.deploy(next, Rollout::AllAtOnce).await;
                    polling = Polling::start();
                }
            }
            let describe_state =
                || format!("{} runs {running:?}, but leaves open {open:#?} {journals:#?}", self.name);
            sleep(polling.next_pause(describe_state)).await;
        }
    }
}
