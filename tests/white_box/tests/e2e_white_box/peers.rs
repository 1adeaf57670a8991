//! Checks who gets an answer on the port for other members.

use oarlock_base::config::Url;
use oarlock_base::net::dial::Dialer;
use oarlock_client::Tls;
use oarlock_node::shell::peer::HandshakeIdentity;
use oarlock_node::shell::peer::probe::probe;
use oarlock_test_cluster::{Certificates, Cluster};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_get_an_answer_at_the_members_port() {
    let certificates = Certificates::make(&["app"]);
    let flags = certificates.of_all();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let cluster = Cluster::start(1, &flags).await;
    let url = |scheme: &str| format!("{scheme}://127.0.0.1:{}", cluster.members[0].options.peer_port);
    let ask = async |tls: Tls, scheme: &str| {
        let local =
            HandshakeIdentity { version: "test", dialer: Dialer::new(tls), ..HandshakeIdentity::default() };
        let url = Url::parse("test", &url(scheme)).expect("a URL");
        probe(&local, &url).await.map(|reply| reply.members.len()).map_err(|error| error.to_string())
    };
    let authority = certificates.file("ca.crt");
    let member = Tls::new()
        .authorities(&authority)
        .certificate(certificates.file("member-all.crt"), certificates.file("member-all.key"));
    assert_eq!(ask(member.clone(), "https").await, Ok(1));
    let client = ask(certificates.tls("app"), "https").await.expect_err("it is no member");
    assert!(client.contains("for no host"), "{client}");
    ask(Tls::new().authorities(&authority), "https").await.expect_err("it shows nothing");
    ask(member, "http").await.expect_err("it speaks clear text");
}
