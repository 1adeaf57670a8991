//! Tests `oarlock export` and `oarlock import`.

use super::groups::Background;
use super::keys::{start, undo};
use super::output::on_terminal;
use oarlock_client::{Client, op, prefix};
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock};
use oarlock_tests::installation::{Installation, scratch};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Read;

const USAGE: i32 = 2;
const CONDITION: i32 = 4;
const REFUSED: i32 = 5;

const EXPORTED: &str = r#"{"oarlock_export": 1, "prefix": "/app/", "keys": [
{"key": "/app/a", "value": "grün 🦀\r\n"},
{"key": "/app/b", "value": ""},
{"key_base64": "L2FwcC//", "value_base64": "/wA="}
]}
"#;
/// Output of etcdctl 3.6 for `/app/a`, the empty `/app/empty`, and `/app/lock` with a lease.
const OF_ETCD: &str = concat!(
    r#"{"header":{"cluster_id":13199059742281633983,"member_id":4990378158438320711,"revision":4,"raft_term":2},"#,
    r#""kvs":[{"key":"L2FwcC9h","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="},"#,
    r#"{"key":"L2FwcC9lbXB0eQ==","create_revision":3,"mod_revision":3,"version":1},"#,
    r#"{"key":"L2FwcC9sb2Nr","create_revision":4,"mod_revision":4,"version":1,"value":"eA==","#,
    r#""lease":1885721276004171776}],"count":3}"#
);
const OF_CONSUL: &str = r#"[{"key": "web/port", "flags": 42, "value": "ODA="}]"#;

/// Values by key, without the prefix.
type KeyContents = BTreeMap<Vec<u8>, Vec<u8>>;

async fn contents(client: &Client, below: &'static str) -> KeyContents {
    let records = client.range(prefix(below)).all().await.expect("it answers").records;
    records.into_iter().map(|record| (record.key[below.len()..].to_vec(), record.value.to_vec())).collect()
}

fn import(cluster: &Cluster, file: impl AsRef<[u8]>, flags: &[&str]) -> CommandOutput {
    let path = cluster.directory().join("keys.json");
    std::fs::write(&path, file).expect("the directory is writable");
    let arguments = ["import", path.to_str().expect("it is text"), "--timeout", "2m"];
    Oarlock::new(&cluster.endpoints()).run(&[&arguments[..], flags].concat())
}

/// Returns a file for the prefix `/app/`.
fn file_of(entries: impl IntoIterator<Item = (String, String)>) -> String {
    let keys: Vec<Value> =
        entries.into_iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    json!({ "oarlock_export": 1, "prefix": "/app/", "keys": keys }).to_string()
}

/// Returns more keys than one transaction of an import has.
fn numbered_keys() -> impl Iterator<Item = (String, String)> {
    (0..300).map(|number| (format!("/app/{number:03}"), "1".to_owned()))
}

/// Returns arbitrary bytes, or text with the characters that JSON and editors treat specially.
fn random_bytes(random: &mut StdRng, length_max: usize) -> Vec<u8> {
    const PIECES: [&str; 12] =
        ["a", "/", "\"", "\\", "\n", "\r", "\0", "\u{7f}", "ü", "\u{feff}", "\u{2028}", "🦀"];
    let length = random.random_range(0..=length_max);
    if random.random_bool(0.5) {
        return (0..length).map(|_| random.random::<u8>()).collect();
    }
    (0..length).flat_map(|_| PIECES[random.random_range(0..PIECES.len())].bytes()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn any_bytes_survive_export_and_import_in_any_order() {
    let (cluster, oarlock, client) = start().await;
    // Each round replaces the copy of the one before. The second fills several files of the sort.
    for (seed, count, value_length) in [(1, 600, 4), (2, 300, 16_000), (3, 600, 4)] {
        let mut random = StdRng::seed_from_u64(seed);
        let expected: KeyContents = (0..count)
            .map(|_| (random_bytes(&mut random, 4), random_bytes(&mut random, value_length)))
            .collect();
        client.delete(prefix("/from/")).await.expect("it is written");
        for batch in expected.iter().collect::<Vec<_>>().chunks(20) {
            let mut txn = client.txn();
            for (key, value) in batch {
                txn = txn.then(op::put([&b"/from/"[..], &key[..]].concat(), value.to_vec()));
            }
            txn.await.expect("it is written");
        }
        let exported = oarlock.text(&["export", "/from/", "--timeout", "2m"]);
        assert_eq!(exported.lines().count(), expected.len() + 2, "seed {seed}");
        let mut shuffled: Value = serde_json::from_str(&exported).expect("it is JSON");
        shuffled["keys"].as_array_mut().expect("it is a list").shuffle(&mut random);
        let imported = import(&cluster, shuffled.to_string(), &["--prefix", "/to/", "--prune"]);
        assert_eq!(imported.code, 0, "seed {seed}: {}", imported.err);
        assert!(contents(&client, "/to/").await == expected, "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_of_editors_and_of_other_stores_are_read() {
    let (cluster, oarlock, _client) = start().await;
    let created = oarlock.run_with(&["import", "-"], EXPORTED);
    let lines =
        "create  /app/a\ncreate  /app/b\ncreate  /app/\\xff\n3 created, 0 updated, 0 deleted, 0 unchanged\n";
    assert_eq!(created.out, lines, "{created:?}");
    assert_eq!(oarlock.run(&["export", "/app/"]).out, EXPORTED);

    let windows = format!("\u{feff}{}", EXPORTED.replace('\n', "\r\n"));
    let little: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = windows.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for file in [windows.as_bytes(), &little[..], &big[..], &little[2..], &big[2..]] {
        let same = import(&cluster, file, &["--prune"]);
        assert_eq!(same.out, "0 created, 0 updated, 0 deleted, 3 unchanged\n", "{same:?}");
    }

    let of_etcd = import(&cluster, OF_ETCD, &["--from-prefix", "/app/", "--prefix", "/etcd/"]);
    assert!(of_etcd.err.contains("left out: 1 key with a lease"), "{of_etcd:?}");
    assert_eq!(oarlock.text(&["ls", "/etcd/"]), "/etcd/a\t1\n/etcd/empty\t");
    let of_consul = import(&cluster, OF_CONSUL, &["--prefix", "/consul/"]);
    assert!(of_consul.err.contains("flags of 1 key"), "{of_consul:?}");
    assert_eq!(oarlock.text(&["ls", "/consul/"]), "/consul/web/port\t80");
    undo(&oarlock, &import(&cluster, OF_ETCD, &[]).err);
    assert_eq!(oarlock.run(&["export", "/app/"]).out, EXPORTED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_with_a_fault_changes_nothing() {
    let (cluster, oarlock, _client) = start().await;
    oarlock.text(&["put", "/app/kept", "1"]);
    let ending_with = |key: &str, value: String| file_of(numbered_keys().chain([(key.to_owned(), value)]));
    let latin: Vec<u8> = EXPORTED.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect();
    let half_unit: Vec<u8> = EXPORTED.encode_utf16().flat_map(u16::to_le_bytes).chain([b' ']).collect();
    let as_it_is = "--prune --from-prefix /app/";
    let cases: Vec<(Vec<u8>, &str, &str)> = vec![
        (Vec::new(), "--prune", "it is empty"),
        (EXPORTED.replace("]}\n", "").into(), "--prune", "cut off at line 5"),
        (EXPORTED.repeat(2).into(), "--prune", "trailing characters at line 6"),
        (latin, "--prune", "line 2 is neither UTF-8 nor UTF-16"),
        (half_unit, "--prune", "UTF-16 is cut off"),
        (file_of([]).into(), "--prune", "it has no keys"),
        (EXPORTED.replace(": 1,", ": 2,").into(), "--prune", "needs a newer oarlock"),
        (EXPORTED.replace(r#", "value": """#, "").into(), "--prune", "either \"value\""),
        (EXPORTED.replace("/wA=", "?").into(), "--prune", "not in base64"),
        (ending_with("/app/299", "2".into()).into(), "--prune", "/app/299 twice"),
        (ending_with("/other", "2".into()).into(), "--prune", "/other is outside the prefix /app/"),
        (ending_with("/app/z", "x".repeat(1_600_000)).into(), "--prune", "--max-request-bytes"),
        (
            ending_with(&format!("/app/1{}", "x".repeat(16_384)), "2".into()).into(),
            "--prune",
            "limit of 16384",
        ),
        (EXPORTED.into(), "--prune --prefix=", "--prefix is empty"),
        (EXPORTED.into(), "--prune --prefix /a", "write --prefix /a/"),
        (EXPORTED.into(), "--prune --prefix /app/ --from-prefix=", "--from-prefix is empty"),
        (EXPORTED.replace(r#""/app/","#, r#""/app","#).into(), "--prefix /to/", "would become /to//a"),
        (OF_ETCD.into(), "--prune", "it names no prefix"),
        (OF_ETCD.into(), "--prune --prefix /app/", "would become /app//app/a"),
        (OF_ETCD.replace(r#""count":3"#, r#""more":true,"count":4"#).into(), as_it_is, "without --limit"),
        (r#"{"header":{},"kvs":[{"key":"L2FwcC9rZXB0"}],"count":1}"#.into(), as_it_is, "without --keys-only"),
        (r#"[{"key": "/app/kept", "value": "true"}]"#.into(), as_it_is, "lacks \"key\", \"flags\""),
    ];
    for (file, flags, cause) in cases {
        let refused = import(&cluster, file, &flags.split(' ').collect::<Vec<_>>());
        assert!(refused.code == USAGE && refused.err.contains(cause), "{cause}: {refused:?}");
    }
    assert_eq!(oarlock.text(&["ls"]), "/app/kept\t1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruning_never_deletes_the_keys_of_other_applications() {
    let (cluster, _oarlock, client) = start().await;
    for key in ["/app/old", "/billing/rate", "/node1", "/node3", "/prod-eu/a", "/prod/old", "/products/7"] {
        client.put(key, "1").await.expect("it is written");
    }
    let of_consul = |keys: &[&str]| {
        Value::from_iter(keys.iter().map(|key| json!({ "key": key, "flags": 0, "value": "" }))).to_string()
    };
    let exported = |prefix: &str, key: &str| {
        json!({ "oarlock_export": 1, "prefix": prefix, "keys": [{ "key": key, "value": "1" }] }).to_string()
    };
    let prune = |file: &str, flags: &str| {
        import(&cluster, file, &Vec::from_iter(flags.split(' ').chain(["--prune"])))
    };
    let app = of_consul(&["app/", "app/port"]);
    let stage = exported("/stage", "/stage/a");

    let before = contents(&client, "").await;
    for (file, flags, advice) in [
        (&app, "--prefix /", "--from-prefix app/ --prefix /app/."),
        (&app, "--prefix /app/", "--from-prefix app/ --prefix /app/."),
        (&app, "--from-prefix app/ --prefix /", "delete /app/old, but the file has no key in that folder"),
        (&of_consul(&["app/a", "apple/a"]), "--prefix /", "delete /billing/rate"),
        (&stage, "--prefix /prod", "--from-prefix /stage/ --prefix /prod/."),
        (&exported("/prod", "/prod/a"), "--dry-run", "delete /prod-eu/a"),
    ] {
        let refused = prune(file, flags);
        assert!(refused.code == USAGE && refused.err.contains(advice), "{flags}: {refused:?}");
    }
    assert_eq!(contents(&client, "").await, before);

    // The advised flags work, and so do imports that can only mean what they do.
    for (file, flags, deleted) in [
        (&app, "--from-prefix app/ --prefix /app/", "/app/old"),
        (&stage, "--from-prefix /stage/ --prefix /prod/", "/prod/old"),
        (&exported("/node", "/node1"), "--prefix /node", "/node3"),
        (&exported("/stage", "/stage/b"), "--prefix /billing", "/billing/rate"),
        (&of_consul(&["a/1", "b/1"]), "--prefix /app/", "/app/port"),
    ] {
        let pruned = prune(file, flags);
        assert!(
            pruned.code == 0 && pruned.out.contains(&format!("delete  {deleted}\n")),
            "{flags}: {pruned:?}"
        );
    }
    let repeated = import(&cluster, &app, &["--prefix", "/app/"]).err;
    assert!(repeated.contains("becomes /app/app/") && repeated.contains("folders become"), "{repeated}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn keys_of_sessions_and_own_records_are_left_alone() {
    let (cluster, oarlock, _client) = start().await;
    for key in ["/changed", "/gone", "/oarlock/once/a", "/same", "/taken"] {
        oarlock.text(&["put", key, "old"]);
    }
    oarlock.text(&["put", "/expiring", "old", "--ttl", "1h"]);
    let exported = oarlock.run(&["export", "/"]);
    assert_eq!(exported.err.matches("left out: 1 key ").count(), 2, "{exported:?}");
    assert!(oarlock.text(&["export", "/oarlock/"]).contains("/oarlock/once/a"));
    let with_own_records = oarlock.text(&["export", "/", "--all-keys"]);
    for key in ["/changed", "/new", "/oarlock/once/a", "/oarlock/once/b"] {
        oarlock.text(&["put", key, "new"]);
    }
    oarlock.text(&["put", "/taken", "new", "--ttl", "1h"]);
    oarlock.text(&["delete", "/gone"]);
    let before = oarlock.text(&["ls"]);

    let dry_run = import(&cluster, &exported.out, &["--prune", "--dry-run"]);
    let changes = "update  /changed\ncreate  /gone\ndelete  /new\n";
    let summary = "1 to create, 1 to update, 1 to delete, 1 unchanged, 2 skipped\n";
    assert!(dry_run.out.ends_with(&format!("{changes}{summary}")), "{dry_run:?}");
    assert_eq!(oarlock.text(&["ls"]), before);
    let imported = import(&cluster, with_own_records, &["--prune"]);
    assert!(imported.code == CONDITION && imported.out.contains(changes), "{imported:?}");
    let after =
        "/changed old,/expiring old,/gone old,/oarlock/once/a new,/oarlock/once/b new,/same old,/taken new";
    assert_eq!(oarlock.text(&["ls"]).replace('\t', " ").replace('\n', ","), after);
    undo(&oarlock, &imported.err);
    assert_eq!(oarlock.text(&["ls"]), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_that_stops_lists_what_it_has_changed() {
    let (cluster, oarlock, _client) = start().await;
    oarlock.text(&["put", "/app/old", "1"]);
    oarlock.enforce_quota(&["prefix", "/app/", "--keys", "280"]);
    let stopped = import(&cluster, file_of(numbered_keys()), &["--prune"]);
    assert!(stopped.code == REFUSED && stopped.err.contains("stopped after 256 of 301 keys"), "{stopped:?}");
    let listed = stopped.out.lines().filter_map(|line| line.strip_prefix("create  "));
    let expected: Vec<&str> = listed.chain(["/app/old"]).collect();
    assert_eq!(oarlock.text(&["ls", "--keys-only"]), expected.join("\n"));

    oarlock.text(&["quota", "remove", "prefix", "/app/"]);
    let path = cluster.directory().join("keys.json");
    let shown = on_terminal(&cluster, &format!("TERM=xterm oarlock import {} --prune", path.display()));
    assert!(shown.contains("44 created, 0 updated, 1 deleted, 256 unchanged"), "{shown}");
    assert!(shown.contains("/300"), "no progress bar: {shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_is_of_one_revision_or_fails() {
    let (cluster, oarlock, client) = start().await;
    // More than one page of a read.
    for number in 0..6 {
        client.put(format!("/app/{number}"), vec![b'x'; 1_000_000]).await.expect("it is written");
    }
    let export = ["export", "/app/", "--timeout", "2m"];
    // The command has read its first page, and waits because the pipe is full.
    let paused = || {
        let mut started = Background(oarlock.start(&mut oarlock.command(&export)));
        let mut pipe = started.0.stdout.take().expect("it is a pipe");
        let mut start = vec![0; 100];
        pipe.read_exact(&mut start).expect("the export begins");
        (started, std::io::Cursor::new(start).chain(pipe))
    };
    let (mut whole, pipe) = paused();
    client.put("/app/9", "later").await.expect("it is written");
    let file = std::io::read_to_string(pipe).expect("text");
    assert!(whole.0.wait().expect("it ends").success() && file.ends_with("x\"}\n]}\n"));

    let (mut compacted, pipe) = paused();
    let revision = client.put("/app/9", "latest").await.expect("it is written").revision;
    oarlock.text(&["compact", &revision.to_string()]);
    let file = std::io::read_to_string(pipe).expect("text");
    assert_eq!(compacted.0.wait().expect("it ends").code(), Some(REFUSED));
    assert!(import(&cluster, file, &["--prune"]).err.contains("cut off"));

    let (mut unread, pipe) = paused();
    drop(pipe);
    assert_eq!(unread.0.wait().expect("it ends").code(), Some(1));
    let full_disk = std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    let failed = CommandOutput::from(oarlock.command(&export).stdout(full_disk).output().expect("it runs"));
    assert!(failed.code == 1 && failed.err.contains("the export is incomplete"), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn memory_does_not_grow_with_the_file() {
    let (cluster, oarlock, _client) = start().await;
    let peak_kib = |count: usize| -> u64 {
        let path = cluster.directory().join("keys.json");
        let entries = (0..count).map(|number| (format!("/app/{number:01000}"), "x".repeat(9_000)));
        std::fs::write(&path, file_of(entries)).expect("the directory is writable");
        let arguments = ["import", path.to_str().expect("it is text"), "--dry-run", "--timeout", "2m"];
        let mut started = Background(oarlock.start(&mut oarlock.command(&arguments)));
        // The list begins after the whole file was compared. It does not fit into the pipe, so the process stays.
        started.0.stdout.as_mut().expect("it is a pipe").read_exact(&mut [0]).expect("the list begins");
        let status = std::fs::read_to_string(format!("/proc/{}/status", started.0.id())).expect("it runs");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("Linux reports it");
        peak.trim_end_matches("kB").trim().parse().expect("it is a number")
    };
    let for_4_mb = peak_kib(400);
    let for_44_mb = peak_kib(4_400);
    assert!(for_44_mb < for_4_mb + 25_000, "{for_4_mb} KiB, and then {for_44_mb} KiB");
}

#[test]
#[ignore = "needs user namespaces"]
fn a_user_of_the_recommended_installation_copies_only_the_permitted_keys() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    let app = "oarlock --config-file $PLAN/user-app.toml --timeout 1m";
    installation.succeeds(&format!("{app} put /app/staging/a 1 && {app} export /app/staging/ >keys.json"));
    installation.succeeds(&format!("{app} import keys.json --prefix /app/prod/ --prune"));
    assert_eq!(installation.succeeds(&format!("{app} get /app/prod/a")), "1\n");
    let shown = installation.succeeds(&format!("{app} put /app/t 1 --ttl 1h && {app} get /app/t --ttl"));
    assert!(shown.contains("expires in "), "{shown}");
    let refused = installation.run(&format!("{app} export /"));
    assert!(refused.code == Some(REFUSED) && !refused.printed.contains("oarlock_export"), "{refused:?}");

    // The user may read every key of this file, and write all but the last one.
    installation.succeeds("oarlock auth grant application read / --prefix");
    let path = scratch.path().join("wide.json");
    let file = file_of(numbered_keys().chain([("/b".to_owned(), String::new())]));
    std::fs::write(&path, file).expect("the directory is writable");
    let import = format!("{app} import {path:?} --from-prefix /");
    installation.wait_for(&format!("{import} --dry-run"), |printed| printed.contains("301 to create"));
    assert_eq!(installation.run(&import).code, Some(REFUSED));
    assert_eq!(installation.succeeds("oarlock ls /app/0 --count"), "0\n");
    let outside = format!("{app} import keys.json --prefix /other/ --dry-run");
    assert!(installation.succeeds(&outside).contains("1 to create"));
}
