//! Tests that long-running commands which were given only the first site's address follow to the second site.

use super::support::{AgentWithFile, ScriptedEndpoint, exchange, printed};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, Oarlock, ServerProcess, TwoSites, free_ports, wait_for_value,
};
use std::path::Path;
use std::time::{Duration, Instant};

/// Time after a failover within which everything must work at the second site.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(30);
const WEB: &str =
    "session_timeout = '3s'\n[[service]]\nname = 'web'\ninstance = '1'\naddress = '127.0.0.1'\n";

async fn fail_over(sites: &mut TwoSites) {
    sites.kill("a");
    sites.wait_for_status("b", |status| status["has_leader"] == false).await;
    sites.oarlock("b").text(&["site", "failover", "b", "--pause", "0", "--yes", "--timeout", "60s"]);
}

/// Waits until an agent has reported this number of registrations, and checks that its instance is listed.
async fn wait_for_agent(oarlock: &Oarlock, agent_log: impl Fn() -> String, registrations: usize) {
    wait_for_value(async || agent_log(), |log| log.matches("is registered").count() >= registrations).await;
    assert_eq!(printed(oarlock, &["service", "resolve", "web"]).len(), 1);
}

/// Fails over beside a running agent. Returns the time from the failover until the agent has registered again.
async fn follow_while_running() -> Duration {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let agent = AgentWithFile::start(&sites.oarlock("a"), WEB);
    wait_for_agent(&sites.oarlock("a"), || agent.process.log(), 1).await;
    sites.wait_until_whole().await;
    sites.kill("a");
    agent.process.wait_for_log("web/1 is pending: no member has confirmed").await;
    fail_over(&mut sites).await;
    let begun = Instant::now();
    wait_for_agent(&sites.oarlock("b"), || agent.process.log(), 2).await;
    begun.elapsed()
}

/// Starts a command with the file of members `NAME.members`, and the log `NAME.log`.
fn start_remembering(oarlock: &Oarlock, directory: &Path, name: &str, words: &str) -> ServerProcess {
    let mut command = oarlock.command(&words.split(' ').collect::<Vec<_>>());
    command.current_dir(directory).env("OARLOCK_MEMBERS_FILE", format!("{name}.members"));
    let log = directory.join(format!("{name}.log"));
    std::fs::write(&log, "").expect("the directory is writable");
    let mut process = ServerProcess::new(log);
    process.start(command, |mut command| command.spawn()).expect("it starts");
    process
}

/// Restarts an agent, a relay and a shim while the first site is lost. Returns the time from the failover until all work.
async fn follow_after_restart() -> Duration {
    let flags = [DEFAULT_ELECTIONS];
    let mut sites = TwoSites::with_first_site(Cluster::start(1, &flags).await, &flags).await;
    let a = sites.oarlock("a");
    let directory = sites.cluster.directory().to_owned();
    std::fs::write(directory.join("agent.toml"), WEB).expect("the directory is writable");
    let shop = rusqlite::Connection::open(directory.join("shop.db")).expect("it is created");
    let resource = format!("shop=sqlite:{}", directory.join("shop.db").display());
    a.text(&["outbox", "init", "--resource", &resource]);
    let backend = ScriptedEndpoint::start(200, "paid").await;
    let shim = format!("127.0.0.1:{}", free_ports(1)[0]);
    let commands = [
        ("agent", "agent --config agent.toml".to_owned()),
        ("relay", format!("outbox relay --resource {resource} --to oarlock")),
        ("shim", format!("shim --name bank --listen {shim} --backend {}", backend.url)),
    ];
    let start_all =
        || commands.each_ref().map(|(name, words)| start_remembering(&a, &directory, name, words));
    let running = start_all();
    wait_for_agent(&a, || running[0].log(), 1).await;

    sites.add_to_b();
    sites.wait_until_whole().await;
    let second = sites.endpoints("b").remove(0);
    for (name, _) in &commands {
        let path = directory.join(format!("{name}.members"));
        wait_for_value(
            async || std::fs::read_to_string(&path).unwrap_or_default(),
            |text| text.contains(&second),
        )
        .await;
    }
    drop(running);
    sites.kill("a");
    let running = start_all();
    fail_over(&mut sites).await;

    let begun = Instant::now();
    let b = sites.oarlock("b");
    wait_for_agent(&b, || running[0].log(), 1).await;
    shop.execute_batch("INSERT INTO oarlock_outbox (topic, body) VALUES ('/paid', '1')").expect("it is free");
    wait_for_value(async || b.text(&["ls", "/paid"]), |keys| !keys.is_empty()).await;
    let request = b"POST /pay HTTP/1.1\r\nhost: bank\r\nidempotency-key: 1\r\nconnection: close\r\n\r\n";
    wait_for_value(async || exchange(&shim, request).await, |reply| reply.ends_with("paid")).await;
    begun.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn an_agent_says_that_it_has_lost_the_cluster_and_finds_the_second_site() {
    follow_while_running().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn agent_relay_and_shim_remember_a_site_that_was_added_after_their_start() {
    follow_after_restart().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a quiet machine"]
async fn everything_works_at_the_second_site_within_half_a_minute() {
    for took in [follow_while_running().await, follow_after_restart().await] {
        assert!(took < FOLLOWS_WITHIN, "{took:?}");
    }
}

#[test]
fn a_file_of_members_is_tried_at_the_start_and_never_replaces_another_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("agent.toml").display().to_string();
    std::fs::write(&config, WEB).expect("the directory is writable");
    let oarlock = Oarlock::new(&["127.0.0.1:1".into()]);
    let dry_run =
        |file: &str| oarlock.run(&["agent", "--dry-run", "--config", &config, "--members-file", file]);
    assert_eq!(dry_run(&format!("{config}.members")).code, 0);
    for (file, reason) in
        [(format!("{config}.d/members"), "cannot be written"), (config.clone(), "other content")]
    {
        let output = dry_run(&file);
        assert!(output.code != 0 && output.err.contains(reason), "{output:?}");
    }
}
