//! Tests the step that reconciles databases: its dry run, and the loss that it reports.

use super::{CONDITION, RunbookDirectory, status};
use oarlock_atomic::journal::JournalDatabase;
use oarlock_client::milliseconds::now_ms;
use oarlock_test_cluster::{Cluster, Oarlock};
use oarlock_test_databases::postgres;
use serde_json::json;
use tokio::task::block_in_place;

const RECONCILE: &str = "[[step]]\njournal = 'reconcile'\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn the_loss_has_its_upper_bound_first_and_is_nothing_only_with_a_proof() {
    let Some(server) = block_in_place(|| postgres(&[])) else { return };
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let directory = RunbookDirectory::new(RECONCILE);
    let agent = |url: &str| format!("[[resource]]\nname = 'orders'\nurl = '{url}'\n[journal]\n");
    let dry_run_fails = |cause: &str| {
        let refusal = directory.run(&oarlock, CONDITION, &["--dry-run"]).err;
        assert!(refusal.contains("line 2: the database orders") && refusal.contains(cause), "{refusal}");
    };
    directory.write("agent.toml", agent(&server.url().replace("oarlock@", "nobody@")));
    dry_run_fails("nobody");
    directory.write("agent.toml", agent(&server.url()));
    oarlock.text(&["atomic", "init", "--resource", &format!("orders={}", server.url())]);
    dry_run_fails("no marks");

    // The link failed a minute ago, so the cluster's copy of the marks is as old as the database.
    let database = JournalDatabase::open(&server.url()).expect("it is right");
    let mark = database.write_mark(now_ms().cast_signed() - 60_000, 1, None).await.expect("it answers");
    let mut copy = json!(mark.expect("it is the first"));
    oarlock.text(&["put", "/journal/marks/orders", &copy.to_string()]);
    directory.run(&oarlock, 0, &["--dry-run"]);
    let result = directory.run(&oarlock, 0, &[]).out;
    let most = status(&oarlock)["seconds_lost_max"]["orders"].as_f64().expect("it is known");
    assert!((60.0..300.0).contains(&most) && result.contains("lost in orders: up to "), "{most}: {result}");
    let upper =
        format!(r#"oarlock_run_lost_seconds{{runbook="drill",database="orders",bound="upper"}} {most}"#);
    assert!(oarlock.text(&["runbook", "status", "--prometheus"]).contains(&upper));

    let promote = "[[step]]\ncheck = 'test -e promoted'\nrun = 'touch promoted'\nlossless = true\n";
    directory.write("drill.toml", format!("{promote}{RECONCILE}"));
    let again = || directory.run(&oarlock, 0, &["--again"]).out;
    assert!(again().ends_with("lost in orders: nothing\n"));
    assert!(again().contains("lost in orders: up to "), "a step with nothing to do proves nothing");
    std::fs::remove_file(directory.path("promoted")).expect("the run has created it");
    copy["time_ms"] = json!(copy["time_ms"].as_i64().expect("a number") + 3_000);
    oarlock.text(&["put", "/journal/marks/orders", &copy.to_string()]);
    assert!(again().ends_with(" s, at least 2.0 s\n"), "a lost mark refutes the proof");

    // A failover of less than five seconds leaves no gap.
    let mark = database.write_mark(now_ms().cast_signed(), 1, None).await.expect("it answers");
    oarlock.text(&["put", "/journal/marks/orders", &json!(mark).to_string()]);
    let result = again();
    assert!(result.contains("lost in orders: up to ") && !result.contains("up to 0.0"), "{result}");
}
