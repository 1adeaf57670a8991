//! Tests the health checks `actuator` and `resource`.

use super::support::{AgentWithFile, ScriptedEndpoint, printed, refusal_of};
use oarlock_test_cluster::{Cluster, Oarlock, wait_for_value};
use oarlock_test_databases::{Server, postgres, rabbitmq};
use tokio::task::block_in_place;

fn file_with(check: &str) -> String {
    format!(
        "[[service]]\nname = 'web'\ninstance = '1'\naddress = '127.0.0.1'\n\
         [[service.check]]\n{check}\nevery = '100ms'\ntimeout = '10s'\nfailures = 1\n"
    )
}

async fn wait_for(oarlock: &Oarlock, health: &str, reason: &str) {
    let read = async || printed(oarlock, &["service", "resolve", "web", "--all"]).pop().unwrap_or_default();
    wait_for_value(read, |found| {
        found["health"] == health && found["health_reason"].as_str().unwrap_or_default().contains(reason)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_component_that_is_not_up_is_the_reason() {
    const UP: &str = r#"{"status":"UP","groups":["readiness"],"components":{"db":{"status":"UP"}}}"#;
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let program = ScriptedEndpoint::start(200, UP).await;
    let _agent = AgentWithFile::start(&oarlock, &file_with(&format!("actuator = '{}/health'", program.url)));
    wait_for(&oarlock, "passing", "").await;
    let nested = r#"{"status":"DOWN","components":{"ping":{"status":"UP"},"db":{"status":"DOWN",
        "components":{"bank":{"status":"DOWN","details":{"error":"no route"}}}}}}"#;
    for (status, body, reason) in [
        (503, nested, "db/bank is DOWN: no route"),
        (503, r#"{"status":"DOWN","db":{"status":"DOWN","error":"no pool"}}"#, "db is DOWN: no pool"),
        (200, r#"{"app":{"state":"UP"},"cache":{"status":"DOWN"}}"#, "cache is DOWN"),
        (200, r#"{"app":{"state":"UNKNOWN"}}"#, "app is UNKNOWN"),
        (503, r#"{"status":"DOWN","checks":[{"name":"disk","status":"DOWN"}]}"#, "disk is DOWN"),
        (503, r#"{"status":"OUT_OF_SERVICE"}"#, "the status is OUT_OF_SERVICE"),
        (200, "<html>Please log in</html>", "without a JSON document"),
        (500, UP, "answers 500"),
        (200, &" ".repeat(2 << 20), "cannot read the response"),
    ] {
        program.respond(status, body);
        wait_for(&oarlock, "critical", reason).await;
    }
    program.respond(200, UP);
    wait_for(&oarlock, "passing", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_the_application_decides_whether_it_is_usable() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let program = ScriptedEndpoint::start(503, "").await;
    let _agent = AgentWithFile::start(&oarlock, &file_with(&format!("actuator = '{}/health'", program.url)));
    for (body, health, reason) in [
        (r#"{"status":"UP","components":{"discoveryComposite":{"status":"UNKNOWN"}}}"#, "passing", ""),
        (r#"{"status":"UP","components":{"mail":{"status":"DOWN"}}}"#, "warning", "mail is DOWN"),
        (r#"{"app":{"state":"UP"},"db":{"status":"UP"}}"#, "passing", ""),
    ] {
        program.respond(200, body);
        wait_for(&oarlock, health, reason).await;
    }
}

/// Starts an agent that checks a server, and kills the server. Returns what must go on running.
async fn check_until_killed(server: &mut Server) -> (Cluster, AgentWithFile) {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let resource = format!("[[resource]]\nname = 'bank'\nurl = '{}'\n", server.url());
    let agent = AgentWithFile::start(&oarlock, &format!("{}{resource}", file_with("resource = 'bank'")));
    wait_for(&oarlock, "passing", "").await;
    block_in_place(|| server.kill());
    wait_for(&oarlock, "critical", "resource bank: ").await;
    (cluster, agent)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn an_instance_is_critical_while_its_database_is_down() {
    let Some(mut bank) = block_in_place(|| postgres(&[])) else { return };
    let (cluster, _agent) = check_until_killed(&mut bank).await;
    block_in_place(|| bank.start());
    wait_for(&Oarlock::new(&cluster.endpoints()), "passing", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn an_instance_is_critical_when_its_broker_is_down() {
    let Some(mut broker) = block_in_place(|| rabbitmq(&[])) else { return };
    check_until_killed(&mut broker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_sqlite_passes_while_it_exists_even_during_a_write() {
    let cluster = Cluster::start(1, &[]).await;
    let (oarlock, path) = (Oarlock::new(&cluster.endpoints()), cluster.directory().join("till.db"));
    let writer = rusqlite::Connection::open(&path).expect("it is created");
    writer.execute_batch("CREATE TABLE sales (id); BEGIN IMMEDIATE").expect("it is writable");
    let resource = format!("[[resource]]\nname = 'till'\nurl = 'sqlite:{}'\n", path.display());
    let _agent = AgentWithFile::start(&oarlock, &format!("{}{resource}", file_with("resource = 'till'")));
    wait_for(&oarlock, "passing", "").await;
    std::fs::remove_file(&path).expect("it exists");
    wait_for(&oarlock, "critical", "resource till: ").await;
}

#[test]
fn checks_that_could_never_pass_are_refused() {
    assert!(refusal_of(&file_with("resource = 'bank'")).contains("add a [[resource]]"));
    assert!(refusal_of(&file_with("actuator = '/health'")).contains("is not a URL"));
}
