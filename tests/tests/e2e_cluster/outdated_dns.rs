//! Tests the DNS of a site that another site has replaced.

use crate::sites::make_site_lead;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use oarlock_test_cluster::{TwoSites, eventually, free_ports};
use std::net::UdpSocket;
use std::time::Duration;

/// Returns the code and the addresses in the reply for the service `web`, or `None` without a reply.
fn resolve(server: &str) -> Option<(ResponseCode, Vec<String>)> {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii("web.service.oarlock.").expect("a name"), RecordType::A));
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    // Not a timeout: a datagram may be lost, and the caller asks again.
    socket.set_read_timeout(Some(Duration::from_secs(1))).expect("it is not zero");
    socket.send_to(&query.to_vec().expect("encoded"), server).expect("sent");
    let mut datagram = [0; 512];
    let length = socket.recv(&mut datagram).ok()?;
    let reply = Message::from_vec(&datagram[..length]).expect("a reply");
    let addresses = reply.answers.iter().map(|record| record.data.to_string()).collect();
    Some((reply.metadata.response_code, addresses))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_old_site_answers_servfail_instead_of_its_old_instances() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let server = format!("127.0.0.1:{}", free_ports(1)[0]);
    sites.members("a")[0].options.flags.push(format!("--dns-listen={server}"));
    sites.members("a")[0].replace(None).await;
    sites.cluster.wait_ready().await;
    let instance = r#"{"address": "10.0.0.1", "port": 80, "ttl": "5m"}"#;
    let registered = sites.members("a")[0].http("PUT", "/v1/services/web/one", &[], instance).await;
    let found = Some((ResponseCode::NoError, vec!["10.0.0.1".to_owned()]));
    eventually(&format!("the instance is found: {registered:?}"), async || resolve(&server) == found).await;
    sites.wait_until_whole().await;

    // A paused member keeps its cache of the instances. One that starts would fail for lack of it.
    sites.members("a")[0].pause();
    make_site_lead(&sites.oarlock("b"), &["--timeout", "3s", "site", "failover", "b", "--pause", "0"]).await;
    sites.members("a")[0].resume();
    let refused = Some((ResponseCode::ServFail, Vec::new()));
    eventually("the old site refuses", async || resolve(&server) == refused).await;
    sites.members("a")[0].wait_for_log("a later timeline has begun").await;
}
