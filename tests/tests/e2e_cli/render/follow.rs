//! Renderings that follow changes.

use super::RenderFixture;
use nix::sys::signal::Signal;
use oarlock_client::op;
use oarlock_test_cluster::{NEVER, PATIENCE, free_ports, wait_for_value};
use std::io::Write;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_process_outlasts_a_missing_key_a_failed_reload_and_a_restart_of_the_cluster() {
    let mut fixture = RenderFixture::start(1).await;
    fixture.cluster.members[0].kill();
    let flags = ["--timeout", "2s", "--reload", "test -e up && cp out loaded"];
    let mut render = fixture.follow("{{ key('/a') }}", &flags);
    fixture.wait_for("log", |log| log.contains("out stays as it is")).await;
    fixture.cluster.members[0].start();
    fixture.wait_for("log", |log| log.contains("\"/a\" does not exist")).await;
    assert!(!fixture.path("out").exists());

    fixture.put("/a", "1").await;
    fixture.wait_for("log", |log| log.contains("the reload has failed")).await;
    fixture.write("up", "");
    fixture.wait_for("loaded", |loaded| loaded == "1").await;

    fixture.cluster.members[0].kill();
    fixture.cluster.members[0].start();
    fixture.put("/a", "2").await;
    fixture.cluster.compact(0).await;
    fixture.wait_for("loaded", |loaded| loaded == "2").await;
    assert!(render.stop(PATIENCE).await.is_some_and(|status| status.success()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_ends_a_check_that_hangs_and_leaves_no_file() {
    let fixture = RenderFixture::start(1).await;
    let mut render = fixture.follow("new", &["--check", "echo $OARLOCK_NEW_FILE >checked; sleep 600"]);
    fixture.wait_for("checked", |path| path.ends_with('\n')).await;
    let new_file = std::path::PathBuf::from(fixture.read("checked").trim());
    assert!(new_file.exists());
    assert!(render.stop(PATIENCE).await.is_some_and(|status| status.success()));
    assert!(!render.log().contains("was killed after"), "only its timeout has ended the check");
    assert!(!new_file.exists() && !fixture.path("out").exists());
}

/// Returns true if the metrics at `address` say that a step fails.
fn is_failing(address: &str, step: &str) -> bool {
    let mut connection = std::net::TcpStream::connect(address).expect("it listens");
    connection.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("it reads");
    let response = std::io::read_to_string(connection).expect("it answers");
    let series = format!(r#"oarlock_render_failing_seconds{{file="out",step="{step}"}} "#);
    let value = response.lines().find_map(|line| line.strip_prefix(&series)).expect(&response);
    value.parse::<f64>().expect("a number") > 0.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hangup_loads_a_template_that_works_and_metrics_show_what_fails() {
    let fixture = RenderFixture::start(1).await;
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let flags = ["--metrics-listen", &address, "--check", r#"! grep -q bad "$OARLOCK_NEW_FILE""#];
    let mut render = fixture.follow("old {{ key('/a', default='') }}", &flags);
    fixture.wait_for("out", |out| out == "old ").await;
    assert!(!is_failing(&address, "template") && !is_failing(&address, "update"));

    // The old template keeps following changes, in whichever way the new one is broken.
    for (broken, cause) in
        [("{% if", "syntax error"), ("{{ typo }}", "undefined"), ("bad", "the check has failed")]
    {
        fixture.write("template", broken);
        render.signal(Signal::SIGHUP);
        fixture.wait_for("log", |log| log.contains(cause) && log.contains("previous template stays")).await;
        fixture.put("/a", cause).await;
        fixture.wait_for("out", |out| out == format!("old {cause}")).await;
        assert!(is_failing(&address, "template"));
    }

    fixture.write("template", "new {{ key('/a') }}");
    render.signal(Signal::SIGHUP);
    fixture.wait_for("log", |log| log.contains("the new template is in effect")).await;
    assert!(fixture.read("out").starts_with("new ") && !is_failing(&address, "template"));

    for (value, expected) in [("bad", true), ("good", false)] {
        fixture.put("/a", value).await;
        wait_for_value(async || is_failing(&address, "update"), |failing| *failing == expected).await;
    }
    assert!(render.stop(PATIENCE).await.is_some_and(|status| status.success()));
}

/// The writer never pauses for as long as ends a burst. Each of its transactions sets two keys and an instance's port to
/// one number. After every 50th, the leader proclaims how many fifties have passed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_rendering_sees_one_revision_while_writes_never_end() {
    let fixture = RenderFixture::start(1).await;
    let session = fixture.client.session().timeout(NEVER).open().await.expect("a session");
    let leadership = session.election("e").campaign("0").await.expect("it is vacant");
    let writer = async {
        for number in 1..u16::MAX {
            let record = format!(r#"{{"address":"127.0.0.1","port":{number}}}"#);
            let txn = fixture.client.txn().then(op::put("/a", number.to_string()));
            let txn = txn.then(op::put("/b/c", number.to_string()));
            txn.then(op::put("/oarlock/services/web/a", record)).await.expect("written");
            if number % 50 == 0 {
                leadership.proclaim((number / 50).to_string()).await.expect("it leads");
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    // The keys in between keep a rendering busy for many revisions.
    let template = "{{ key('/a') }} {% for n in range(40) %}{{ key('/none/' ~ n, default='') }}{% endfor %}\
                    {{ keys('/b/').c }} {{ service('web')[0].port }} {{ leader('e') }}\n";
    let _render = fixture.follow(template, &["--reload", "cat out >>all"]);
    tokio::select! {
        () = writer => panic!("the writer has ended first"),
        () = fixture.wait_for("all", |all| all.matches('\n').count() >= 4) => {}
    }
    for line in fixture.read("all").lines().take(4) {
        let numbers: Vec<u16> = line.split(' ').map(|word| word.parse().expect("a number")).collect();
        let number = numbers[0];
        assert_eq!(numbers[..3], [number; 3]);
        assert!([number / 50, (number - 1) / 50].contains(&numbers[3]), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn changes_arrive_although_the_first_member_falls_silent() {
    let mut fixture = RenderFixture::start(3).await;
    let silent = fixture.cluster.follower().await;
    let mut others = fixture.cluster.endpoints();
    // The process knows only this member at first, so it is connected to it.
    fixture.oarlock = oarlock_test_cluster::Oarlock::new(&[others.remove(silent)]);
    fixture.client = oarlock_client::Client::builder()
        .deadline(PATIENCE)
        .discover(false)
        .connect(others)
        .await
        .expect("the cluster is ready");
    fixture.put("/a", "1").await;
    let _render = fixture.follow("{{ key('/a') }}", &[]);
    fixture.wait_for("out", |out| out == "1").await;
    fixture.put("/a", "2").await;
    fixture.wait_for("out", |out| out == "2").await;
    fixture.cluster.members[silent].pause();
    fixture.put("/a", "3").await;
    fixture.wait_for("out", |out| out == "3").await;
}
