//! Keys, and the protection against web pages.

use super::{KEY, OTHER_KEY, SentRequest, ask, send};
use oarlock_test_cluster::{Cluster, Oarlock};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_values_are_taken_as_they_are() {
    let cluster = Cluster::start(1, &["--max-request-bytes=2000"]).await;
    let member = &cluster.members[0];
    let oarlock = Oarlock::new(&cluster.endpoints());

    for (path, key) in [("a", "a"), ("/a", "/a"), ("a//b/", "a//b/"), ("%2Fa%252F+%3F", "/a%2F+?")] {
        let value = format!("value=%20 of {key}");
        let revision = send(member, &format!("PUT /v1/kv/{path}"), "", &value).await.ok();
        assert_eq!(oarlock.text(&["get", key]), value);
        let read = ask(member, &format!("GET /v1/kv/{path}")).await;
        assert_eq!((&read.body, read.header("oarlock-mod-revision")), (&value, revision.as_str()));
    }

    // An empty value differs from a missing key, and deleting twice is no error.
    ask(member, "PUT /v1/kv/a").await.ok();
    assert_eq!(ask(member, "GET /v1/kv/a").await.ok(), "");
    ask(member, "DELETE /v1/kv/a").await.ok();
    ask(member, "DELETE /v1/kv/a").await.ok();
    assert!(ask(member, "GET /v1/kv/a").await.refused(404, "not_found").contains("/v1/kv//"));
    ask(member, "GET /v1/kv/a//b/").await.ok();

    send(member, "PUT /v1/kv/a", "", &"x".repeat(1999)).await.ok();
    send(member, "PUT /v1/kv/a", "", &"x".repeat(2000)).await.refused(413, "too_large");

    for request in ["GET /v1/kv/", "POST /v1/locks/", "DELETE /v1/elections/"] {
        assert!(ask(member, request).await.refused(400, "bad_request").contains("name is empty"));
    }

    let mut cut = TcpStream::connect(("127.0.0.1", member.options.client_port)).await.expect("it listens");
    let head = "PUT /v1/kv/cut HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 9";
    cut.write_all(format!("{head}\r\n\r\nabc").as_bytes()).await.expect("it reads");
    cut.shutdown().await.expect("it is open");
    assert!(SentRequest(cut).response().await.refused(400, "bad_request").contains("cut off"));

    let posted = send(member, "POST /v1/kv/a", "", "x").await;
    assert!(posted.refused(405, "wrong_method").contains("-X PUT") && posted.header("allow").contains("PUT"));
    for request in ["DELETE /v1/kv", "GET /v2/keys/a"] {
        let unknown = ask(member, request).await;
        assert!(unknown.status == 404 && unknown.body.contains("/v1/kv/KEY"), "{unknown:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_condition_is_checked_or_refused() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let put =
        async |query: &str, headers| send(member, &format!("PUT /v1/kv/k?{query}"), headers, "new").await;
    let delete = async |query: &str| ask(member, &format!("DELETE /v1/kv/k?{query}")).await;

    let old = ask(member, "POST /v1/locks/a").await.ok();
    ask(member, &format!("DELETE /v1/locks/a?token={old}")).await.ok();
    let held = ask(member, "POST /v1/locks/a").await.ok();
    let revision = send(member, "PUT /v1/kv/k?if_absent=true", "", "first").await.ok();

    // No condition that holds hides one that does not.
    for (query, code) in [
        ("if_absent=true".to_owned(), "exists"),
        ("if_revision=0".to_owned(), "changed"),
        (format!("if_revision={revision}&if_absent=true"), "exists"),
        (format!("guard=lock:a={held}&if_revision=1"), "changed"),
        (format!("guard=lock:a={old}&if_revision={revision}"), "fenced"),
        (format!("guard=lock:a={held}&guard=election:a={held}"), "fenced"),
    ] {
        put(&query, "").await.refused(412, code);
    }
    delete("if_revision=1").await.refused(412, "changed");
    delete(&format!("guard=lock:a={old}")).await.refused(412, "fenced");

    // These are conditions of Consul and of etcd 2, unset variables of a shell, and mistakes.
    for query in
        ["cas=1", "prevValue=", "recurse", "guard=", "guard=lock:a=", "if_absent", "if_absent=1", "ttl=5"]
    {
        put(query, "").await.refused(400, "bad_request");
        delete(query).await.refused(400, "bad_request");
    }
    put(&format!("if_revision={revision}&if_revision=1"), "").await.refused(400, "bad_request");
    for header in
        ["if-match: \"1\"\r\n", "if-none-match: *\r\n", "oarlock-guard: a=1\r\n", "idempotency-key: 1\r\n"]
    {
        put("", header).await.refused(400, "bad_request");
    }
    send(member, "DELETE /v1/kv/k", "", "if_revision=1").await.refused(400, "bad_request");
    assert_eq!(ask(member, "GET /v1/kv/k").await.ok(), "first");

    let revision = put(&format!("guard=lock:a={held}&if_revision={revision}"), "").await.ok();
    assert_eq!(ask(member, "GET /v1/kv/k").await.ok(), "new");
    delete(&format!("if_revision={revision}")).await.ok();
    ask(member, "GET /v1/kv/k").await.refused(404, "not_found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_write_happens_once() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];

    let first = send(member, "PUT /v1/kv/k?if_absent=true", KEY, "mine").await.ok();
    send(member, "DELETE /v1/kv/k", OTHER_KEY, "").await.ok();
    send(member, "PUT /v1/kv/k", "", "theirs").await.ok();

    assert_eq!(send(member, "PUT /v1/kv/k?if_absent=true", KEY, "mine").await.ok(), first);
    send(member, "DELETE /v1/kv/k", OTHER_KEY, "").await.ok();
    send(member, "PUT /v1/kv/k?if_absent=true", KEY, "other").await.refused(422, "key_reused");
    send(member, "PUT /v1/kv/k", OTHER_KEY, "").await.refused(422, "key_reused");
    assert_eq!(ask(member, "GET /v1/kv/k").await.ok(), "theirs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_pages_get_nothing_and_a_value_is_no_page() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let page = "<html><script>alert(1)</script>";
    send(member, "PUT /v1/kv/a.html", "content-type: text/html\r\n", page).await.ok();

    for request in ["PUT /v1/kv/a.html", "DELETE /v1/kv/a.html", "POST /v1/locks/a", "POST /v1/elections/a"] {
        for origin in ["origin: http://foreign.example\r\n", "origin: null\r\n"] {
            assert_eq!(send(member, request, origin, "").await.status, 403, "{request}");
        }
    }
    ask(member, "POST /v1/locks/a").await.ok();

    let read =
        send(member, "GET /v1/kv/a.html", "accept: text/html\r\nuser-agent: Mozilla/5.0\r\n", "").await;
    assert_eq!(read.ok(), page);
    assert_eq!(read.header("content-type"), "application/octet-stream");
    assert_eq!(read.header("x-content-type-options"), "nosniff");
    assert!(read.header("content-security-policy").contains("sandbox"));

    // Under a name that the server does not know, curl and Node.js may read, but no browser.
    for (headers, status) in [
        ("user-agent: curl/8", 200),
        ("accept-language: *\r\nsec-fetch-mode: cors", 200),
        ("user-agent: Mozilla/5.0", 403),
        ("user-agent: curl/8\r\naccept-language: en", 403),
    ] {
        let headers = format!("host: foreign.example\r\n{headers}\r\n");
        assert_eq!(send(member, "GET /v1/kv/a.html", &headers, "").await.status, status, "{headers}");
    }
}
