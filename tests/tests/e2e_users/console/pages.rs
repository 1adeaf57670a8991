//! Pages that only read: their content, hostile names and values, and their sizes.

use super::visitor::{ConsoleVisitor, encoded};
use super::{ConsoleClient, MAIN_PAGES, connect};
use oarlock_client::{Client, op};
use oarlock_test_cluster::{Cluster, Oarlock};
use std::collections::BTreeSet;

const PAGE_BYTES_MAX: usize = 100_000;
/// Markup, a line break, a bell, and a character that reverses the text behind it.
const HOSTILE: &str = "<planted a=\"b\">&amp;'\r\u{7}\u{202e}x";
const HOSTILE_SHOWN: &str = r#"<planted a="b">&amp;'\r\x07\u{202e}x"#;

async fn put_all(client: &Client, keys: &[Vec<u8>]) {
    for some in keys.chunks(100) {
        let txn = some.iter().fold(client.txn(), |txn, key| txn.then(op::put(key.clone(), "v")));
        txn.await.expect("keys are written");
    }
}

/// Writes records of unfinished work, whose texts are all hostile.
async fn put_work(client: &Client) {
    let text = serde_json::Value::from(HOSTILE);
    for (key, value) in [
        (
            format!("/shims/{HOSTILE}/open/keys/{HOSTILE}"),
            format!(r#"{{"method":{text},"path":{text},"why":{text}}}"#),
        ),
        (format!("/shims/{HOSTILE}/keys/{HOSTILE}"), format!("{{\"state\":\"unknown\",\"why\":{text}}}\n")),
        (format!("/replicated/shop/requests/{HOSTILE}/1"), format!(r#"{{"aside":{{"journal":{text}}}}}"#)),
        (format!("/atomic/damage/1/2/{HOSTILE}"), format!(r#"{{"what":{text},"at":18446744073709551615}}"#)),
        ("/atomic/shop/eu/in-doubt/r1".to_owned(), r#"{"branches":3,"since":1}"#.to_owned()),
        (format!("/queues/{HOSTILE}/items/1"), "item".to_owned()),
        (
            "/oarlock/services/web/1".to_owned(),
            format!(r#"{{"address":{text},"zone":{text},"tags":[{text}]}}"#),
        ),
        ("/oarlock/services/web/2".to_owned(), HOSTILE.to_owned()),
    ] {
        client.put(key, value).await.expect("a record is written");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_names_and_values_stay_text_on_every_page() {
    let cluster = Cluster::start(1, &["--console=write"]).await;
    let (client, oarlock) = (connect(&cluster, "").await, Oarlock::new(&cluster.endpoints()));
    let broken = [b"/", HOSTILE.as_bytes(), b"/\xff\xc3 +%41"].concat();
    for value in
        [HOSTILE.into(), serde_json::json!({ HOSTILE: [HOSTILE] }).to_string().into_bytes(), broken.clone()]
    {
        client.put(broken.clone(), value).await.expect("a key is written");
    }
    client.put(format!("/gone{HOSTILE}"), HOSTILE).await.expect("a key is written");
    oarlock.text(&["delete", &format!("/gone{HOSTILE}")]);
    put_work(&client).await;
    let session = client.session().open().await.expect("a session");
    let _hold = session.mutex(HOSTILE).metadata(HOSTILE).acquire().await.expect("it is free");
    let _waiter = ConsoleClient::start(&oarlock, &["lock", HOSTILE, "--metadata", HOSTILE]);
    oarlock.text(&["pool", "create", HOSTILE]);
    oarlock.text(&["pool", "add", HOSTILE, "<planted>"]);
    let _member = ConsoleClient::start(&oarlock, &["pool", "join", HOSTILE, "--instance", HOSTILE]);
    oarlock.text(&["auth", "add-role", HOSTILE]);
    oarlock.text(&["auth", "grant", HOSTILE, "read", HOSTILE]);
    oarlock.text(&["auth", "add", HOSTILE, "--role", HOSTILE, "--no-password"]);
    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    visitor.wait_for("pools", "all owned").await;
    visitor.wait_for(&format!("locks?name={}", encoded(HOSTILE)), "1 client waits").await;

    let mut waiting: Vec<String> = MAIN_PAGES.map(String::from).into();
    waiting.extend([
        "search?q=PLANTED".to_owned(),
        format!("access?user={0}&kind=key&name={0}", encoded(HOSTILE)),
    ]);
    let (mut seen, mut showing) = (BTreeSet::new(), BTreeSet::new());
    while let Some(address) = waiting.pop() {
        if !seen.insert(address.clone()) {
            continue;
        }
        let page = visitor.get(&address).await;
        assert_eq!(page.status, 200, "{address}: {}", page.text());
        if address.starts_with("keys/download") {
            assert_eq!(page.header("content-type"), "application/octet-stream");
            assert!(page.header("content-disposition").starts_with("attachment"));
            continue;
        }
        // Fields of forms give back what the address had.
        let markup =
            page.body.split("value=\"").map(|part| part.split_once('"').map_or(part, |(_, rest)| rest));
        let is_raw = markup.collect::<String>().contains(['\r', '\u{7}', '\u{202e}', '\u{fffd}']);
        assert!(!page.body.contains("<planted") && !is_raw, "{address}: {}", page.body);
        if page.text().contains(HOSTILE_SHOWN) {
            showing.insert(address.split('=').next().unwrap_or_default().to_owned());
        }
        waiting.extend(page.links());
    }
    let expected = "keys keys?key keys?prefix keys/compare?key keys/deleted?prefix keys/restore?key locks locks?name \
                    locks/revoke?name sessions sessions?id sessions/end?id pools pools?pool services?service \
                    pools/drain?pool work work/settle?root access access?user search?q";
    for page in expected.split_whitespace() {
        assert!(showing.contains(page), "{page} does not show the name; these do: {showing:?}");
    }
    let key = visitor.get(&format!("keys?key={}", encoded(&broken))).await.text();
    assert!(key.contains(&format!(r"/{HOSTILE_SHOWN}/\xff\xc3 +%41")), "{key}");
    let work = visitor.get("work").await.text();
    assert!(
        ["unknown", "set aside", "damaged", "3 prepared transactions"]
            .iter()
            .all(|state| work.contains(state)),
        "{work}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folders_are_complete_and_pages_are_small() {
    let cluster = Cluster::start(1, &["--console=write"]).await;
    let client = connect(&cluster, "").await;
    // Names that sort directly before and behind the keys of the folder `big/`.
    let mut expected: Vec<String> =
        ["", "/", "big", "big-1/", "big.", "big/", "big0", "big0/"].map(String::from).into();
    expected.extend(
        (0..250)
            .map(|number| if number % 3 == 0 { format!("n{number:03}") } else { format!("n{number:03}/") }),
    );
    let mut keys: Vec<Vec<u8>> = (0..10_500).map(|number| format!("/t/big/{number:05}").into()).collect();
    for entry in &expected {
        let below: &[&str] = if entry.ends_with('/') { &["a", "b/c"] } else { &[""] };
        keys.extend(below.iter().map(|rest| format!("/t/{entry}{rest}").into_bytes()));
    }
    keys.extend((0..120).map(|number| [b"/long/", &[b'"'; 1000][..], &[number + 128]].concat()));
    keys.push("/z/needle".into());
    put_all(&client, &keys).await;
    let visitor = ConsoleVisitor::at(&cluster.members[0]);
    for (folder, count) in [("/t/", expected.len()), ("/long/", 120)] {
        let (mut next, mut found) = (Some(format!("keys?prefix={folder}")), Vec::new());
        while let Some(address) = next {
            let page = visitor.get(&address).await;
            assert!(page.body.len() < PAGE_BYTES_MAX, "{} bytes", page.body.len());
            let rows = page
                .body
                .split("<tbody>")
                .nth(1)
                .and_then(|rows| rows.split("</tbody>").next())
                .expect("a table");
            found.extend(
                rows.split(&format!("={folder}"))
                    .skip(1)
                    .filter_map(|rest| rest.split('"').next())
                    .map(String::from),
            );
            next = page.next_page();
        }
        assert!(folder != "/t/" || found == expected, "{found:?}");
        assert_eq!(found.len(), count);
    }

    let first = visitor.get("search?q=NEEDLE").await;
    assert!(
        first.text().contains("Read 10,000 keys, up to /t/big/") && first.link("keys?key=").is_none(),
        "{}",
        first.text()
    );
    let further = visitor.get(&first.link("search?q=NEEDLE&in=key").expect("it goes on")).await;
    assert_eq!(further.link("keys?key=").as_deref(), Some("keys?key=/z/needle"));
    assert!(
        visitor.get("search?q=/z/nee").await.link("keys?key=/z/needle").is_some(),
        "a prefix is always found"
    );

    client.put("/large", b"\"\0".repeat(100_000)).await.expect("a large value");
    client.put("/large", b"<\n".repeat(100_000)).await.expect("a large value");
    let page = visitor.get("keys?key=/large").await;
    let mut addresses = page.links();
    addresses.retain(|link| !link.starts_with("keys/download"));
    addresses.extend(["search?q=%22", "search?q=0", "keys?prefix=/t/big/"].map(String::from));
    for address in addresses {
        let page = visitor.get(&address).await;
        assert!(
            page.status == 200 && page.body.len() < PAGE_BYTES_MAX,
            "{address}: {} {}",
            page.status,
            page.body.len()
        );
    }
    for (file, bytes_max) in [("console.js", 15_000), ("console.css", 12_000)] {
        assert!((1000..bytes_max).contains(&visitor.get(file).await.body.len()), "{file}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_explain_values_and_deadlocks() {
    let cluster = Cluster::start(1, &[]).await;
    let (client, visitor) = (connect(&cluster, "").await, ConsoleVisitor::at(&cluster.members[0]));
    assert!(visitor.get("locks").await.text().contains("oarlock lock report"), "an empty page has a command");
    client
        .put("/c", r#"{"z":123456789012345678901234567890,"a":"\"{,","e":[],"n":1}"#)
        .await
        .expect("written");
    client.put("/c", r#"{"z":123456789012345678901234567890,"a":"x","e":[],"n":2}"#).await.expect("written");
    let json =
        "{\n  \"z\": 123456789012345678901234567890,\n  \"a\": \"\\\"{,\",\n  \"e\": [],\n  \"n\": 1\n}";
    let old = visitor.get("keys?key=/c&revision=2").await.text();
    assert!(old.contains(json), "{old}");
    let difference = visitor.get("keys/compare?key=/c&revision=3").await.text();
    assert!(
        difference.contains("+   \"a\": \"x\",    \"e\": [],−   \"n\": 1+   \"n\": 2  }"),
        "{difference}"
    );
    assert!(visitor.get("keys?key=/c&as=bytes").await.text().contains("0000  7b 22 7a 22"));
    for (address, status) in
        [("keys?key=/none", 404), ("keys?key=/c&revision=x", 400), ("sessions?id=7", 404), ("x", 404)]
    {
        assert_eq!(visitor.get(address).await.status, status, "{address}");
    }
    let top = cluster.members[0].http_get("/").await.expect("the member answers");
    assert!(top.contains("/console/"), "{top}");

    let (anna, otto) =
        (client.session().open().await.expect("opened"), client.session().open().await.expect("opened"));
    let _stock = anna.mutex("stock").metadata("anna").acquire().await.expect("it is free");
    let _orders = otto.mutex("orders").metadata("otto").acquire().await.expect("it is free");
    assert!(visitor.get("locks").await.text().contains("stock anna"));
    let _first = tokio::spawn(otto.mutex("stock").metadata("otto").acquire());
    let page = visitor.wait_for("locks?name=stock", "ottowaits forstockheld byanna").await;
    assert!(!page.text().contains("deadlock"));
    let contended = visitor.get("locks?waiting=1").await;
    assert!(contended.link("locks?name=stock").is_some() && contended.link("locks?name=orders").is_none());
    visitor.wait_for(&format!("sessions?id={}", anna.id()), "stock is released; next in line is otto").await;
    let _second = tokio::spawn(anna.mutex("orders").acquire());
    visitor.wait_for("locks?name=stock", "Possible deadlock").await;
}
