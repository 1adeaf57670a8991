//! Tests `oarlock name` and the responder `[[hold]]`.

use super::support::{AgentWithFile, exchange, printed, refusal_of};
use oarlock_client::Client;
use oarlock_client::registry::{Health, Instance};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, Oarlock, PATIENCE, TwoSites, free_ports, wait_for_value,
};
use serde_json::json;

/// Returns the file of a site's agent: an entrance at 127.0.0.`host` and a responder, for both halves.
fn site_file(site: &str, host: u8, hold_port: u16) -> String {
    let entrance = |name| {
        format!(
            "[[service]]\nname = '{name}'\ninstance = '{site}-1'\ntarget = '{site}'\naddress = '127.0.0.{host}'\n"
        )
    };
    let hold = format!(
        "[[hold]]\nlisten = ':{hold_port}'\naddress = '127.0.0.1'\nnames = ['east', 'west']\n\
         instance = 'hold-{site}'\nretry_after = '6500ms'\n"
    );
    format!("drain = 0\n{}{}{hold}", entrance("east"), entrance("west"))
}

/// Returns the encoded records with which a DNS server answers a query for the addresses of a service.
async fn records(dns: &str, service: &str) -> Vec<u8> {
    let head = b"\0\x01\0\0\0\x01\0\0\0\0\0\0";
    let length = [u8::try_from(service.len()).expect("a label")];
    let query = [head, &length[..], service.as_bytes(), b"\x07service\x07oarlock\0\0\x01\0\x01"].concat();
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    socket.send_to(&query, dns).await.expect("loopback works");
    let mut response = [0; 512];
    let length = tokio::time::timeout(PATIENCE, socket.recv(&mut response)).await;
    let response = &response[..length.expect("a response in time").expect("the member listens")];
    response[query.len()..].to_vec()
}

/// Returns the addresses with which a DNS server answers for a service.
async fn resolve(dns: &str, service: &str) -> Vec<[u8; 4]> {
    let records = records(dns, service).await;
    // An address follows its length, which is 4.
    let addresses = records.windows(6).filter(|bytes| bytes.starts_with(&[0, 4, 127]));
    addresses.map(|bytes| [bytes[2], bytes[3], bytes[4], bytes[5]]).collect()
}

fn usable(oarlock: &Oarlock, name: &str) -> Vec<String> {
    let instances = printed(oarlock, &["service", "resolve", name]);
    instances.iter().filter_map(|instance| Some(instance["instance"].as_str()?.to_owned())).collect()
}

async fn wait_for_instances(oarlock: &Oarlock, count: usize) {
    for name in ["east", "west"] {
        let all = async || printed(oarlock, &["service", "resolve", name, "--all"]);
        wait_for_value(all, |all| all.len() == count).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_answers_with_the_target_alone_and_the_responder_says_when_to_retry() {
    let ports = free_ports(3);
    let dns = format!("127.0.0.1:{}", ports[2]);
    let cluster = Cluster::start(1, &["--dns-listen", &dns]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let at_a = AgentWithFile::start(&oarlock, &site_file("a", 11, ports[0]));
    let _at_b = AgentWithFile::start(&oarlock, &site_file("b", 12, ports[1]));
    wait_for_instances(&oarlock, 4).await;
    assert_eq!(usable(&oarlock, "east"), [""; 0], "it points nowhere yet");

    assert!(oarlock.fails(3, &["name", "point", "east", "c"]).contains("targets are a, b, hold"));
    assert!(oarlock.fails(3, &["name", "point", "north", "a"]).contains("no instance of north"));
    oarlock.text(&["name", "point", "east", "b", "--dry-run"]);
    assert_eq!(oarlock.text(&["name", "ls"]), "");
    assert_eq!(oarlock.text(&["name", "point", "east", "a"]), "east points at a");
    wait_for_value(async || resolve(&dns, "east").await, |found| found == &[[127, 0, 0, 11]]).await;

    assert_eq!(oarlock.text(&["name", "point", "east", "hold"]), "east points at hold (before: a)");
    let mut responders = usable(&oarlock, "east");
    responders.sort();
    assert_eq!(responders, ["hold-a", "hold-b"]);
    let mut order = b"POST /orders HTTP/1.1\r\nhost: east\r\ncontent-length: 3000000\r\n\r\n".to_vec();
    order.resize(order.len() + 3_000_000, b'x');
    let response = exchange(&format!("127.0.0.1:{}", ports[0]), &order).await;
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("retry-after: 7\r\n"), "{response}");

    // The switch needs nothing from the agent that loses the traffic.
    at_a.process.pause();
    oarlock.text(&["name", "point", "east", "b"]);
    assert_eq!(usable(&oarlock, "east"), ["b-1"]);
    wait_for_value(async || resolve(&dns, "east").await, |found| found == &[[127, 0, 0, 12]]).await;
    oarlock.text(&["service", "health", "west", "b-1", "critical"]);
    let dry_run = oarlock.run(&["name", "point", "west", "b", "--dry-run"]);
    assert!(dry_run.err.contains("no instance of b is healthy"), "{dry_run:?}");
    oarlock.text(&["put", "/oarlock/services/web/1", r#"{"address":"127.0.0.1"}"#]);
    assert!(oarlock.fails(3, &["name", "point", "web", "1"]).contains("not a name"));
    let listed = oarlock.json(&["name", "ls"]);
    assert_eq!((&listed["target"], &listed["addresses"]), (&json!("b"), &json!(["127.0.0.12:0"])));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_threshold_sends_nobody_to_another_target() {
    let dns = format!("127.0.0.1:{}", free_ports(1)[0]);
    let cluster = Cluster::start(1, &["--dns-listen", &dns, "--dns-panic-threshold", "60"]).await;
    let registry = Client::connect(cluster.endpoints()).await.expect("it runs").registry();
    let mut registrations = Vec::new();
    for (target, address) in [("a", "127.0.0.11"), ("b", "127.0.0.12"), ("hold", "127.0.0.13")] {
        let register = registry.register("east", target, Instance::new(address, 80)).target(target);
        registrations.push(register.start().await.expect("registered"));
    }
    // The entrance of a lost site is critical, and not on standby.
    registrations[0].set_health(Health::Critical, "refused").await.expect("written");
    registry.point("east", "b").send().await.expect("b is registered");
    let resolver = registry.resolver("east").panic_threshold(0.6).start().await.expect("it runs");
    let chosen: Vec<String> = resolver.usable().into_iter().map(|one| one.record.address).collect();
    assert_eq!(chosen, ["127.0.0.12"]);
    wait_for_value(async || resolve(&dns, "east").await, |found| found == &[[127, 0, 0, 12]]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_points_at_a_host_name_is_an_alias() {
    let dns = format!("127.0.0.1:{}", free_ports(1)[0]);
    let cluster = Cluster::start(1, &["--dns-listen", &dns]).await;
    let registry = Client::connect(cluster.endpoints()).await.expect("it runs").registry();
    let register = registry.register("east", "b", Instance::new("lb.example.com", 80)).target("b");
    let _registration = register.start().await.expect("registered");
    registry.point("east", "b").send().await.expect("b is registered");
    // The first record's type follows the two bytes that refer to the question's name. Type 5 is CNAME.
    let is_alias = |records: &Vec<u8>| {
        records.get(2..4) == Some(&[0, 5]) && records.ends_with(b"\x02lb\x07example\x03com\0")
    };
    wait_for_value(async || records(&dns, "east").await, is_alias).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_site_of_a_pair_serves_both_halves_until_it_hands_one_back() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let (a, b, ports) = (sites.oarlock("a"), sites.oarlock("b"), free_ports(2));
    let at_a = AgentWithFile::start(&a, &site_file("a", 11, ports[0]));
    let _at_b = AgentWithFile::start(&b, &site_file("b", 12, ports[1]));
    wait_for_instances(&a, 4).await;
    a.text(&["name", "point", "east", "a"]);
    a.text(&["name", "point", "west", "b"]);
    sites.wait_until_whole().await;

    drop(at_a);
    sites.kill("a");
    sites.wait_for_status("b", |status| status["has_leader"] == false).await;
    b.text(&["site", "failover", "b", "--pause", "0", "--yes", "--timeout", "60s"]);
    b.text(&["name", "point", "east", "hold-b"]);
    assert_eq!(usable(&b, "east"), ["hold-b"]);
    b.text(&["name", "point", "east", "b"]);
    assert_eq!([usable(&b, "east"), usable(&b, "west")], [["b-1"], ["b-1"]]);

    let at_a = AgentWithFile::start(&b, &site_file("a", 11, ports[0]));
    wait_for_value(async || at_a.process.log(), |log| log.matches("is registered").count() == 4).await;
    assert_eq!(usable(&b, "east"), ["b-1"], "a site that comes back takes no traffic");
    b.text(&["name", "point", "east", "a"]);
    assert_eq!([usable(&b, "east"), usable(&b, "west")], [["a-1"], ["b-1"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn registrations_that_write_during_a_switch_do_not_undo_it() {
    let cluster = Cluster::start(1, &[]).await;
    let registry = Client::connect(cluster.endpoints()).await.expect("it runs").registry();
    let register = |site| registry.register("east", site, Instance::new("127.0.0.1", 1)).target(site).start();
    let (a, b) = (register("a").await.expect("registered"), register("b").await.expect("registered"));
    let expect_usable = async |expected: &[&str]| {
        let status = registry.name("east").await.expect("it can be read");
        assert_eq!(status.usable().map(|listed| &*listed.id).collect::<Vec<_>>(), expected);
    };
    for (weight, target) in (1..=20).zip(["a", "b"].into_iter().cycle()) {
        let switch = registry.point("east", target).send();
        tokio::try_join!(switch, a.set_weight(weight), b.set_weight(weight)).expect("all succeed");
        expect_usable(&[target]).await;
    }

    // The switch changes no record of an unhealthy instance, so its registration has not noticed it.
    b.set_health(Health::Critical, "down").await.expect("written");
    registry.point("east", "a").send().await.expect("pointed");
    b.set_health(Health::Passing, "").await.expect("written");
    expect_usable(&["a"]).await;
    b.set_health(Health::Critical, "down").await.expect("written");
    registry.point("east", "b").send().await.expect("pointed");
    expect_usable(&[]).await;
    b.set_health(Health::Passing, "").await.expect("written");
    expect_usable(&["b"]).await;

    // An override outlasts the standby.
    registry.impose("east", "b", Health::Warning, "slow").await.expect("written");
    wait_for_value(async || b.record().health, |health| *health == Health::Warning).await;
    for target in ["a", "b"] {
        registry.point("east", target).send().await.expect("pointed");
    }
    b.set_weight(99).await.expect("written");
    assert_eq!(b.record().health, Health::Warning);
}

#[test]
fn a_responder_that_could_not_be_registered_is_refused() {
    let good = site_file("a", 11, 8503);
    for (from, to, named) in [
        ("address = '127.0.0.1'\n", "", "how callers reach it"),
        ("instance = 'hold-a'\n", "", "needs an instance name"),
        ("'hold-a'", "'a-1'", "east/a-1 is there twice"),
        ("':8503'", "'8503'", "HOST:PORT"),
        ("'west']", "'West']", "\"West\""),
        ("target = 'a'", "target = 'site a'", "\"site a\""),
        ("'6500ms'", "'soon'", "line 17"),
    ] {
        let message = refusal_of(&good.replace(from, to));
        assert!(message.contains(named), "{to}: {message}");
    }
}
