//! Commands with which an operator intervenes in the keys, locks, shards, services and work of applications.

use super::HeldLevelOperator;

/// Exit code of `false`.
const FAILED: i32 = 1;
const NOT_FOUND: i32 = 3;

/// Returns the first cell in the last row of a table.
fn last_id(table: &str) -> &str {
    table.lines().last().and_then(|row| row.split_whitespace().next()).expect("the table has a row")
}

fn has_rows(table: &str) -> bool {
    table.lines().count() > 1
}

pub fn repair_keys(operator: &mut HeldLevelOperator) {
    operator.run("put /config/limit 8");
    let revision = operator.json("get /config/limit")["mod_revision"].to_string();
    let exported = operator.run("export /config/");
    operator.write_file("config.json", &exported);

    operator.run_all(&["delete --prefix /config/", "history /config/limit", "ls /config/"]);
    operator.run(&format!("restore /config/ --revision {revision} --yes"));
    assert_eq!(operator.run("get /config/limit"), "8");
    operator.run("import config.json --prefix /copy/");
}

pub async fn end_holds(operator: &mut HeldLevelOperator) {
    let _owner = operator.start("session open --ttl 1h");
    let sessions = operator.wait_for("session ls", has_rows).await;
    operator.run(&format!("session get {}", last_id(&sessions)));
    operator.run(&format!("session close {}", last_id(&sessions)));

    let _holder = operator.start("lock report --ttl 1h");
    let claims = operator.wait_for("lock why report", |claims| claims.contains("holds")).await;
    let claim = claims.split_whitespace().find(|word| word.contains('/')).expect("the holder has a claim");
    operator.run_all(&["lock ls", "lock ask report"]);
    operator.run(&format!("lock revoke report {claim}"));

    let _leader = operator.start("elect run billing first --ttl 1h");
    operator.retry("elect leader billing").await;
    operator.run("elect ls billing");
}

pub async fn move_shards(operator: &mut HeldLevelOperator) {
    operator.run_all(&["pool create carts", "pool add carts one two", "pool policy carts --moves-max 4"]);
    let _first = operator.start("pool join carts --instance first --ttl 1h");
    operator.wait_for("pool routes carts", |routes| routes.matches("first").count() >= 2).await;

    // The pause keeps both shards at the first instance until the operator moves one.
    operator.run("pool pause carts 10m");
    let _second = operator.start("pool join carts --instance second --ttl 1h");
    operator.wait_for("pool status carts", |status| status.contains("second")).await;
    operator.run_all(&[
        "pool ls",
        "pool plan carts",
        "pool explain carts one",
        "pool move carts one second",
        "pool force carts two",
        "pool pause carts 0s",
        "pool pin carts one second",
        "pool weights carts one=5",
        "pool cordon carts first",
        "pool activate carts first",
        "pool drain carts first",
        "pool remove carts two",
        "pool delete carts --force",
    ]);
}

pub async fn move_traffic(operator: &mut HeldLevelOperator) {
    let _instance = operator.start("service register web 1 --address 127.0.0.1");
    operator.wait_for("service resolve web", has_rows).await;
    operator.run_all(&["service ls", "service health web 1 draining", "service deregister web 1"]);

    let service = "[[service]]\nname = 'shop'\ninstance = '1'\ntarget = 'a'\naddress = '127.0.0.1'\n";
    operator.write_file("agent.toml", service);
    let _agent = operator.start("agent --config agent.toml");
    operator.retry("name point shop a").await;
    assert!(operator.run("name ls").contains("shop"));

    operator.write_file("drill.toml", "[[step]]\nrun = 'true'\n");
    operator.run_all(&["runbook run drill.toml", "runbook status drill"]);
}

pub async fn settle_work(operator: &mut HeldLevelOperator) {
    operator.run_all(&["queue put /mails hello", "queue stats /mails"]);
    for verb in ["revive", "discard"] {
        operator.run_expecting(FAILED, "queue run /mails --attempts 1 -- false");
        let dead = operator.run("queue ls /mails --dead");
        operator.run(&format!("queue {verb} /mails {}", last_id(&dead)));
    }

    operator.run_all(&["barrier raise /release", "barrier lift /release"]);
    let _waiter = operator.start("barrier enter /start --size 2");
    let waiters = operator.wait_for("barrier ls /start", has_rows).await;
    operator.run(&format!("barrier leave /start {}", last_id(&waiters)));

    // No service runs, so the cluster answers that there is no such work.
    operator.run_all(&["work", "shim unknown"]);
    operator.run_expecting(NOT_FOUND, "work settle call/bank/keys/order-7 --not-executed");
    operator.run_expecting(NOT_FOUND, "work retry request/shop/anna/order-7");
    operator.run_expecting(NOT_FOUND, "work end request/shop/anna/order-7 --error closed");
    operator.run_expecting(NOT_FOUND, "shim settle bank keys/order-7 --not-executed");
}
