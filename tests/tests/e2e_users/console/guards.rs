//! Which requests the console serves: origins, host names, logins, modes, and members without a majority.

use super::visitor::ConsoleVisitor;
use super::{MAIN_PAGES, connect, enable_authentication};
use oarlock_test_cluster::{Certificates, Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, PATIENCE};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

const RESTORE: &str = "keys/restore?key=/app/k&revision=2";

async fn put_twice(cluster: &Cluster) {
    let client = connect(cluster, "").await;
    for value in ["old", "new"] {
        client.put("/app/k", value).await.expect("a key is written");
    }
}

/// Sends a GET with these header lines, and returns the lines of the response as they come.
pub async fn open(member: &MemberProcess, address: &str, headers: &str) -> Lines<BufReader<TcpStream>> {
    let mut socket = TcpStream::connect(("127.0.0.1", member.options.client_port)).await.expect("it listens");
    socket
        .write_all(format!("GET /console/{address} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
        .await
        .expect("sent");
    BufReader::new(socket).lines()
}

/// Reads lines until one has these words.
pub async fn read_until(lines: &mut Lines<BufReader<TcpStream>>, words: &str) {
    let read =
        async { while !lines.next_line().await.expect("read").expect("it goes on").contains(words) {} };
    tokio::time::timeout(PATIENCE, read).await.unwrap_or_else(|_| panic!("no line has {words:?}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_pages_can_neither_act_nor_read_whatever_cors_allows() {
    let cluster = Cluster::start(1, &["--console=write", "--cors=*"]).await;
    put_twice(&cluster).await;
    let (visitor, oarlock) = (ConsoleVisitor::at(&cluster.members[0]), Oarlock::new(&cluster.endpoints()));
    let form = visitor.get(RESTORE).await.filled_form();
    for headers in [
        &[][..],
        &["origin: http://localhost:1"],
        &["origin: https://localhost"],
        &["origin: null"],
        &["sec-fetch-site: same-site"],
        &["sec-fetch-site: cross-site", "sec-fetch-dest: document", "origin: http://localhost"],
    ] {
        for address in [RESTORE, "login", "logout"] {
            assert_eq!(
                visitor.send("POST", address, headers, &form).await.status,
                403,
                "{address} {headers:?}"
            );
        }
    }
    assert_eq!(oarlock.text(&["get", "/app/k"]), "new");
    for (headers, status) in [
        (&["origin: http://localhost:1"][..], 403),
        (&["sec-fetch-site: same-site", "sec-fetch-dest: iframe"], 403),
        (&["sec-fetch-site: cross-site", "sec-fetch-dest: document"], 200),
    ] {
        let page = visitor.send("GET", "keys?key=/app/k", headers, "").await;
        assert_eq!((page.status, page.header("access-control-allow-origin")), (status, ""), "{headers:?}");
        let policy = page.header("content-security-policy");
        assert!(policy.contains("default-src 'none'") && policy.contains("frame-ancestors 'none'"));
        assert_eq!(page.header("x-content-type-options"), "nosniff");
    }
    let first_line = open(&cluster.members[0], "keys", "host: rebound.example").await.next_line().await;
    assert_eq!(first_line.expect("read").as_deref(), Some("HTTP/1.1 403 Forbidden"));
    assert_eq!(visitor.send("POST", RESTORE, &["sec-fetch-site: same-origin"], &form).await.status, 303);
    assert_eq!(oarlock.text(&["get", "/app/k"]), "old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_flag_decides_whether_the_console_acts_reads_or_exists() {
    for (flag, has_auth) in [("--console=auto", false), ("--console=read", true)] {
        let cluster =
            Cluster::start(1, &[flag, "--bcrypt-cost=4", "--host-whitelist=localhost,db.example"]).await;
        put_twice(&cluster).await;
        let mut visitor = ConsoleVisitor::at(&cluster.members[0]);
        if has_auth {
            enable_authentication(&cluster).await;
            visitor = ConsoleVisitor::logged_in(&cluster.members[0], "root").await;
        }
        let page = visitor.get("keys?key=/app/k").await;
        assert!(page.text().contains("Read-only") && page.link("keys/restore").is_none(), "{}", page.text());
        let refused = visitor.post(RESTORE, "seen=3").await;
        assert!(refused.status == 403 && refused.text().contains("--console"), "{refused:?}");
        read_until(&mut open(&cluster.members[0], "console.css", "host: db.example").await, "200 OK").await;
    }
    let cluster = Cluster::start(1, &["--console=off"]).await;
    assert_eq!(ConsoleVisitor::at(&cluster.members[0]).get("").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn users_see_what_their_roles_allow_until_their_login_ends() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    put_twice(&cluster).await;
    connect(&cluster, "").await.put("/secret/k", "classified").await.expect("a key is written");
    enable_authentication(&cluster).await;
    let (member, oarlock) = (&cluster.members[0], Oarlock::new(&cluster.endpoints()));
    let stranger = ConsoleVisitor::at(member);
    for address in MAIN_PAGES.into_iter().chain(["search?q=k", "keys/download?key=/app/k", RESTORE]) {
        assert_eq!(stranger.get(address).await.status, 401, "{address}");
    }
    assert!(
        stranger.post("login", "user=app&password=x").await.text().contains("Wrong user name or password")
    );
    for (next, location) in [("/console/locks", "/console/locks"), ("//other.example/", "/console/")] {
        let response = stranger.post("login", &format!("user=app&password=app&next={next}")).await;
        assert_eq!(response.header("location"), location);
        assert!(response.header("set-cookie").ends_with("; HttpOnly; SameSite=Strict"));
    }

    let app = ConsoleVisitor::logged_in(member, "app").await;
    assert!(app.get("").await.text().contains("Not checked"));
    let keys = app.get("keys").await;
    assert!(
        keys.text().contains("Not permitted") && keys.link("keys?prefix=/app/").is_some(),
        "{}",
        keys.text()
    );
    for address in
        ["keys?key=/secret/k", "keys/download?key=/secret/k", "keys/compare?key=/secret/k&revision=4"]
    {
        let page = app.get(address).await;
        assert!(page.status == 403 && !page.body.contains("classified"), "{page:?}");
    }
    let found = app.get("search?q=k").await;
    assert!(found.link("keys?key=/app/k").is_some() && !found.body.contains("secret"), "{}", found.text());
    assert!(
        app.get("access?user=app&kind=key&name=/app/k").await.text().contains("Yes, app may write /app/k")
    );
    let cookie = format!("cookie: {}", app.cookie);
    let other_api = member.http("GET", "/v1/services", std::slice::from_ref(&cookie), "").await;
    assert!(other_api.expect("it answers").starts_with("HTTP/1.1 401"), "only the console reads the cookie");

    let mut live =
        open(member, "keys?key=/app/k", &format!("host: localhost\r\naccept: text/event-stream\r\n{cookie}"))
            .await;
    read_until(&mut live, "<span>new</span>").await;
    oarlock.text(&["--user=app:app", "put", "/app/k", "newer"]);
    read_until(&mut live, "<span>newer</span>").await;
    oarlock.text(&["--user=root:root", "auth", "remove", "app"]);
    read_until(&mut live, "event: logout").await;
    assert_eq!(app.get("keys?key=/app/k").await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_tls_a_certificate_logs_in_and_the_cookie_is_secure() {
    let certificates = Certificates::make(&["root", "app"]);
    let flags = [certificates.of_all(), vec!["--bcrypt-cost=4".to_owned()]].concat();
    let cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    crate::scene::Operator::of(&cluster.members[0]).await;
    let url = cluster.members[0].client_url();
    let page = certificates.curl(Some("app"), &[&format!("{url}/console/keys")]);
    assert!(
        page.contains("<bdi>app</bdi>") && page.contains("Not permitted") && !page.contains("Log out"),
        "{page}"
    );
    let login = [
        "-i",
        "-H",
        &format!("origin: {url}"),
        "-d",
        "user=root&password=root",
        &format!("{url}/console/login"),
    ];
    let response = certificates.curl(Some("app"), &login);
    assert!(
        response.contains("set-cookie: __Host-oarlock-") && response.contains("; Path=/; Secure;"),
        "{response}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_users_log_in_and_read_but_do_not_act() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS, "--bcrypt-cost=4"]).await;
    put_twice(&cluster).await;
    enable_authentication(&cluster).await;
    ConsoleVisitor::at(&cluster.members[0]).wait_for("", "Log in").await;
    let root = ConsoleVisitor::logged_in(&cluster.members[0], "root").await;
    root.wait_for("", "3 of 3 members agree").await;
    let form = root.wait_for(RESTORE, "Put back").await.filled_form();
    cluster.members[1].kill();
    cluster.members[2].kill();
    let root = ConsoleVisitor::logged_in(&cluster.members[0], "root").await;
    for address in MAIN_PAGES {
        assert_eq!(root.wait_for(address, "No majority").await.status, 200);
    }
    root.wait_for("", "n2 silent").await;
    let page = root.wait_for("keys?key=/app/k", "last heard from a leader").await;
    assert!(page.body.contains("<span>new</span>") && page.link("keys/restore").is_none(), "{}", page.text());
    let refused = root.post(RESTORE, &form).await;
    assert!(refused.status == 503 && refused.text().contains("Actions are closed until"), "{refused:?}");
}
