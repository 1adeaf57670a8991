//! Changes the services of a running agent, and checks every record that their callers could see meanwhile.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use oarlock_client::registry::{Health, Instance};
use oarlock_client::{Client, prefix};
use oarlock_test_cluster::{Cluster, Oarlock, eventually, eventually_blocking, free_ports};
use std::fs;
use std::process::{Command, Stdio};

/// The file's section for an instance of `web`, with a check that takes a moment.
fn service(instance: &str, port: u16) -> String {
    format!(
        "[[service]]\nname = 'web'\ninstance = '{instance}'\naddress = '127.0.0.1'\nport = {port}\n\
         [[service.check]]\ncommand = ['sleep', '0.3']\ntimeout = '1m'\n"
    )
}

/// Returns what the agent says about its services.
fn listed(port: u16) -> String {
    let url = format!("http://127.0.0.1:{port}/v1/services");
    let fetched =
        Command::new("curl").args(["--silent", "--noproxy", "*", &url]).output().expect("curl is installed");
    String::from_utf8_lossy(&fetched.stdout).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_reload_changes_services_without_a_gap() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let web = client.registry().resolver("web").start().await.expect("it resolves");
    let usable = || Vec::from_iter(web.usable().iter().map(|one| format!("{}:{}", one.id, one.record.port)));

    let file = cluster.directory().join("agent.toml");
    let log = cluster.directory().join("agent.log");
    let first = ["changed", "held", "removed", "same"].map(|instance| service(instance, 80)).concat();
    let port = free_ports(1)[0];
    fs::write(&file, format!("drain = '0s'\nhttp = '127.0.0.1:{port}'\n{first}")).expect("it is ours");
    let mut agent = oarlock.command(&["agent", "--config", file.to_str().expect("text")]);
    agent.stdout(Stdio::null()).stderr(fs::File::create(&log).expect("it is ours"));
    let mut agent = tokio::process::Command::from(agent).kill_on_drop(true).spawn().expect("it is built");
    let process = Pid::from_raw(agent.id().expect("it runs") as i32);
    let reload = |text: &str, expected: &str| {
        fs::write(&file, text).expect("it is ours");
        kill(process, Signal::SIGHUP).expect("it runs");
        eventually_blocking(expected, || fs::read_to_string(&log).expect("a log").contains(expected));
    };
    eventually("all are usable", async || usable().len() == 4).await;

    oarlock.text(&["service", "health", "web", "held", "draining"]);
    eventually("one is held", async || usable().len() == 3).await;
    // The agent learns of the override by a watch of its own.
    let has_seen = || listed(port).contains("draining");
    eventually_blocking("the agent knows it", has_seen);
    let records = prefix("/oarlock/services/web/");
    let before = client.range(records.clone()).await.expect("it serves").revision;

    reload("[[service]\n", "not reloaded");
    let second =
        [service("changed", 81), service("held", 81), service("new", 80), service("same", 80)].concat();
    reload(&format!("drain = '0s'\n{second}"), "the changes of http need a restart");
    eventually("the new file applies", async || usable() == ["changed:81", "new:80", "same:80"]).await;
    eventually("the earlier sessions end", async || oarlock.json_lines(&["session", "ls"]).len() == 4).await;
    assert!(
        listed(port).contains(r#""instance":"new""#) && !listed(port).contains("removed"),
        "{}",
        listed(port)
    );

    let after = client.range(records.clone()).await.expect("it serves").revision;
    for revision in before..=after {
        let page = client.range(records.clone()).at(revision).await.expect("it is kept");
        let health = |instance: &str| {
            let stored = page.records.iter().find(|record| record.key.ends_with(instance.as_bytes()))?;
            Some(serde_json::from_slice::<Instance>(&stored.value).expect("a record").health)
        };
        let expected = [Health::Passing, Health::Draining, Health::Passing].map(Some);
        assert_eq!(["changed", "held", "same"].map(health), expected, "at revision {revision}");
    }

    kill(process, Signal::SIGTERM).expect("it runs");
    assert!(agent.wait().await.expect("a child").success());
    assert!(client.range(records).await.expect("it serves").records.is_empty());
}
