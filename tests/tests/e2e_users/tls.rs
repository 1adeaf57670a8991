//! Tests clusters with TLS, and clients and members that are refused, with real processes.

use oarlock_client::{Client, Error, Tls};
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_proto::v1::{self, cluster_client::ClusterClient};
use oarlock_test_cluster::{
    Certificates, Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, TestProxy, eventually, wait_for_value,
};
use oarlock_tests::Load;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

fn texts(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

fn holds(recorded: &[u8], word: &str) -> bool {
    recorded.windows(word.len()).any(|part| part == word.as_bytes())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_serves_over_tls_alone() {
    let (certificates, strangers) = (Certificates::make(&["app"]), Certificates::make(&["app"]));
    let mut cluster = Cluster::start(3, &texts(&certificates.of_all())).await;
    let client = certificates.client("app", &cluster).await.expect("it has a certificate");
    client.put("/k", "v").await.expect("written");
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    client.put("/k", "w").await.expect("the others serve");
    cluster.members[leader].start();
    cluster.wait_ready().await;

    let oarlock = |name: &str| {
        let mut command = Oarlock::new(&cluster.endpoints()).command(&["get", "/k", "--timeout", "30s"]);
        command.env("OARLOCK_CACERT", certificates.file("ca.crt"));
        if !name.is_empty() {
            command.env("OARLOCK_CERT", certificates.file(&format!("{name}.crt")));
            command.env("OARLOCK_CERT_KEY", certificates.file(&format!("{name}.key")));
        }
        let ran = command.output().expect("it runs");
        format!("{}{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr))
    };
    assert_eq!(oarlock("user-app").trim(), "w");
    let refusal = oarlock("");
    assert!(refusal.contains("certificate"), "{refusal}");

    let url = cluster.members[0].client_url();
    assert!(certificates.curl(Some("app"), &[&format!("{url}/readyz")]).contains("ok"));
    let range = ["-d", r#"{"key": "L2s="}"#, &format!("{url}/v3/kv/range")];
    assert!(certificates.curl(Some("app"), &range).contains(r#""value":"dw==""#));
    assert!(!certificates.curl(None, &range).contains("value"), "whoever shows nothing gets nothing");
    let clear = certificates.curl(None, &[&url.replace("https", "http")]);
    assert!(clear.contains("https://"), "{clear}");
    let clear = Oarlock::new(&[url.replace("https", "http")]).run(&["get", "/k"]);
    assert!(clear.code != 0 && clear.err.contains("https://"), "{clear:?}");
    assert!(!clear.err.contains("security properties"), "{clear:?}");

    let stranger = strangers.client("app", &cluster).await.err().expect("another authority");
    assert!(matches!(&stranger, Error::NotProposed { message, .. } if message.contains("not trusted")));
}

/// Starts a cluster and a client whose connections pass through proxies. Returns whether the proxies between members,
/// and the one between client and member, saw the client's data in clear text.
async fn is_overheard(flags: &[String]) -> [bool; 2] {
    const SECRETS: [&str; 2] = ["/secret-key-5d1f", "secret-value-90ab"];
    let mut cluster = Cluster::prepare(3, &texts(flags));
    let mut proxies = Vec::new();
    let mut members = cluster.members[0].options.initial_cluster.clone();
    for member in &cluster.members {
        let port = member.options.peer_port;
        let proxy = TestProxy::recording(port).await;
        members = members.replace(&format!(":{port}"), &format!(":{}", proxy.port));
        proxies.push(proxy);
    }
    for (member, proxy) in cluster.members.iter_mut().zip(&proxies) {
        let scheme = if members.contains("https://") { "https" } else { "http" };
        let told = format!("{scheme}://127.0.0.1:{}", proxy.port);
        member.options.flags.extend(["--initial-advertise-peer-urls".into(), told]);
        member.options.initial_cluster.clone_from(&members);
        member.start();
    }
    cluster.wait_ready().await;
    let front = TestProxy::recording(cluster.members[0].options.client_port).await;
    let scheme = if cluster.members[0].client_url().starts_with("https") { "https" } else { "http" };
    let tls = Tls::new().without_verification();
    let tls = match flags.iter().position(|flag| flag == "--cert-file") {
        Some(at) => tls.certificate(&flags[at + 1], &flags[at + 3]),
        None => tls,
    };
    let endpoint = format!("{scheme}://127.0.0.1:{}", front.port);
    let client = Client::builder().tls(tls).discover(false).connect([endpoint]).await.expect("it listens");
    for _ in 0..10 {
        client.put(SECRETS[0], SECRETS[1]).await.expect("written");
    }
    cluster.wait_equal_digests().await;
    let between: Vec<u8> = proxies.iter().flat_map(TestProxy::recorded).collect();
    assert!(between.len() > 10_000 && front.recorded().len() > 1000, "the proxies record nothing");
    [between, front.recorded()].map(|recorded| SECRETS.iter().any(|secret| holds(&recorded, secret)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_on_the_way_reads_what_is_written() {
    assert_eq!(is_overheard(&[]).await, [true, true], "the proxies can record");
    assert_eq!(is_overheard(&Certificates::make(&[]).of_all()).await, [false, false]);
}

/// Waits until the connection of a client has ended, and a new one is refused for its revoked certificate.
async fn wait_for_revocation(client: &Client, key: &'static str) {
    let put = async || client.with_deadline(Duration::from_secs(1)).put(key, "w").await.err();
    wait_for_value(put, |error| error.as_ref().is_some_and(|error| error.to_string().contains("revoked")))
        .await;
}

/// Creates the users `root` and `app`, who may write below `/app/`, and enables authentication.
async fn add_users(certificates: &Certificates, cluster: &Cluster) {
    certificates.add(&["--user", "root"]);
    let mut auth = AuthClient::new(cluster.members[0].channel().await.expect("it listens"));
    for name in ["root", "app"] {
        let options = Some(oarlock_proto::etcd::authpb::UserAddOptions { no_password: true });
        let user = pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        auth.user_add(user).await.expect("a user is added");
    }
    auth.role_add(pb::AuthRoleAddRequest { name: "app".into() }).await.expect("a role is added");
    let perm =
        Permission { perm_type: Type::Readwrite.into(), key: "/app/".into(), range_end: "/app0".into() };
    let grant = pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm: Some(perm) };
    auth.role_grant_permission(grant).await.expect("a permission is granted");
    for name in ["root", "app"] {
        let role = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        auth.user_grant_role(role).await.expect("a role is granted");
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("it is turned on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_says_who_calls_until_it_is_revoked() {
    let certificates = Certificates::make(&["app", "other"]);
    certificates.revoke("other");
    let mut flags = certificates.of_all();
    flags.extend(certificates.flags(&[("--client-crl-file", "revoked.crl")]));
    let cluster = Cluster::start(1, &texts(&flags)).await;
    certificates.client("other", &cluster).await.err().expect("it is revoked");
    add_users(&certificates, &cluster).await;
    let app = certificates.client("app", &cluster).await.expect("it is a user");
    app.put("/app/k", "v").await.expect("it may");
    assert!(matches!(app.put("/k", "v").await, Err(Error::Rejected { .. })), "it may not");
    let root = certificates.client("root", &cluster).await.expect("it is a user");
    root.put("/k", "v").await.expect("it may do all");

    let url = cluster.members[0].client_url();
    let put = |path: &str, key: &str| {
        let body = format!(r#"{{"key": "{key}", "value": "dg=="}}"#);
        certificates.curl(Some("app"), &["-d", &body, &format!("{url}{path}")])
    };
    assert!(put("/v3/kv/put", "L2FwcC9q").contains("revision"), "in JSON it is the same user");
    assert!(put("/v3/kv/put", "L2o=").contains("permission denied"));
    let services = certificates.curl(Some("app"), &[&format!("{url}/v1/services/web")]);
    assert!(services.contains("denied") || services.contains("may not"), "{services}");

    let session = app.session().open().await.expect("it is a user");
    session.acquire("/app/lead", "me").await.expect("it may").expect("it is free");
    certificates.revoke("app");
    wait_for_revocation(&app, "/app/k").await;
    root.put("/k", "w").await.expect("others notice nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_says_whom_it_speaks_for() {
    let cluster = Cluster::start(1, &["--proxy-protocol-from", "127.0.0.2", "--log-level", "debug"]).await;
    let server = format!("127.0.0.1:{}", cluster.members[0].options.client_port).parse().expect("an address");
    let say = async |words: &str| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind("127.0.0.2:0".parse().expect("an address")).expect("it is this machine's");
        let mut stream = socket.connect(server).await.expect("it listens");
        stream.write_all(words.as_bytes()).await.expect("sent");
        let mut said = String::new();
        // The connection of a refused client may be reset.
        let _ = stream.read_to_string(&mut said).await;
        said
    };
    let ask = "GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    assert!(say(&format!("PROXY TCP4 10.9.8.7 10.0.0.1 4711 2379\r\n{ask}")).await.contains("200 OK"));
    assert_eq!(say(ask).await, "", "it does not say whom it speaks for");
    say("PROXY TCP4 10.9.8.7 10.0.0.1 4712 2379\r\nno HTTP\r\n\r\n").await;
    cluster.members[0].wait_for_log("10.9.8.7:4712").await;
}

/// Moves a running cluster to TLS. First, each member is restarted with certificates, and accepts both kinds of
/// connections. Then the members' URLs are changed. Finally, each member is restarted again, and accepts only TLS.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_running_cluster_moves_to_tls() {
    let certificates = Certificates::make(&[]);
    let mut cluster = Cluster::start(3, &[]).await;
    let load = Load::begin(&cluster).await;
    for position in 0..3 {
        let port = cluster.members[position].options.peer_port;
        let mut flags = certificates.of_peers();
        flags.extend(["--peer-tls".into(), "allow".into()]);
        for name in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
            flags.extend([name.into(), format!("http://127.0.0.1:{port}")]);
        }
        cluster.members[position].options.flags = flags;
        cluster.members[position].replace(None).await;
        cluster.wait_ready().await;
        load.wait_for_progress().await;
    }
    for member in cluster.list_members(0).await {
        let peer_urls = member.peer_urls.iter().map(|url| url.replace("http://", "https://")).collect();
        let channel = cluster.members[0].channel().await.expect("it listens");
        let update = v1::UpdateMemberRequest { id: member.id, peer_urls };
        ClusterClient::new(channel).update_member(update).await.expect("it has a new address");
        load.wait_for_progress().await;
    }
    for position in 0..3 {
        cluster.members[position].options.flags = certificates.of_peers();
        cluster.members[position].replace(None).await;
        cluster.wait_ready().await;
        load.wait_for_progress().await;
    }
    let members = cluster.list_members(0).await;
    assert!(members.iter().all(|member| member.peer_urls[0].starts_with("https://")), "{members:?}");
    load.end().await;
}

/// Replaces a file, and waits until every member has loaded the new one for this number of ports.
async fn replace(cluster: &Cluster, certificates: &Certificates, name: &str, text: &str, ports: usize) {
    let uses =
        || cluster.members.iter().map(|member| member.log().matches("new certificates are in use").count());
    let before: Vec<usize> = uses().collect();
    certificates.put(name, text);
    cluster.members.iter().for_each(MemberProcess::hang_up);
    eventually(&format!("all members use {name}"), async || {
        !uses().zip(&before).any(|(now, before)| now < before + ports)
    })
    .await;
}

/// Replaces the CA in three steps: members trust the new CA in addition to the old one, then get certificates from the
/// new one, and finally trust only the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn everything_is_replaced_while_clients_write() {
    let users = ["app", "other", "former"];
    let certificates = Certificates::make(&users);
    certificates.revoke("former");
    let mut flags = certificates.of_all();
    flags.extend(certificates.flags(&[("--client-crl-file", "revoked.crl")]));
    // The members' connections break, and a write that is lost there is forwarded again after half an election timeout.
    flags.push(DEFAULT_ELECTIONS.to_owned());
    let cluster = Cluster::start(3, &texts(&flags)).await;
    let load = Load::begin_with(&cluster, Some(certificates.tls("app"))).await;
    certificates.put("old.crt", &certificates.text("user-app.crt"));
    let next = certificates.renewed(&users);

    let both = certificates.text("ca.crt") + &next.text("ca.crt");
    replace(&cluster, &certificates, "ca.crt", &both, 2).await;
    load.wait_for_progress().await;
    for name in users.map(|user| format!("user-{user}.crt")) {
        certificates.put(&name, &next.text(&name));
    }
    replace(&cluster, &certificates, "member-all.crt", &next.text("member-all.crt"), 2).await;
    load.wait_for_progress().await;
    let other = certificates.client("other", &cluster).await.expect("the new authority is believed");
    replace(&cluster, &certificates, "ca.crt", &next.text("ca.crt"), 2).await;
    // Connections with an old certificate must end within this time.
    tokio::time::sleep(Duration::from_secs(4)).await;
    load.wait_for_progress().await;
    let old =
        certificates.tls("app").certificate(certificates.file("old.crt"), certificates.file("user-app.key"));
    let refused = Client::builder().tls(old).connect(cluster.endpoints()).await;
    refused.err().expect("the old authority is believed no more");

    other.put("/other", "v").await.expect("nobody has revoked it");
    next.revoke("other");
    certificates.put("revoked.crl", &next.text("revoked.crl"));
    let revoked = std::time::Instant::now();
    wait_for_revocation(&other, "/other").await;
    assert!(revoked.elapsed() < Duration::from_secs(10), "a revoked certificate counts for too long");
    load.wait_for_progress().await;
    // A call that meets the announced end of its connection is not executed. Go's gRPC sends it again, tonic does not.
    let mut failures = load.failures();
    failures.retain(|failure| !failure.contains(r#"GoAway(b"", NO_ERROR, Remote)"#));
    assert_eq!(failures, Vec::<String>::new());
    load.end().await;
}
