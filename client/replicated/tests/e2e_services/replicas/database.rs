//! Tests of steps in PostgreSQL: each takes effect once, whatever interrupts it.

use super::client::HttpClient;
use crate::harness::{ServerCluster, own_address};
use futures::future::{join_all, pending};
use oarlock_atomic::Resource;
use oarlock_atomic::postgres::Postgres;
use oarlock_replicated::operator::ServiceOperator;
use oarlock_replicated::service::Running;
use oarlock_replicated::sql::Step;
use oarlock_replicated::{Backend, Ctx, Failed, Request, Result, Service};
use oarlock_test_cluster::eventually;
use oarlock_test_databases::Server;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::block_in_place;
use tokio_postgres::{Client, NoTls};

const INCREMENT: &str = "UPDATE stock SET count = count + 1 WHERE id = $1";
/// Settings with which a commit waits for ever after it has taken effect, if its transaction asks for that.
const ABSENT_STANDBY: [(&str, &str); 2] =
    [("synchronous_standby_names", "absent"), ("synchronous_commit", "local")];
/// Ends the connection of such a commit.
const CUT_COMMIT: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

type Mode = fn(Service) -> Service;
const MODES: [Mode; 3] = [|shop| shop, Service::interleaved, |shop| shop.speculate(false)];

/// Database with two counts, and a cluster.
struct Stock {
    server: Server,
    cluster: ServerCluster,
}

impl Stock {
    async fn start(settings: &[(&str, &str)]) -> Option<Arc<Self>> {
        let server = oarlock_test_databases::postgres(settings)?;
        Postgres::new(&server.url()).expect("a URL").init().await.expect("it can make its table");
        let stock = Arc::new(Self { server, cluster: ServerCluster::start().await });
        let tables =
            "CREATE TABLE stock (id int PRIMARY KEY, count int); INSERT INTO stock VALUES (1, 0), (2, 0)";
        stock.connect().await.batch_execute(tables).await.expect("valid");
        Some(stock)
    }

    async fn connect(&self) -> Client {
        let (client, connection) =
            tokio_postgres::connect(&self.server.url(), NoTls).await.expect("it listens");
        tokio::spawn(connection);
        client
    }

    async fn sum(&self) -> i64 {
        self.connect().await.query_one("SELECT sum(count) FROM stock", &[]).await.expect("valid").get(0)
    }

    /// Makes a step that raises the first count, and then executes the statement `then`.
    async fn increment(&self, ctx: &Ctx, then: &str) -> Result<()> {
        let mut client = self.connect().await;
        let Step::Open(work) = ctx.transact::<_, ()>("stock", client.transaction().await?).await? else {
            return Ok(());
        };
        work.execute(INCREMENT, &[&1]).await?;
        work.batch_execute(then).await?;
        work.commit(()).await
    }

    /// Makes a step that raises the second count. Its result consists of quotes, which take two bytes each as JSON, and
    /// four in the journal.
    async fn increment_with_quotes(&self, ctx: &Ctx, quotes: i32) -> Result<()> {
        let mut client = self.connect().await;
        if let Step::Open(work) = ctx.transact::<_, String>("stock", client.transaction().await?).await? {
            work.execute(INCREMENT, &[&2]).await?;
            work.commit("\"".repeat(quotes as usize)).await?;
        }
        Ok(())
    }

    /// Begins a step in a transaction whose connection has broken.
    async fn begin_without_connection(&self, ctx: &Ctx) -> Result<()> {
        let mut client = self.connect().await;
        let broken = client.transaction().await?;
        broken.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await.expect_err("it ends");
        ctx.transact::<_, ()>("stock", broken).await.map(drop)
    }

    /// Starts a replica. Its handler gets the number in the request.
    async fn replica<F: Future<Output = Result<()>> + Send + 'static>(
        self: &Arc<Self>,
        mode: Mode,
        handler: impl Fn(Arc<Self>, Ctx, i32) -> F + Send + Sync + 'static,
    ) -> Running {
        // A handler may outlive its test, and must not keep the servers running.
        let stock = Arc::downgrade(self);
        let handler = move |ctx, number| handler(stock.upgrade().expect("the test runs"), ctx, number);
        let shop = mode(Service::new(&self.cluster.session().await, "shop")).handler("take", handler);
        shop.listen(own_address().to_string()).start().await.expect("it can start")
    }
}

/// Sends a request with a key of its own until there is a reply, and returns the status.
async fn take(shop: &Running, number: i32) -> u16 {
    HttpClient::new().reply(&[shop.address()], &format!("/take/{number}"), "1", &number.to_string()).await.0
}

/// Sends a request, and stops the replica when its handler has got to `reached`.
async fn interrupt(shop: Running, number: i32, reached: &Notify) {
    tokio::select! {
        status = take(&shop, number) => panic!("the handler has ended with status {status}"),
        () = reached.notified() => shop.stop().await.expect("the cluster serves"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_deadlock_is_no_answer() {
    let Some(stock) = Stock::start(&[("deadlock_timeout", "100ms")]).await else { return };
    let attempts = watch::Sender::new(0);
    let counted = attempts.clone();
    // Changes both rows, and the request chooses the first.
    let handler = move |stock: Arc<Stock>, ctx: Ctx, first: i32| {
        let attempts = counted.clone();
        async move {
            let mut client = stock.connect().await;
            let step: Step<_, ()> = ctx.transact("stock", client.transaction().await?).await?;
            let Step::Open(work) = step else { return Ok(()) };
            work.execute(INCREMENT, &[&first]).await?;
            // The deadlock needs both requests to hold their first row.
            attempts.send_modify(|count| *count += 1);
            attempts.subscribe().wait_for(|count| *count >= 2).await.expect("the sender lives");
            work.execute(INCREMENT, &[&(3 - first)]).await?;
            work.commit(()).await
        }
    };
    let shop = stock.replica(|shop| shop, handler).await;

    assert_eq!(join_all([take(&shop, 1), take(&shop, 2)]).await, [200, 200]);
    assert!(*attempts.borrow() > 2, "there was no deadlock");
    assert_eq!(stock.sum().await, 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_step_around_another_one_can_run_again() {
    let Some(stock) = Stock::start(&[]).await else { return };
    for (number, mode) in (1..).zip(MODES) {
        let is_first = Arc::new(AtomicBool::new(true));
        let handler = move |stock: Arc<Stock>, ctx: Ctx, _| {
            let is_first = is_first.swap(false, Relaxed);
            async move {
                let mut client = stock.connect().await;
                let step: Step<_, ()> = ctx.transact("outer", client.transaction().await?).await?;
                let Step::Open(work) = step else { panic!("it was never committed") };
                work.execute(INCREMENT, &[&2]).await?;
                stock.increment(&ctx, "").await?;
                if is_first { Err(Failed::again("not yet")) } else { work.commit(()).await }
            }
        };
        let shop = stock.replica(mode, handler).await;

        assert_eq!((take(&shop, number).await, stock.sum().await), (200, 2 * i64::from(number)));
        shop.stop().await.expect("the cluster serves");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_step_that_a_later_one_has_replaced_is_not_committed_by_the_next_replica() {
    let Some(stock) = Stock::start(&[]).await else { return };
    for (number, mode) in (1..).zip(MODES) {
        let reached = Arc::new(Notify::new());
        // Tries a second time after an error. The first replica has such an error, and stands still before its reply.
        let handler = |stands_still: Option<Arc<Notify>>| {
            move |stock: Arc<Stock>, ctx: Ctx, _| {
                let stands_still = stands_still.clone();
                async move {
                    let then = if stands_still.is_some() { "SELECT 1 / 0" } else { "" };
                    if stock.increment(&ctx, then).await.is_err() {
                        stock.increment(&ctx, "").await?;
                    }
                    let Some(reached) = stands_still else { return Ok(()) };
                    reached.notify_one();
                    pending().await
                }
            }
        };
        interrupt(stock.replica(mode, handler(Some(reached.clone()))).await, number, &reached).await;
        let next = stock.replica(mode, handler(None)).await;

        assert_eq!((take(&next, number).await, stock.sum().await), (200, i64::from(number)));
        next.stop().await.expect("the cluster serves");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_handler_cannot_repeat_a_commit_whose_response_is_lost() {
    let Some(stock) = Stock::start(&ABSENT_STANDBY).await else { return };
    let runs = AtomicU32::new(0);
    // Tries a second time after an error. The first run loses its response, and the second cannot read the receipt.
    let handler = move |stock: Arc<Stock>, ctx: Ctx, _| {
        let run = runs.fetch_add(1, Relaxed);
        async move {
            let first_try = if run == 1 {
                stock.begin_without_connection(&ctx).await
            } else {
                stock.increment(&ctx, "SET LOCAL synchronous_commit = on").await
            };
            if first_try.is_err() { stock.increment(&ctx, "").await } else { Ok(()) }
        }
    };
    let shop = stock.replica(|shop| shop, handler).await;

    let operator = stock.connect().await;
    let is_cut = async || operator.execute(CUT_COMMIT, &[]).await.expect("valid") > 0;
    let (status, _) = tokio::join!(take(&shop, 1), eventually("the commit waits", is_cut));
    assert_eq!((status, stock.sum().await), (200, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_former_owner_commits_nothing_that_its_successor_has_refused() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let reached = Arc::new(Notify::new());
    let (contexts, mut paused) = mpsc::channel(1);
    let notify = reached.clone();
    let end_of_test = watch::Sender::new(());
    let end = end_of_test.subscribe();
    let is_first = AtomicBool::new(true);
    // The first run gets the step's attempt into the journal. The second blocks its task, so that it does not notice the
    // loss of the key, as in a paused process.
    let pauses = move |stock: Arc<Stock>, ctx: Ctx, _| {
        if !is_first.swap(false, Relaxed) {
            contexts.try_send(ctx.clone()).expect("it gets here once");
            notify.notify_one();
            block_in_place(|| Handle::current().block_on(end.clone().changed()))
                .expect_err("nothing is sent");
        }
        async move {
            stock.increment(&ctx, "SELECT 1 / 0").await.expect_err("it divides by zero");
            Err(Failed::again("not yet"))
        }
    };
    interrupt(stock.replica(|shop| shop, pauses).await, 1, &reached).await;
    let former = paused.recv().await.expect("it has run");

    // The former owner goes on at the worst time: the request is still open, but its fate is decided.
    let refuses = move |stock: Arc<Stock>, ctx: Ctx, _| {
        let former = former.clone();
        async move {
            stock.increment(&ctx, "SELECT 1 / 0").await.expect_err("it divides by zero");
            stock.increment(&former, "").await.map_err(|_| Failed::new(409, "sold out"))
        }
    };
    let next = stock.replica(|shop| shop, refuses).await;
    assert_eq!((take(&next, 1).await, stock.sum().await), (409, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_task_that_outlives_its_run_neither_hangs_nor_disturbs_the_next() {
    let Some(stock) = Stock::start(&[]).await else { return };
    for (number, is_replaced) in [(1, false), (2, true)] {
        let first = Arc::new(OnceLock::new());
        let reached = Arc::new(Notify::new());
        let notify = reached.clone();
        // The first run ends after one step. The next one goes on with that context, and then with its own.
        let handler = move |stock: Arc<Stock>, ctx: Ctx, _| {
            let first = first.clone();
            let notify = notify.clone();
            async move {
                stock.increment(&ctx, "").await?;
                if first.set(ctx.clone()).is_ok() {
                    notify.notify_one();
                    return if is_replaced { pending().await } else { Err(Failed::again("not yet")) };
                }
                for _ in 0..2 {
                    stock
                        .increment(first.get().expect("it is set"), "")
                        .await
                        .expect_err("its run has ended");
                }
                stock.increment(&ctx, "").await
            }
        };
        if is_replaced {
            interrupt(stock.replica(|shop| shop, handler.clone()).await, number, &reached).await;
        }
        let shop = stock.replica(|shop| shop, handler).await;

        assert_eq!((take(&shop, number).await, stock.sum().await), (200, 2 * i64::from(number)));
        shop.stop().await.expect("the cluster serves");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_call_after_a_broken_connection_does_not_block_the_step() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let is_first = AtomicBool::new(true);
    let handler = move |stock: Arc<Stock>, ctx: Ctx, _| {
        let is_first = is_first.swap(false, Relaxed);
        async move {
            if is_first {
                stock.begin_without_connection(&ctx).await.expect_err("it is broken");
                ctx.call("alerts", Request::post("/", &"the database is down")).await?;
            }
            stock.increment(&ctx, "").await
        }
    };
    let with_alerts: Mode =
        |shop| shop.backend("alerts", Backend::idempotent(format!("http://{}", own_address())));
    let shop = stock.replica(with_alerts, handler).await;

    assert_eq!((take(&shop, 1).await, stock.sum().await), (200, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_handler_cannot_repeat_a_commit_that_it_has_cancelled() {
    let Some(stock) = Stock::start(&ABSENT_STANDBY).await else { return };
    // Gives up waiting for its commit when that has taken effect, and tries a second time.
    let handler = |stock: Arc<Stock>, ctx: Ctx, _| async move {
        let operator = stock.connect().await;
        let waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        let commit_waits = async { while operator.execute(waiting, &[]).await.expect("valid") == 0 {} };
        tokio::select! {
            done = stock.increment(&ctx, "SET LOCAL synchronous_commit = on") => return done,
            () = commit_waits => {}
        }
        // A task, because the run may end here.
        let cut = tokio::spawn(async move { operator.execute(CUT_COMMIT, &[]).await });
        cut.await?.expect("valid");
        stock.increment(&ctx, "").await
    };
    let shop = stock.replica(|shop| shop, handler).await;

    assert_eq!((take(&shop, 1).await, stock.sum().await), (200, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_handler_cannot_repeat_a_step_whose_result_it_cannot_read() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let runs = AtomicU32::new(0);
    // The second run expects another type, and tries a second time after the error.
    let handler = move |stock: Arc<Stock>, ctx: Ctx, _| {
        let run = runs.fetch_add(1, Relaxed);
        async move {
            let mut client = stock.connect().await;
            if run == 1 {
                assert!(ctx.transact::<_, u8>("stock", client.transaction().await?).await.is_err());
            }
            stock.increment(&ctx, "").await?;
            if run == 0 { Err(Failed::again("not yet")) } else { Ok(()) }
        }
    };
    let shop = stock.replica(|shop| shop, handler).await;

    assert_eq!((take(&shop, 1).await, stock.sum().await), (200, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a quiet machine"]
async fn a_step_of_a_failing_request_outlasts_its_receipt() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let operator = ServiceOperator::new(&stock.cluster.client, "shop", None);
    // Progress must show sooner than a changed reason, which takes a minute.
    let until_listed = async |reason: &str| {
        let is_listed = async || {
            operator.requests().await.expect("it answers").iter().any(|open| open.reason.contains(reason))
        };
        let took = eventually(reason, is_listed).await;
        assert!(took < Duration::from_secs(45), "{reason} was listed after {took:?}");
    };
    let absent_shim: Mode = |shop| shop.backend("bank", Backend::shim(format!("http://{}", own_address())));

    // Without a backend, the whole handler is tried again. With an absent shim, only its call is.
    for (number, mode) in (1..).zip(MODES.into_iter().chain([absent_shim])) {
        let (open, is_open) = watch::channel(false);
        let fails = move |stock: Arc<Stock>, ctx: Ctx, _| {
            let is_open = *is_open.borrow();
            async move {
                if !is_open {
                    return Err(Failed::again("closed"));
                }
                stock.increment(&ctx, "").await?;
                ctx.call("bank", Request::post("/", &1)).await?;
                Ok(())
            }
        };
        let reached = Notify::new();
        let progress = async {
            until_listed("closed").await;
            open.send_replace(true);
            until_listed("bank").await;
            reached.notify_one();
        };
        let shop = stock.replica(mode, fails).await;
        tokio::join!(interrupt(shop, number, &reached), progress);

        stock.connect().await.batch_execute("DELETE FROM oarlock_receipts").await.expect("valid");
        let next = stock.replica(mode, |stock, ctx, _| async move { stock.increment(&ctx, "").await }).await;
        assert_eq!((take(&next, number).await, stock.sum().await), (200, i64::from(number)));
        next.stop().await.expect("the cluster serves");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_late_voter_does_not_repeat_a_step_whose_receipt_is_gone() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let (purge, is_purged) = watch::channel(false);
    let (count, mut runs) = watch::channel(0);
    let mut replicas = Vec::new();
    for number in 0..3 {
        let is_purged = is_purged.clone();
        let count = count.clone();
        let handler = move |stock: Arc<Stock>, ctx: Ctx, _| {
            let mut is_purged = is_purged.clone();
            let count = count.clone();
            async move {
                if number == 2 {
                    is_purged.wait_for(|is_purged| *is_purged).await?;
                }
                stock.increment(&ctx, "").await?;
                count.send_modify(|count| *count += 1);
                // The request can end only with the late voter.
                if *is_purged.borrow() && number > 0 { Ok(()) } else { Err(Failed::again("not yet")) }
            }
        };
        replicas.push(stock.replica(|shop| shop.vote(3), handler).await);
    }

    // A voter gets its result only from the journal.
    let purged = async {
        runs.wait_for(|runs| *runs > 1).await.expect("the sender lives");
        stock.connect().await.batch_execute("DELETE FROM oarlock_receipts").await.expect("valid");
        purge.send_replace(true);
    };
    let (status, ()) = tokio::join!(take(&replicas[1], 1), purged);
    assert_eq!((status, stock.sum().await), (200, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_result_that_is_too_large_for_the_journal_is_not_committed() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let handler =
        |stock: Arc<Stock>, ctx: Ctx, quotes| async move { stock.increment_with_quotes(&ctx, quotes).await };
    let shop = stock.replica(|shop| shop, handler).await;

    assert_eq!((take(&shop, 600_000).await, stock.sum().await), (500, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn the_limit_of_a_result_does_not_count_the_escapes_of_the_journal() {
    let Some(stock) = Stock::start(&[]).await else { return };
    let handler = |stock: Arc<Stock>, ctx: Ctx, quotes| async move {
        stock.increment_with_quotes(&ctx, quotes).await?;
        stock.increment(&ctx, "").await
    };
    let shop = stock.replica(|shop| shop, handler).await;

    assert_eq!((take(&shop, 760_000).await, stock.sum().await), (500, 0));
    assert_eq!((take(&shop, 400_000).await, stock.sum().await), (200, 2));
}
