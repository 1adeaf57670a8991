//! Tests the management of users and roles with `oarlock auth`, with real processes.

use oarlock_client::{Client, Credentials};
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_test_cluster::{Cluster, NEVER, Oarlock, PATIENCE};
use serde_json::json;
use std::time::Duration;
use tonic::Request;

const LOCAL: i32 = 1;
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const REFUSED: i32 = 5;
const ROOT: &str = "--user=root:root";

async fn member() -> Cluster {
    Cluster::start(1, &["--bcrypt-cost=4"]).await
}

/// Adds a user whose password is its name.
fn add(oarlock: &Oarlock, name: &str, role: &str) {
    let arguments = [ROOT, "auth", "add", name, "--role", role, "--new-password-file", "-"];
    let ran = oarlock.run_with(&arguments, &format!("{name}\n"));
    assert_eq!(ran.code, 0, "{ran:?}");
}

/// Enables authentication, with the user `root`.
fn enable(oarlock: &Oarlock) {
    assert!(oarlock.fails(REFUSED, &["auth", "enable"]).contains("oarlock auth add root --role root"));
    add(oarlock, "root", "root");
    assert!(oarlock.text(&["auth", "status"]).contains("off"));
    oarlock.text(&["auth", "enable"]);
    assert_eq!(oarlock.json(&["auth", "status"]), json!({ "enabled": true }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_permission_for_locks_is_for_locks() {
    let cluster = member().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    enable(&oarlock);
    let as_root = |arguments: &[&str]| oarlock.text(&[&[ROOT], arguments].concat());
    as_root(&["auth", "add-role", "ci"]);
    as_root(&["auth", "grant", "ci", "readwrite", "deploy", "--kind", "lock"]);
    as_root(&["auth", "grant", "ci", "read", "deploy"]);
    as_root(&["auth", "grant", "ci", "readwrite", "web", "--kind", "service"]);
    add(&oarlock, "ann", "ci");

    let ann = "--user=ann:ann";
    oarlock.text(&[ann, "lock", "deploy", "--", "true"]);
    oarlock.fails(NOT_FOUND, &[ann, "get", "deploy"]);
    for refused in [
        &["put", "deploy", "1"][..],
        &["elect", "run", "deploy", "me", "--", "true"],
        &["lock", "other", "--", "true"],
        &["auth", "users"],
        &["auth", "explain", "root", "deploy"],
    ] {
        let told = oarlock.fails(REFUSED, &[&[ann], refused].concat());
        assert!(told.contains("permission denied"), "{refused:?}: {told}");
    }
    oarlock.text(&[ann, "service", "register", "web", "1", "--port", "80", "--", "true"]);
    oarlock.fails(REFUSED, &[ann, "service", "register", "web-2", "1", "--port", "80", "--", "true"]);

    let explain = |words: &[&str]| oarlock.text(&[&[ann, "auth", "explain", "ann"], words].concat());
    let both = explain(&["deploy", "--kind", "lock"]);
    assert_eq!(both, "ann may read and write the lock \"deploy\": the role ci permits it");
    let half = explain(&["deploy"]);
    assert!(half.contains("may read the key") && half.contains("grant ROLE write deploy"), "{half}");
    let none = oarlock.json(&[ann, "auth", "explain", "ann", "x/", "--prefix", "--kind", "pool"]);
    assert_eq!((&none["reads"], &none["writes"]), (&json!(false), &json!(false)));

    // Clients of etcd must see the permissions that etcd has, and change no others.
    let mut auth = AuthClient::new(cluster.members[0].channel().await.expect("it listens"));
    let login = pb::AuthenticateRequest { name: "root".into(), password: "root".into() };
    let token = auth.authenticate(login).await.expect("the right password").into_inner().token;
    let get = async |auth: &mut AuthClient<_>| {
        let mut get = Request::new(pb::AuthRoleGetRequest { role: "ci".into() });
        get.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
        auth.role_get(get).await.expect("root may").into_inner().perm
    };
    let key = || "deploy".into();
    let plain = Permission { perm_type: Type::Read.into(), key: key(), range_end: "".into() };
    assert_eq!(get(&mut auth).await, [plain]);
    let revoke = pb::AuthRoleRevokePermissionRequest { role: "ci".into(), key: key(), range_end: "".into() };
    let mut revoke = Request::new(revoke);
    revoke.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
    auth.role_revoke_permission(revoke).await.expect("root may");
    assert_eq!(get(&mut auth).await, []);
    oarlock.text(&[ann, "lock", "deploy", "--", "true"]);
    as_root(&["auth", "revoke", "ci", "deploy", "--kind", "lock"]);
    oarlock.fails(REFUSED, &[ann, "lock", "deploy", "--", "true"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn operators_need_no_password_of_root() {
    let cluster = member().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    enable(&oarlock);
    for (user, role) in [("olga", "operator"), ("bert", "backup"), ("ada", "auditor")] {
        add(&oarlock, user, role);
    }
    let saved = |name: &str| cluster.directory().join(name).to_string_lossy().into_owned();
    let client = Client::builder().credentials(Credentials::password("root", "root"));
    let client = client.connect(cluster.endpoints()).await.expect("it listens");
    let session = client.session().open().await.expect("root may");
    let _hold = session.mutex("report").acquire().await.expect("nobody else has it");
    let why = oarlock.text(&["--user=olga:olga", "lock", "why", "report"]);
    let claim = why.lines().find_map(|line| line.trim().strip_prefix("holds")).expect(&why);
    let claim = claim.split_whitespace().next().expect(&why).to_owned();
    let file = saved("file");
    let verbs: [(&str, &[&str]); 7] = [
        ("bert", &["snapshot", "save", &file]),
        ("ada", &["auth", "users"]),
        ("ada", &["auth", "roles"]),
        ("ada", &["auth", "explain", "root", "/a"]),
        ("olga", &["compact"]),
        ("olga", &["upgrade", "hold"]),
        ("olga", &["lock", "revoke", "report", &claim]),
    ];
    for (entitled, verb) in verbs {
        // The permitted user comes last, because a change that was made before is refused to nobody.
        let others = ["olga", "bert", "ada"].into_iter().filter(|user| *user != entitled);
        for user in others.chain([entitled]) {
            let login = format!("--user={user}:{user}");
            let ran = oarlock.run(&[&[login.as_str()], verb].concat());
            assert_eq!(ran.code, if user == entitled { 0 } else { REFUSED }, "{verb:?} by {user}: {ran:?}");
            // Remove the file, because the next user could not overwrite it.
            let _ = std::fs::remove_file(&file);
        }
    }
    oarlock.fails(REFUSED, &["--user=olga:olga", "get", "/a"]);
    let told = oarlock.fails(REFUSED, &[ROOT, "auth", "grant", "backup", "read", "/"]);
    assert!(told.contains("exists by itself"), "{told}");

    // The name of a role must not get another meaning while a user has that role.
    assert!(oarlock.fails(REFUSED, &[ROOT, "auth", "add-role", "backup"]).contains("exists already"));
    oarlock.text(&[ROOT, "auth", "revoke-role", "bert", "backup"]);
    oarlock.text(&[ROOT, "auth", "add-role", "backup"]);
    oarlock.text(&[ROOT, "auth", "grant-role", "bert", "backup"]);
    oarlock.fails(REFUSED, &["--user=bert:bert", "snapshot", "save", &saved("other")]);
    let roles = oarlock.json(&[ROOT, "auth", "roles"]);
    let own = roles.as_array().expect("a list").iter().find(|role| role["name"] == "backup");
    assert_eq!(own.expect("it is there")["built_in"], false, "{roles}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn what_a_removed_user_had_ends_in_its_own_time() {
    let cluster = member().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    enable(&oarlock);
    oarlock.text(&[ROOT, "auth", "add-role", "all"]);
    oarlock.text(&[ROOT, "auth", "grant", "all", "readwrite", "", "--prefix"]);
    add(&oarlock, "ann", "all");
    let client = Client::builder().credentials(Credentials::password("ann", "ann"));
    let client = client.connect(cluster.endpoints()).await.expect("it listens");
    let session = client.session().timeout(NEVER).open().await.expect("any user may");
    let _hold = session.mutex("report").acquire().await.expect("nobody else has it");
    session.put_ephemeral("/here", "x").await.expect("its own");

    let told = oarlock.text(&[ROOT, "auth", "remove", "ann", "--dry-run"]);
    assert!(told.contains("holds report") && told.contains("/here"), "{told}");
    let document = oarlock.json(&[ROOT, "auth", "remove", "ann", "--dry-run"]);
    let found = json!([document["sessions"][0]["holds"], document["sessions"][0]["ephemeral"]]);
    assert_eq!(found, json!([["report"], ["/here"]]));
    oarlock.text(&[ROOT, "get", "/here"]);

    // The removal ends no session. Each lasts until its timeout, because its keep-alives are refused.
    let brief = client.session().timeout(Duration::from_secs(3)).open().await.expect("any user may");
    let _brief_hold = brief.mutex("brief").acquire().await.expect("nobody else has it");
    brief.put_ephemeral("/brief", "x").await.expect("its own");
    oarlock.text(&[ROOT, "auth", "remove", "ann"]);
    oarlock.text(&[ROOT, "lock", "brief", "--wait", &format!("{}s", PATIENCE.as_secs()), "--", "true"]);
    oarlock.fails(NOT_FOUND, &[ROOT, "get", "/brief"]);
    oarlock.text(&[ROOT, "get", "/here"]);

    for missing in [&["auth", "remove", "ann", "--dry-run"][..], &["auth", "grant-role", "root", "nope"]] {
        oarlock.fails(NOT_FOUND, &[&[ROOT], missing].concat());
    }
    oarlock.fails(REFUSED, &[ROOT, "auth", "remove", "ann"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_makes_no_sense_is_told_with_a_remedy() {
    let cluster = member().await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["auth", "add-role", "ci"]);
    oarlock.text(&["auth", "add", "cert", "--no-password"]);
    for (code, arguments, words) in [
        (USAGE, &["auth", "add", "ann"][..], "--new-password-file"),
        (LOCAL, &["auth", "add", "ann", "--new-password-file", "/no/such"], "/no/such"),
        (USAGE, &["auth", "add", "ann", "--new-password-file", "-"], "empty"),
        (NOT_FOUND, &["auth", "add", "ann", "--no-password", "--role", "cl"], "there are auditor"),
        (REFUSED, &["auth", "add", "", "--no-password"], "name is empty"),
        (REFUSED, &["auth", "add", "cert", "--no-password"], "exists already"),
        (USAGE, &["auth", "grant", "ci", "read", ""], "--prefix"),
        (USAGE, &["auth", "grant", "ci", "look", "/a"], "readwrite"),
        (USAGE, &["auth", "grant", "ci", "read", "/a", "--kind", "locks"], "election"),
        (REFUSED, &["auth", "grant", "cl", "read", "/a"], "oarlock auth add-role cl"),
        (REFUSED, &["auth", "revoke", "ci", "/a"], "no permission"),
        (REFUSED, &["auth", "explain", "nobody", "/a"], "no such user"),
        (REFUSED, &["auth", "remove-role", "nothing"], "no such role"),
    ] {
        let told = oarlock.fails(code, arguments);
        assert!(told.contains(words), "{arguments:?}: {told}");
    }
    let long = "x".repeat(100);
    let ran = oarlock.run_with(&["auth", "add", "ann", "--new-password-file", "-"], &long);
    assert!(ran.code == USAGE && ran.err.contains("72") && !ran.err.contains(&long), "{ran:?}");
    let ran = oarlock.run_with(&["auth", "password", "cert", "--new-password-file", "-"], "new");
    assert!(ran.code == USAGE && ran.err.contains("without a password"), "{ran:?}");
    assert!(oarlock.text(&["auth", "users"]).contains("cert"));
}
