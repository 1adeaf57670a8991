//! Pages and forms tell the whole truth: about sessions of keys, etcd's locks, compacted history, and long values.

use super::connect;
use super::visitor::{ConsoleVisitor, encoded};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, wait_for_value};
use serde_json::{Value, json};

/// Calls etcd's JSON API.
async fn etcd(member: &MemberProcess, path: &str, request: Value) {
    let response = member.http_post(&format!("/v3/{path}"), &request.to_string()).await.expect("it answers");
    assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn put_back_says_and_does_what_happens_to_the_session() {
    let cluster = Cluster::start(1, &["--console=write"]).await;
    let member = &cluster.members[0];
    let visitor = ConsoleVisitor::at(member);
    let oarlock = Oarlock::new(&cluster.endpoints());
    etcd(member, "lease/grant", json!({ "ID": 7, "TTL": 600 })).await;
    for (key, leases, words) in [
        ("/was-permanent", [0, 7], "no longer ends with session 7"),
        ("/was-leased", [7, 0], "comes back without one"),
        ("/always-leased", [7, 7], "stays with session 7, and is deleted when that ends"),
    ] {
        for (value, lease) in ["good", "bad"].into_iter().zip(leases) {
            let put = json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(value), "lease": lease });
            etcd(member, "kv/put", put).await;
        }
        let link = visitor.get(&format!("keys?key={key}")).await.link("keys/restore").expect("it is offered");
        let form = visitor.get(&link).await;
        assert!(form.text().contains(words), "{key}: {}", form.text());
        assert_eq!(visitor.post(&link, &form.filled_form()).await.status, 303);
    }
    etcd(member, "lease/revoke", json!({ "ID": 7 })).await;
    assert_eq!(oarlock.text(&["get", "/was-permanent"]), "good");
    assert_eq!(oarlock.text(&["get", "/was-leased"]), "good");
    assert_ne!(oarlock.run(&["get", "/always-leased"]).code, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_of_etcds_clients_have_a_holder_and_a_queue() {
    let cluster = Cluster::start(1, &[]).await;
    let member = &cluster.members[0];
    let visitor = ConsoleVisitor::at(member);
    for lease in [0xbeef, 0xabc] {
        etcd(member, "lease/grant", json!({ "ID": lease, "TTL": 600 })).await;
    }
    etcd(member, "lock/lock", json!({ "name": STANDARD.encode("/locks/migrate"), "lease": 0xbeef })).await;
    // The waiter's key sorts first, but is younger.
    etcd(member, "kv/put", json!({ "key": STANDARD.encode("/locks/migrate/abc"), "lease": 0xabc })).await;

    let text = visitor.get("locks?name=/locks/migrate").await.text();
    assert!(text.contains("holds /locks/migrate/beef 48879") && !text.contains("Nobody"), "{text}");
    assert!(text.contains("waits /locks/migrate/abc 2748"), "{text}");
    assert!(visitor.get("locks?name=/locks").await.text().contains("Nobody holds this lock"));
    assert!(!visitor.get("locks").await.text().contains("Nobody"));
    for (address, link) in [
        ("search?q=000000000000beef", "sessions?id=48879"),
        ("search?q=/locks/migrate", "locks?name=/locks/migrate"),
        ("sessions", "locks?name=/locks/migrate"),
        ("keys?key=/locks/migrate/beef", "locks?name=/locks/migrate"),
    ] {
        assert!(visitor.get(address).await.link(link).is_some(), "{address} has no link to {link}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_say_where_the_history_begins() {
    let cluster = Cluster::start(1, &[]).await;
    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/app/old", "1"]);
    oarlock.text(&["delete", "/app/old"]);
    oarlock.text(&["put", "/app/twice", "1"]);
    oarlock.text(&["put", "/app/twice", "2"]);
    let addresses = ["keys?key=/app/old", "keys?key=/app/twice", "keys/deleted?prefix=/app/"];
    for address in addresses {
        assert!(!visitor.get(address).await.text().contains("compacted"), "{address}");
    }
    etcd(&cluster.members[0], "kv/compaction", json!({ "revision": 5, "physical": true })).await;
    for address in addresses {
        let text = visitor.get(address).await.text();
        assert!(
            text.contains("history before revision 5 is compacted") && text.contains("--archive"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_difference_marks_each_change_of_a_long_line() {
    let cluster = Cluster::start(1, &[]).await;
    let client = connect(&cluster, "").await;
    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    let networks: String =
        (0..480).map(|number| format!("10.{}.{}.0/24,", number / 250, number % 250)).collect();
    let in_three_places = networks.replace("10.0.9.0/24,", "").replace("10.1.0.0/24", "0.0.0.0/0") + "::/0";
    let letters = "ä".repeat(5000);
    for (old, new, marks) in [
        (networks.clone(), networks.clone() + "0.0.0.0/0", &["0.0.0.0/0"][..]),
        (networks.clone(), in_three_places, &["0.0.0.0/0,", "::/0"]),
        (letters.repeat(2), format!("{letters}ö{letters}"), &["ö"]),
    ] {
        client.put("/list", old).await.expect("a key is written");
        client.put("/list", new).await.expect("a key is written");
        let link = visitor.get("keys?key=/list").await.link("keys/compare").expect("the newest change");
        let page = visitor.get(&link).await;
        let added = page.between("<ins>", "</ins>").expect("a line was added");
        for mark in marks {
            assert!(added.contains(&format!("<mark>{mark}</mark>")), "{mark}: {added}");
        }
        assert!(added.contains("equal bytes") && !page.body.contains("\\x"), "{added}");
    }
}

/// Encodes a short field of protobuf.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[(number << 3) | 2, content.len() as u8][..], content].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_tell_names_apart_and_decode_kubernetes() {
    let cluster = Cluster::start(1, &["--console-title=staging"]).await;
    let client = connect(&cluster, "").await;
    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    let long = "x".repeat(900);
    for key in ["a b".to_owned(), "a b ".to_owned(), format!("{long}-one"), format!("{long}-two")] {
        client.put(format!("/f/{key}"), "12345").await.expect("a key is written");
    }
    let folder = visitor.get("keys?prefix=/f/").await.text();
    for words in [r"a b\x20", "x-one", "x-two", " 5 B ", "Changed"] {
        assert!(folder.contains(words), "{words}: {folder}");
    }
    let page = visitor.get(&format!("keys?key={}", encoded("/f/a b"))).await;
    assert_eq!(page.between("<title>", "</title>"), Some("/f/a b · Keys · staging · Oarlock"));
    assert!(page.between("<header>", "</header>").is_some_and(|header| header.contains("staging")));

    let kind = [field(1, b"v1"), field(2, b"ConfigMap")].concat();
    let metadata = [field(1, b"limits"), field(2, b""), field(3, b"shop")].concat();
    let object = [field(1, &metadata), field(2, &[field(1, b"rate"), field(2, b"200")].concat())].concat();
    let stored = [b"k8s\0".to_vec(), field(1, &kind), field(2, &object)].concat();
    client.put("/registry/cut", stored[..30].to_vec()).await.expect("a key is written");
    client.put("/registry/whole", stored).await.expect("a key is written");
    let text = visitor.get("keys?key=/registry/whole").await.text();
    let decoded = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: limits\n  namespace: shop\n2:\n  1: rate\n  2: 200\n";
    assert!(text.contains(decoded), "{text}");
    assert!(visitor.get("keys?key=/registry/cut").await.text().contains(r"k8s\x00"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_first_line_says_healthy_or_the_worst_problem() {
    let mut cluster = Cluster::start(3, &[]).await;
    let address = cluster.members[2].client_url();
    let page = ConsoleVisitor::at(&cluster.members[0]).wait_for("", "3 of 3 members agree").await;
    let state = page.between("<dt>State</dt><dd>", "</dd>").expect("the state has its own size");
    assert!(state.ends_with("KiB") || state.ends_with(" B") || state.len() <= "9.9 MiB".len(), "{state}");
    cluster.members[2].kill();
    let page = ConsoleVisitor::at(&cluster.members[0]).wait_for("", "n3 silent").await;
    let first_line = page.between("<h1", "</h1>").expect("a heading");
    assert!(
        ["Just now: ", "At risk: ", "Broken: "].iter().any(|start| first_line.contains(start)),
        "{first_line}"
    );
    assert!(page.text().contains(&address) && !page.text().contains("Unchecked"), "{}", page.text());

    let alone = Cluster::start(1, &[]).await;
    let visitor = ConsoleVisitor::at(&alone.members[0]);
    assert!(
        visitor.wait_for("", "Healthy.").await.body.contains(r#"<h1 class="verdict good">Healthy.</h1>"#)
    );

    let full = Cluster::start(1, &["--quota-backend-bytes=1"]).await;
    // The write may come before or after the member has noticed its size.
    Oarlock::new(&full.endpoints()).run(&["put", "/k", "v"]);
    // The members' last survey may be from before the first election.
    let visitor = ConsoleVisitor::at(&full.members[0]);
    let load = async || visitor.wait_for("", "n1 out of space").await;
    let page = wait_for_value(load, |page| !page.text().contains("has elected no leader")).await;
    assert!(page.between("<h1", "</h1>").is_some_and(|line| line.contains("quota")), "{}", page.text());
}
