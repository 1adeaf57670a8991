//! The five actions: for every role, after a change of their subject, and with a real shim.

use super::visitor::ConsoleVisitor;
use super::{ConsoleClient, OPEN_CALL, UNKNOWN_CALL, connect, enable_authentication};
use oarlock_test_cluster::{Cluster, Oarlock};
use std::io::{BufRead, BufReader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn each_action_is_offered_and_done_for_a_role_or_neither() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    enable_authentication(&cluster).await;
    let (member, oarlock) = (&cluster.members[0], Oarlock::new(&cluster.endpoints()));
    let (app, root) = (connect(&cluster, "app").await, ConsoleVisitor::logged_in(member, "root").await);
    for user in ["root", "operator", "auditor", "backup", "app", "reader"] {
        let name = format!("/app/{user}");
        for (key, value) in [("", "old"), ("", "new"), ("/keys/7", UNKNOWN_CALL), ("/open/keys/7", OPEN_CALL)]
        {
            app.put(format!("{name}{key}"), value).await.expect("app may write");
        }
        let session = app.session().open().await.expect("a session");
        let _hold = session.mutex(name.clone()).acquire().await.expect("it is free");
        oarlock.text(&["--user=app:app", "pool", "create", &name, "--slots", "2"]);
        let _member =
            ConsoleClient::start(&oarlock, &["--user=app:app", "pool", "join", &name, "--instance", "a"]);
        root.wait_for(&format!("pools?pool={name}&instance=a"), "2 shards").await;
        let visitor = ConsoleVisitor::logged_in(member, user).await;
        // Page, action, users that may act, and the page's words after the action.
        for (address, action, permitted, result) in [
            (format!("keys?key={name}"), "keys/restore", ["root", "app"], "Downloadold"),
            (format!("locks?name={name}"), "locks/revoke", ["root", "operator"], "Nobody holds"),
            (format!("pools?pool={name}"), "pools/drain", ["root", "app"], "draining"),
            (format!("work?shim={name}"), "work/settle", ["root", "app"], "No call at a shim"),
            (format!("sessions?id={}", session.id()), "sessions/end", ["root", "app"], "does not exist"),
        ] {
            let is_permitted = permitted.contains(&user);
            let link =
                root.get(&address).await.link(action).unwrap_or_else(|| panic!("root has no {action}"));
            assert_eq!(visitor.get(&address).await.link(action).is_some(), is_permitted, "{user} {action}");
            assert_eq!(
                visitor.get(&link).await.status,
                if is_permitted { 200 } else { 403 },
                "{user} {action}"
            );
            let form = format!("{}&outcome=not-executed", root.get(&link).await.filled_form());
            let response = visitor.post(&link, &form).await;
            assert_eq!(
                response.status,
                if is_permitted { 303 } else { 403 },
                "{user} {action}: {}",
                response.text()
            );
            assert_eq!(root.get(&address).await.text().contains(result), is_permitted, "{user} {action}");
            if let Some(back) = response.header("location").strip_prefix("/console/") {
                assert!(!visitor.get(back).await.text().contains("Done"), "an address alone proves nothing");
                let cookie = format!("cookie: {}", response.cookie());
                let done = visitor.send("GET", back, &[&cookie], "").await.text();
                assert!(done.contains("Done"), "{user} {action}");
                // The member is the only one of its pool.
                assert!(action != "pools/drain" || done.contains("It keeps the shards"), "{done}");
            }
        }
    }
    assert!(root.get("keys?key=/app/app").await.text().contains("by app, in revision"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_form_does_nothing_after_its_subject_has_changed() {
    let cluster = Cluster::start(1, &["--console=write"]).await;
    let (client, oarlock) = (connect(&cluster, "").await, Oarlock::new(&cluster.endpoints()));
    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    for (key, value) in
        [("/k", "old"), ("/k", "new"), ("/shims/b/keys/7", UNKNOWN_CALL), ("/shims/b/open/keys/7", OPEN_CALL)]
    {
        client.put(key, value).await.expect("a key is written");
    }
    let session = client.session().open().await.expect("a session");
    let hold = session.mutex("l").acquire().await.expect("it is free");
    oarlock.text(&["pool", "create", "p", "--slots", "2"]);
    let _a = ConsoleClient::start(&oarlock, &["pool", "join", "p", "--instance", "a"]);
    visitor.wait_for("pools", "all owned").await;
    let drain = visitor.get("pools?pool=p").await.link("pools/drain").expect("it is offered");
    let alone = visitor.get(&drain).await.text();
    assert!(alone.contains("hands over 0 shards") && alone.contains("2 shards: pinned"), "{alone}");
    let mut forms = Vec::new();
    for (address, action, change) in [
        ("keys?key=/k".to_owned(), "keys/restore", "− newest"),
        ("locks?name=l".to_owned(), "locks/revoke", "holds it now (successor)"),
        (format!("sessions?id={}", session.id()), "sessions/end", "another is released"),
        ("pools?pool=p".to_owned(), "pools/drain", "New owner"),
        ("work".to_owned(), "work/settle", "second attempt"),
    ] {
        let link = visitor.get(&address).await.link(action).expect("it is offered");
        let form = format!("{}&outcome=not-executed", visitor.get(&link).await.filled_form());
        if !form.contains("typed=&") {
            assert_eq!(visitor.post(&link, &form.replace("typed=", "typed=x")).await.status, 400, "{action}");
        }
        forms.push((address, action, link, form, change));
    }

    client.put("/k", "newest").await.expect("a key is written");
    client
        .put("/shims/b/keys/7", UNKNOWN_CALL.replace("timeout", "second attempt"))
        .await
        .expect("a key is written");
    hold.release().await.expect("it was held");
    let successor = client.session().open().await.expect("a session");
    let _next = successor.mutex("l").metadata("successor").acquire().await.expect("it is free");
    let _another = session.mutex("another").acquire().await.expect("it is free");
    let _b = ConsoleClient::start(&oarlock, &["pool", "join", "p", "--instance", "b"]);
    visitor.wait_for("pools?pool=p&instance=b", "1 shard").await;
    for (address, action, link, form, change) in forms {
        let response = visitor.post(&link, &form).await;
        let text = response.text();
        assert!(
            response.status == 409 && text.contains("Nothing was done") && text.contains(change),
            "{link}: {text}"
        );
        assert!(visitor.get(&address).await.link(action).is_some(), "{action} was done");
    }
    assert_eq!(oarlock.text(&["get", "/k"]), "newest");
    assert!(!oarlock.text(&["pool", "status", "p"]).contains("draining"));

    oarlock.text(&["delete", "/k"]);
    let key = visitor.get("keys/deleted?prefix=/").await.link("keys?key=/k").expect("it is listed");
    let link = visitor.get(&key).await.link("keys/restore").expect("it is offered");
    // Forms that arrive together all see the same state, so only the comparison in the write can stop them.
    let form = visitor.get(&link).await.filled_form();
    let responses = futures::future::join_all((0..8).map(|_| visitor.post(&link, &form))).await;
    let mut statuses: Vec<u16> = responses.iter().map(|response| response.status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [303, 409, 409, 409, 409, 409, 409, 409]);
    assert_eq!(oarlock.text(&["get", "/k"]), "newest");
}

async fn pay(shim: &str, key: &str) -> String {
    let mut socket = TcpStream::connect(shim).await.expect("the shim listens");
    let head = format!("POST /pay HTTP/1.1\r\nhost: bank\r\nidempotency-key: {key}\r\nconnection: close\r\n");
    socket.write_all(format!("{head}content-length: 0\r\n\r\n").as_bytes()).await.expect("sent");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.expect("the shim responds");
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_real_shim_follows_what_the_console_has_settled() {
    let cluster = Cluster::start(1, &["--console=write"]).await;
    let (visitor, oarlock) = (ConsoleVisitor::at(&cluster.members[0]), Oarlock::new(&cluster.endpoints()));
    let bank = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let backend = format!("http://{}", bank.local_addr().expect("it is bound"));
    // The bank hangs up on its first two calls.
    let _bank = tokio::spawn(async move {
        let mut calls = 0;
        while let Ok((mut socket, _)) = bank.accept().await {
            calls += usize::from(socket.read(&mut [0; 4096]).await.expect("a call") > 0);
            if calls > 2 {
                socket
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nsent")
                    .await
                    .expect("a response");
            }
        }
    });
    let mut shim = ConsoleClient::start(
        &oarlock,
        &["shim", "--name=bank", "--listen=127.0.0.1:0", "--backend", &backend],
    );
    let mut lines = BufReader::new(shim.0.stderr.take().expect("it is piped")).lines();
    let address = lines
        .find_map(|line| Some(line.ok()?.split_once("listens on http://")?.1.split(',').next()?.to_owned()));
    let address = address.expect("the shim says where it listens");
    for (key, outcome, status, body) in [
        ("order-7", "executed&status=201&type=text/plain&body=paid%0D%0Aonce", "HTTP/1.1 201", "paid\nonce"),
        ("order-8", "not-executed", "HTTP/1.1 200", "sent"),
    ] {
        assert!(pay(&address, key).await.starts_with("HTTP/1.1 5"));
        let link = visitor.wait_for("work", "Settle").await.link("work/settle").expect("it is offered");
        let form = visitor.get(&link).await.filled_form();
        assert_eq!(visitor.post(&link, &format!("{form}&outcome=executed&status=7")).await.status, 400);
        assert_eq!(visitor.post(&link, &format!("{form}&outcome={outcome}")).await.status, 303);
        let response = pay(&address, key).await;
        assert!(response.starts_with(status) && response.ends_with(body), "{response}");
        assert!(!oarlock.run(&["work"]).out.contains(key));
    }
}
