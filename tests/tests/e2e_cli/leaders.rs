//! Tests how programs find a leader: by DNS, by HTTP, and with the command line if the leader uses etcd's API.

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, NEVER, Oarlock, PATIENCE, eventually, free_ports};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Asks for a name over UDP and TCP, which must agree. Returns the code and the records.
async fn dig(dns: &str, name: &str, kind: RecordType) -> (ResponseCode, Vec<String>) {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    let query = query.to_vec().expect("encoded");
    let exchange = async {
        let udp = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
        udp.send_to(&query, dns).await?;
        let mut datagram = vec![0; 512];
        let length = udp.recv(&mut datagram).await?;
        datagram.truncate(length);
        let mut tcp = tokio::net::TcpStream::connect(dns).await?;
        tcp.write_u16(u16::try_from(query.len()).expect("it is short")).await?;
        tcp.write_all(&query).await?;
        let mut streamed = vec![0; usize::from(tcp.read_u16().await?)];
        tcp.read_exact(&mut streamed).await.map(|_| [datagram, streamed])
    };
    let replies =
        tokio::time::timeout(PATIENCE, exchange).await.expect("in time").expect("the member listens");
    let [udp, tcp] = replies.map(|reply| {
        let reply = Message::from_vec(&reply).expect("a reply");
        let records = reply.answers.iter().chain(&reply.additionals).map(|record| record.data.to_string());
        (reply.metadata.response_code, records.collect::<Vec<_>>())
    });
    assert_eq!(udp, tcp);
    udp
}

/// Sends a request, and returns the status and the body of the response.
async fn request(
    cluster: &Cluster,
    method: &str,
    path: &str,
    token: Option<&str>,
    body: &str,
) -> (u16, Value) {
    let headers: Vec<String> = token.iter().map(|token| format!("authorization: Bearer {token}")).collect();
    let response = cluster.members[0].http(method, path, &headers, body).await.expect("a response");
    let json = &response[response.find('{').expect("JSON")..=response.rfind('}').expect("JSON")];
    (response[9..12].parse().expect("a status"), serde_json::from_str(json).expect("JSON"))
}

/// Returns the status of the first member's response to a request for the leader of `billing`.
async fn leader_status(cluster: &Cluster) -> u16 {
    request(cluster, "GET", "/v1/leaders/billing", None, "").await.0
}

/// Starts a member with DNS, and waits until it answers for leaders.
async fn start() -> (Cluster, Client, String) {
    let dns = format!("127.0.0.1:{}", free_ports(1)[0]);
    let cluster = Cluster::start(1, &["--dns-listen", &dns]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("the cluster is ready");
    eventually("the member reads its registry", async || leader_status(&cluster).await == 404).await;
    (cluster, client, dns)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dns_and_http_follow_the_leader() {
    let (cluster, client, dns) = start().await;
    let get = async |path: &str| request(&cluster, "GET", &format!("/v1/leaders/{path}"), None, "").await;
    let name = "Billing.LEADER.oarlock.";
    let session = client.session().timeout(NEVER).open().await.expect("a session");
    let leadership = session.election("billing").campaign("127.0.0.7:80").await.expect("it is vacant");
    let (status, found) = get("billing?consistency=linearizable").await;
    assert_eq!(status, 200, "{found}");
    assert_eq!(found["token"], leadership.guard().revision);
    assert_eq!(dig(&dns, name, RecordType::SRV).await.1, [&format!("0 1 80 {name}"), "127.0.0.7"]);

    for (value, kind, records, address) in [
        ("127.0.0.8", RecordType::A, &["127.0.0.8"][..], json!(["127.0.0.8", 0])),
        ("https://127.0.0.9:8443/api", RecordType::A, &["127.0.0.9"], json!(["127.0.0.9", 8443])),
        ("redis://se#cret@127.0.0.6:1/db", RecordType::A, &["127.0.0.6"], json!(["127.0.0.6", 1])),
        ("[fd00::7]:80", RecordType::AAAA, &["fd00::7"], json!(["fd00::7", 80])),
        ("fd00::8", RecordType::A, &[], json!(["fd00::8", 0])),
        ("db.example.com:5432", RecordType::A, &["db.example.com."], json!(["db.example.com", 5432])),
        ("host pid 7", RecordType::TXT, &[], json!([null, null])),
    ] {
        leadership.proclaim(value).await.expect("it leads");
        let (code, found) = dig(&dns, name, kind).await;
        assert!(code == ResponseCode::NoError && found == records, "{value}: {code} {found:?}");
        let found = get("billing").await.1;
        assert_eq!(found["value"], value);
        assert_eq!(json!([found["address"], found["port"]]), address);
    }
    leadership.resign().await.expect("it leads");
    assert_eq!(dig(&dns, name, RecordType::A).await.0, ResponseCode::NXDomain);
    assert_eq!(get("billing").await.1["code"], "not_found");

    let _nested = session.election("/app/a b").campaign(vec![0xff]).await.expect("it is vacant");
    for path in ["/app/a%20b", "%2Fapp%2Fa%20b"] {
        assert_eq!(get(path).await.1["value_base64"], "/w==");
    }
    let _hold = session.mutex("report").acquire().await.expect("it is free");
    assert_eq!(get("report").await.0, 404, "a lock has no leader");
    assert_eq!(get("billing?wait=1s").await.0, 400);
    assert_eq!(request(&cluster, "PUT", "/v1/leaders/billing", None, "").await.0, 405);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_without_a_majority_names_no_leader_and_claims_no_small_age() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("the cluster is ready");
    let session = client.session().timeout(NEVER).open().await.expect("a session");
    let _leadership = session.election("billing").campaign("127.0.0.7:80").await.expect("it is vacant");
    eventually("the member finds the leader", async || leader_status(&cluster).await == 200).await;
    cluster.members[1].kill();
    cluster.members[2].kill();
    eventually("the member names no leader", async || matches!(leader_status(&cluster).await, 503 | 504))
        .await;

    cluster.members[0].kill();
    cluster.members[0].start();
    let has_age = async || {
        cluster.members[0].http_get("/v1/services/web").await.is_some_and(|got| got.contains("age_ms"))
    };
    eventually("the member answers", has_age).await;
    assert_eq!(request(&cluster, "GET", "/v1/services/web", None, "").await.1["age_ms"], i32::MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_needs_permission_for_its_service_or_its_election() {
    let (cluster, client, dns) = start().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let session = client.session().timeout(NEVER).open().await.expect("a session");
    let _leadership = session.election("billing").campaign("127.0.0.7:80").await.expect("it is vacant");
    let password = cluster.directory().join("password");
    std::fs::write(&password, "a-long-password").expect("written");
    let password = password.to_string_lossy();
    let users = [
        ("service", "billing", 200),
        ("election", "billing", 200),
        ("lock", "billing", 403),
        ("key", "b", 403),
    ];
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &password]);
    for (kind, name, _) in users {
        oarlock.text(&["auth", "add-role", kind]);
        oarlock.text(&["auth", "grant", kind, "read", name, "--kind", kind]);
        oarlock.text(&["auth", "add", kind, "--role", kind, "--new-password-file", &password]);
    }
    oarlock.text(&["auth", "enable"]);
    for (user, _, status) in users {
        let login = json!({ "name": user, "password": "a-long-password" }).to_string();
        let login = request(&cluster, "POST", "/v3/auth/authenticate", None, &login).await.1;
        let found = request(&cluster, "GET", "/v1/leaders/billing", login["token"].as_str(), "").await;
        assert_eq!(found.0, status, "{user}: {found:?}");
        assert_eq!(found.1["address"].is_string(), status == 200, "{user}: {found:?}");
        assert_eq!(found.1["value"].is_string(), user == "election", "{user}: {found:?}");
    }
    assert_eq!(request(&cluster, "GET", "/v1/leaders/billing", None, "").await.0, 401);
    assert_eq!(
        dig(&dns, "billing.leader.oarlock.", RecordType::A).await,
        (ResponseCode::Refused, Vec::new())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_mentions_a_leader_that_uses_etcds_api() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    request(&cluster, "POST", "/v3/lease/grant", None, r#"{"ID": 78, "TTL": 600}"#).await;
    let campaign = r#"{"name": "YmlsbGluZw==", "lease": 78, "value": "d2ViLTE="}"#;
    assert_eq!(request(&cluster, "POST", "/v3/election/campaign", None, campaign).await.0, 200);
    for verb in ["leader", "ls"] {
        let message = oarlock.fails(3, &["elect", verb, "billing"]);
        assert!(message.contains("a client of etcd does: value \"web-1\", session 78"), "{message}");
    }
    for group in ["elect", "lock"] {
        let listed = oarlock.run(&[group, "ls"]);
        assert!(listed.code == 0 && listed.out.is_empty(), "{listed:?}");
        assert!(listed.err.contains("etcd holds or leads billing: session 78, 0 waiting"), "{listed:?}");
    }
    assert!(!oarlock.run(&["lock", "ls", "other"]).err.contains("etcd"));
}
