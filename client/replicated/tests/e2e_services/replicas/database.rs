//! Tests of steps in a database that refuses transactions temporarily.

use super::client::HttpClient;
use crate::harness::{ServerCluster, own_address};
use futures::future::join_all;
use oarlock_atomic::Resource;
use oarlock_atomic::postgres::Postgres;
use oarlock_replicated::sql::Step;
use oarlock_replicated::{Ctx, Result, Service};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio_postgres::NoTls;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_deadlock_is_no_answer() {
    let Some(server) = oarlock_test_databases::postgres(&[("deadlock_timeout", "100ms")]) else { return };
    let cluster = ServerCluster::start().await;
    let url: Arc<str> = server.url().into();
    let connect = async |url: Arc<str>| {
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        tokio::spawn(connection);
        Result::<_>::Ok(client)
    };
    Postgres::new(&url).expect("a URL").init().await.expect("it can make its table");
    let client = connect(url.clone()).await.expect("it listens");
    let tables =
        "CREATE TABLE stock (id int PRIMARY KEY, count int); INSERT INTO stock VALUES (1, 0), (2, 0)";
    client.batch_execute(tables).await.expect("valid");
    let attempts = Arc::new(AtomicU32::new(0));
    let (counted, to) = (attempts.clone(), url.clone());
    // Changes two rows, in an order that the request chooses.
    let handler = move |ctx: Ctx, rows: [i32; 2]| {
        let (attempts, url) = (counted.clone(), to.clone());
        async move {
            attempts.fetch_add(1, Relaxed);
            let mut client = connect(url).await?;
            let step: Step<_, String> = ctx.transact("stock", client.transaction().await?).await?;
            let Step::Open(work) = step else { return Ok("before") };
            for row in rows {
                work.execute("UPDATE stock SET count = count + 1 WHERE id = $1", &[&row]).await?;
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            work.commit("now").await
        }
    };
    let shop = Service::new(&cluster.session().await, "shop").handler("take", handler);
    let shop = shop.listen(own_address().to_string()).start().await.expect("it can start");
    let take = async |key: &str, rows: &str| {
        HttpClient::new().reply(&[shop.address()], &format!("/take/{key}"), "1", rows).await
    };
    let replies = join_all([take("anna", "[1,2]"), take("berta", "[2,1]")]).await;
    assert!(replies.iter().all(|(status, _)| *status == 200), "{replies:?}");
    assert!(attempts.load(Relaxed) > 2, "there was no deadlock");
    let count: i64 = client.query_one("SELECT sum(count) FROM stock", &[]).await.expect("valid").get(0);
    assert_eq!(count, 4);
}
