//! Checks that the history of keys and the audit log show who made each change, with real processes.

use super::scene::signed;
use oarlock_client::{Client, Credentials, key};
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient, lease_client::LeaseClient};
use oarlock_test_cluster::{
    Cluster, MemberProcess, NEVER, Oarlock, complete_lines, eventually, wait_for_line,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

const NOT_FOUND: i32 = 3;
const REFUSED: i32 = 5;

/// Enables authentication: `root` has all permissions, and `app` those below `/app/`.
async fn turn_on(member: &MemberProcess) -> AuthClient<tonic::transport::Channel> {
    let mut auth = AuthClient::new(member.channel().await.expect("it listens"));
    for name in ["root", "app"] {
        let user = pb::AuthUserAddRequest {
            name: name.into(),
            password: format!("{name}-password"),
            ..Default::default()
        };
        auth.user_add(user).await.expect("a user is added");
    }
    auth.role_add(pb::AuthRoleAddRequest { name: "app".into() }).await.expect("a role is added");
    let (key, range_end) = ("/app/".into(), "/app0".into());
    let perm = Some(Permission { perm_type: Type::Readwrite.into(), key, range_end });
    let grant = pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm };
    auth.role_grant_permission(grant).await.expect("a permission is granted");
    for name in ["root", "app"] {
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        auth.user_grant_role(grant).await.expect("a role is granted");
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
    auth
}

async fn token(
    auth: &mut AuthClient<tonic::transport::Channel>,
    name: &str,
    password: &str,
) -> Option<String> {
    let user = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    auth.authenticate(user).await.ok().map(|answer| answer.into_inner().token)
}

const APP: &str = "--user=app:app-password";
const ROOT: &str = "--user=root:root-password";

/// Waits until the session that owns this key has ended.
async fn is_gone(client: &Client, key: &'static str) {
    eventually("the session ends", async || client.get(key).await.expect("its own").is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn every_change_of_a_key_names_its_user() {
    let mut cluster = Cluster::start(3, &["--bcrypt-cost=4"]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/app/limit", "0"]);
    let mut auth = turn_on(&cluster.members[0]).await;
    oarlock.text(&[APP, "put", "/app/limit", "1"]);
    oarlock.text(&[ROOT, "put", "/app/limit", "2"]);
    oarlock.text(&[APP, "delete", "/app/limit"]);
    oarlock.text(&[ROOT, "add", "/app/limit", "7"]);
    let who = |arguments: &[&str]| -> Vec<String> {
        let lines = oarlock.json_lines(&[&[APP, "history"][..], arguments].concat());
        let told = |line: &Value| {
            let [event, user, owner] = ["event", "user", "session_owner"].map(|name| line[name].as_str());
            let value = line["record"]["value"].as_str().unwrap_or_default();
            format!("{} {value} {} {}", event.unwrap_or("?"), user.unwrap_or("-"), owner.unwrap_or("-"))
        };
        lines.iter().map(told).collect()
    };
    let all = ["put 0 - -", "put 1 app -", "put 2 root -", "delete  app -", "put 7 root -"];
    assert_eq!(who(&["/app/limit"]), all);
    assert_eq!(who(&["/app/limit", "--limit", "2"]), all[3..]);
    let table = oarlock.text(&[APP, "history", "/app/limit"]);
    let last = table.lines().last().expect("a line").split_whitespace().collect::<Vec<_>>();
    assert_eq!(last[last.len() - 4..], ["/app/limit", "created", "7", "root"], "{table}");

    // End sessions in three ways: by their owner, by root, and by expiry.
    let client = |name: &str| {
        let login = Credentials::password(name, format!("{name}-password"));
        Client::builder().credentials(login).connect(cluster.endpoints())
    };
    let app = client("app").await.expect("it is known");
    for name in ["own", "roots", "late"] {
        let timeout = if name == "late" { Duration::from_secs(3) } else { NEVER };
        let session = app.session().timeout(timeout).open().await.expect("any user may");
        session.put_ephemeral(format!("/app/{name}"), "here").await.expect("its own");
        match name {
            "own" => session.close().await.expect("its own"),
            "roots" => {
                let root = token(&mut auth, "root", "root-password").await.expect("the right password");
                let id = session.id().try_into().expect("as etcd's");
                let mut leases = LeaseClient::new(cluster.members[1].channel().await.expect("it listens"));
                let revoke = signed(pb::LeaseRevokeRequest { id }, Some(&root));
                leases.lease_revoke(revoke).await.expect("root may");
            }
            // From now on, the session gets no keep-alives.
            _ => drop(session),
        }
    }
    is_gone(&app, "/app/late").await;
    assert_eq!(who(&["/app/own"]), ["put here app -", "delete  app app"]);
    assert_eq!(who(&["/app/roots"]), ["put here app -", "delete  root app"]);
    assert_eq!(who(&["/app/late"]), ["put here app -", "delete  - app"]);
    let table = oarlock.text(&[APP, "history", "--prefix", "/app/"]);
    assert_eq!(table.lines().count(), 1 + 5 + 6, "{table}");
    assert!(table.contains("of app timed out") && table.contains("root closed session"), "{table}");

    // The history is a part of the replicated state, so it must survive a restart.
    let before = who(&["--prefix", "/app/"]);
    for position in 0..3 {
        cluster.members[position].replace(None).await;
        cluster.wait_ready().await;
    }
    assert_eq!(who(&["--prefix", "/app/"]), before);

    let refused = oarlock.fails(REFUSED, &[APP, "history", "/secret"]);
    assert!(refused.contains("permission denied"), "{refused}");
    oarlock.fails(REFUSED, &[APP, "history", "--prefix", "/"]);
    assert!(oarlock.fails(NOT_FOUND, &[APP, "history", "/app/none"]).contains("/app/none"));
    assert!(oarlock.fails(2, &[APP, "history", ""]).contains("the key is empty"));

    oarlock.text(&[ROOT, "compact"]);
    let ran = oarlock.run(&[APP, "history", "/app/limit"]);
    assert!(ran.err.contains("is compacted"), "{ran:?}");
    assert_eq!(who(&["/app/limit"]), all[4..], "where a value comes from is never forgotten");
    let history = app.history(key("/app/limit")).await.expect("its own");
    assert!(history.compacted_revision > 0 && history.changes[0].user.as_deref() == Some("root"));
}

/// Returns the lines that are in the audit log now.
fn lines(path: &Path) -> Vec<Value> {
    let text = complete_lines(path);
    text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::too_many_lines, reason = "one day of a cluster, from its start to the lines about it")]
async fn the_audit_log_says_who_did_what_by_every_door() {
    let mut cluster =
        Cluster::prepare(1, &["--bcrypt-cost=4", "--audit-keys=/app/pay", "--audit-keys", "/gold"]);
    let path = cluster.directory().join("audit.log");
    let flags = ["--audit-log".to_owned(), path.to_string_lossy().into_owned()];
    cluster.members[0].options.flags.extend(flags);
    cluster.members[0].start();
    cluster.wait_ready().await;
    cluster.wait_risen().await;
    let member = &cluster.members[0];
    let mut auth = turn_on(member).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert!(token(&mut auth, "app", "wrong-password").await.is_none());
    assert!(token(&mut auth, "secret-in-the-wrong-place", "x").await.is_none());
    let app = token(&mut auth, "app", "app-password").await.expect("the right password");

    // Cause the same refusal through each API.
    oarlock.fails(REFUSED, &[APP, "put", "/secret", "a-value"]);
    let put = pb::PutRequest { key: "/secret".into(), value: "a-value".into(), ..Default::default() };
    let mut etcd = pb::kv_client::KvClient::new(member.channel().await.expect("it listens"));
    etcd.put(signed(put, Some(&app))).await.expect_err("it may not");
    let head = [format!("authorization: {app}")];
    let json = r#"{"key":"L3NlY3JldA==","value":"YS12YWx1ZQ=="}"#;
    member.http("POST", "/v3/kv/put", &head, json).await.expect("an answer");
    member.http("POST", "/v1/api/Kv/Put", &head, json).await.expect("an answer");
    let login = r#"{"name":"app","password":"wrong-password"}"#;
    member.http_post("/v1/api/Auth/Login", login).await.expect("an answer");
    member.http("PUT", "/v1/services/web/1", &head, r#"{"address":"127.0.0.1"}"#).await.expect("an answer");
    member
        .http("GET", "/v1/services/web", &["authorization: stolen".to_owned()], "")
        .await
        .expect("an answer");

    oarlock.text(&[APP, "put", "/app/pay/1", "a-value"]);
    oarlock.text(&[APP, "put", "/app/other", "a-value"]);
    oarlock.text(&[APP, "get", "/app/pay/1"]);
    let saved = cluster.directory().join("saved").to_string_lossy().into_owned();
    oarlock.text(&[ROOT, "snapshot", "save", &saved]);
    oarlock.text(&[ROOT, "compact"]);
    oarlock.fails(REFUSED, &[APP, "compact"]);
    oarlock.text(&[ROOT, "auth", "rotate"]);

    wait_for_line(&path, &["rotate_token_key"]).await;
    let mut told = BTreeMap::<String, u32>::new();
    for line in lines(&path) {
        let [user, proof, operation, outcome] =
            ["user", "proof", "operation", "outcome"].map(|name| line[name].as_str().unwrap_or("-"));
        let name = line["names"][0].to_string().replace('"', "");
        assert_eq!(line["address"], "127.0.0.1", "{line}");
        *told.entry(format!("{user} {proof} {operation} {name} {outcome}")).or_default() += 1;
    }
    for (expected, count) in [
        ("- - add_user {user:app} done", 1),
        ("- - grant_permission {role:app} done", 1),
        ("- - enable_authentication null done", 1),
        ("app password login null refused", 2),
        ("- password login null refused", 1),
        ("app token put {key:/secret} refused", 4),
        ("- token show_token null refused", 1),
        ("app token put {key:/app/pay/1} done", 1),
        ("app token read {key:/app/pay/1} done", 1),
        ("root token save_state null done", 1),
        ("root token rotate_token_key null done", 1),
    ] {
        assert_eq!(told.get(expected), Some(&count), "{expected}: {told:#?}");
    }
    let has = |begin: &str, end: &str| told.keys().any(|line| line.starts_with(begin) && line.ends_with(end));
    assert!(has("root token compact {revision:", "done") && has("app token compact {revision:", "refused"));
    assert!(!has("app token put {key:/app/other}", ""), "nobody wants to know of it");
    let text = std::fs::read_to_string(&path).expect("it is there");
    for secret in ["a-value", "app-password", "wrong-password", "wrong-place", "YS12", "stolen", &app] {
        assert!(!text.contains(secret), "{secret} is in the audit log");
    }
    assert_eq!(std::fs::metadata(&path).expect("it is there").permissions().mode() & 0o777, 0o600);
    let metrics = member.http_get("/metrics").await.expect("an answer");
    assert!(metrics.contains("\noarlock_audit_lost_lines_total 0"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_audit_log_cannot_be_written_says_so() {
    let mut cluster = Cluster::prepare(1, &["--audit-log", "/no/such/directory/audit.log"]);
    cluster.members[0].start();
    assert_eq!(cluster.members[0].wait_exit().await, Some(1));
    let log = cluster.members[0].log();
    assert!(log.contains("--audit-log") && log.contains("/no/such/directory/audit.log"), "{log}");
}
