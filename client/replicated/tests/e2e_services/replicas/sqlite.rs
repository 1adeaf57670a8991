//! Test of a step in SQLite, from a file without Oarlock's table.

use super::client::HttpClient;
use crate::harness::{ServerCluster, own_address, program};
use oarlock_replicated::operator::ServiceOperator;
use oarlock_replicated::sql::Step;
use oarlock_replicated::{Ctx, Result, Service};
use oarlock_test_cluster::{binary, eventually};
use rusqlite::Connection;
use std::path::PathBuf;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

async fn pay(ctx: Ctx, path: PathBuf) -> Result<usize> {
    let step = async move || {
        let mut file = Connection::open(path)?;
        let work = match ctx.transact("till", file.transaction()?).await? {
            Step::Done(rows) => return Ok(rows),
            Step::Open(work) => work,
        };
        let rows = work.execute("INSERT INTO paid VALUES (1)", [])?;
        work.commit(rows).await
    };
    spawn_blocking(move || Handle::current().block_on(step())).await?
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_waits_until_an_operator_has_created_the_receipts() {
    let cluster = ServerCluster::start().await;
    let files = tempfile::tempdir().expect("temporary files can be written");
    let path = files.path().join("till.db");
    let file = Connection::open(&path).expect("it is created");
    file.execute_batch("CREATE TABLE paid (n int)").expect("valid");
    let resource = format!("--resource=till=sqlite:{}", path.display());

    let absent = format!("--resource=later=sqlite:{}", files.path().join("later.db").display());
    let init = async |resources: &[&str]| {
        program(binary("oarlock"))
            .args(["atomic", "init"])
            .args(resources)
            .output()
            .await
            .expect("it can be run")
    };

    let shop =
        Service::new(&cluster.session().await, "shop").handler("pay", move |ctx, ()| pay(ctx, path.clone()));
    let shop = shop.listen(own_address().to_string()).start().await.expect("it can start");
    let operator = ServiceOperator::new(&cluster.client, "shop", None);
    let repair = async {
        eventually("the request is listed with its reason", async || {
            let requests = operator.requests().await.expect("Oarlock answers");
            requests.iter().any(|request| request.reason.contains("oarlock_receipts"))
        })
        .await;
        assert!(!init(&[&absent]).await.status.success());

        // A file that its program creates later does not fail the others.
        let ran = init(&[&absent, &resource]).await;
        assert!(ran.status.success() && ran.stdout.starts_with(b"till is ready"), "{ran:?}");
        assert!(String::from_utf8_lossy(&ran.stderr).contains("later.db"), "{ran:?}");
    };

    let client = HttpClient::new();
    let replicas = [shop.address()];
    let (reply, ()) = tokio::join!(client.reply(&replicas, "/pay/anna", "1", "null"), repair);
    assert_eq!(reply, (200, "1".to_owned()));
    assert_eq!(file.query_row("SELECT count(*) FROM paid", [], |row| row.get(0)), Ok(1));
}
