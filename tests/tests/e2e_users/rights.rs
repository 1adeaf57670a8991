//! Tests the permission for every call, with users who have it and users who have not, and the key that signs tokens.
//! The processes are real.

mod self_check;

use super::scene::{
    Answer, Caller, Door, Operator, PermissionVerdict, Proof, Scene, methods, path, signed, watch_of,
};
use futures::StreamExt;
use oarlock_client::{Client, Credentials, WatchItem, prefix};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_proto::v1;
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, PATIENCE};
use std::collections::BTreeSet;
use tonic::Status;

const REFUSED: i32 = 5;

/// Callers who may make a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PermittedCallers {
    /// Callers with or without a token.
    All,
    /// Callers with a token of this cluster, even that of a deleted user: the member answers without reading the state.
    Signed,
    /// Callers who are existing users.
    Users,
    /// Users with permission for `/secret`, owners of the session `$S`, and administrators.
    Entitled,
}

use PermittedCallers::{All, Entitled, Signed, Users};

/// Calls of all services, each with its permitted callers and a request for which `app` has no permission. `$K` is the
/// key `/secret`, `$S` the session of root that owns it, `$X` that session's secret, and `$P` the address of the member
/// for its peers. Requests that would damage the cluster use names that do not exist, or come last. No request blocks:
/// the lock is free when root asks for it, and root leads the election before it observes it.
const CALLS: &[(&str, PermittedCallers, &str)] = &[
    ("oarlock.v1.Kv/Range", Entitled, r#"{"range":{"key":"$K"}}"#),
    ("oarlock.v1.Kv/RangeStream", Entitled, r#"{"range":{"key":"$K"}}"#),
    ("oarlock.v1.Kv/Put", Entitled, r#"{"key":"$K"}"#),
    ("oarlock.v1.Kv/Delete", Entitled, r#"{"range":{"key":"$K"}}"#),
    ("oarlock.v1.Kv/Txn", Entitled, r#"{"txn":{"otherwise":[{"update":{"key":"$K","add":1}}]}}"#),
    ("oarlock.v1.Kv/GetOutcome", Entitled, r#"{"request":{"session":"$S","sequence":1}}"#),
    ("oarlock.v1.Kv/CheckToken", Entitled, r#"{"guard":{"key":"$K","token":1}}"#),
    ("oarlock.v1.Kv/History", Entitled, r#"{"range":{"key":"$K"}}"#),
    ("oarlock.v1.Sessions/Open", Users, r#"{"timeout_ms":1000}"#),
    ("oarlock.v1.Sessions/KeepAlive", Entitled, r#"{"session":"$S"}"#),
    ("oarlock.v1.Sessions/Get", Entitled, r#"{"session":"$S"}"#),
    ("oarlock.v1.Sessions/List", Entitled, "{}"),
    (
        "oarlock.v1.Sessions/Stream",
        Entitled,
        r#"{"hello":{},"ops":[{"id":1,"range":{"range":{"key":"$K"}}}]}"#,
    ),
    ("oarlock.v1.Watch/Watch", Entitled, r#"{"create":{"watch_id":1,"range":{"key":"$K"}}}"#),
    (
        "oarlock.v1.Locks/Acquire",
        Entitled,
        r#"{"parts":[{"name":"$K","kind":{}}],"claim":{"session":"$S","request":1}}"#,
    ),
    ("oarlock.v1.Locks/Release", Entitled, r#"{"holds":[{"name":"$K","claim":{"session":"$S"},"token":1}]}"#),
    ("oarlock.v1.Locks/Cancel", Entitled, r#"{"name":"$K","claim":{"session":"$S","request":9}}"#),
    ("oarlock.v1.Locks/Downgrade", Entitled, r#"{"held":{"name":"$K","claim":{"session":"$S"},"token":1}}"#),
    ("oarlock.v1.Locks/Upgrade", Entitled, r#"{"held":{"name":"$K","claim":{"session":"$S"},"token":1}}"#),
    ("oarlock.v1.Locks/RequestRevocation", Entitled, r#"{"name":"$K"}"#),
    ("oarlock.v1.Locks/Revoke", Entitled, r#"{"name":"$K","claim":{"session":"$S"}}"#),
    (
        "oarlock.v1.Locks/SetLockDelay",
        Entitled,
        r#"{"held":{"name":"$K","claim":{"session":"$S"},"token":1}}"#,
    ),
    ("oarlock.v1.Locks/Proclaim", Entitled, r#"{"held":{"name":"$K","claim":{"session":"$S"},"token":1}}"#),
    (
        "oarlock.v1.Locks/Handoff",
        Entitled,
        r#"{"held":{"name":"$K","claim":{"session":"$S"},"token":1},"to":{"session":"$S","request":2}}"#,
    ),
    ("oarlock.v1.Locks/Describe", Entitled, r#"{"name":"$K"}"#),
    ("oarlock.v1.Locks/List", Entitled, r#"{"prefix":"$K"}"#),
    ("oarlock.v1.Locks/OfSession", Entitled, r#"{"session":"$S"}"#),
    ("oarlock.v1.Locks/Why", Entitled, r#"{"name":"$K"}"#),
    ("oarlock.v1.Locks/FollowSession", Entitled, r#"{"session":"$S","secret":"$X"}"#),
    ("oarlock.v1.Leaders/FollowLeader", Entitled, r#"{"name":"$K"}"#),
    ("oarlock.v1.Pools/Create", Entitled, r#"{"pool":"$K","shards":{"slots":4},"policy":{"moves_max":1}}"#),
    ("oarlock.v1.Pools/SetPolicy", Entitled, r#"{"pool":"$K","policy":{"moves_max":1}}"#),
    ("oarlock.v1.Pools/AddShards", Entitled, r#"{"pool":"$K","shards":[{"shard":"$K","number":1}]}"#),
    ("oarlock.v1.Pools/RemoveShards", Entitled, r#"{"pool":"$K","shards":["$K"]}"#),
    ("oarlock.v1.Pools/Join", Entitled, r#"{"pool":"$K","instance":"$K","session":"$S","capacity":1}"#),
    ("oarlock.v1.Pools/Ready", Entitled, r#"{"pool":"$K","instance":"$K","session":"$S","shards":["MQ=="]}"#),
    (
        "oarlock.v1.Pools/Release",
        Entitled,
        r#"{"pool":"$K","instance":"$K","session":"$S","shards":[{"shard":"MQ==","epoch":1}]}"#,
    ),
    (
        "oarlock.v1.Pools/Report",
        Entitled,
        r#"{"pool":"$K","instance":"$K","session":"$S","loads":[{"shard":"MQ==","number":1}]}"#,
    ),
    ("oarlock.v1.Pools/SetMemberState", Entitled, r#"{"pool":"$K","instance":"$K"}"#),
    ("oarlock.v1.Pools/Pin", Entitled, r#"{"pool":"$K","shard":"MQ=="}"#),
    ("oarlock.v1.Pools/SetWeights", Entitled, r#"{"pool":"$K","weights":[{"shard":"MQ==","number":1}]}"#),
    ("oarlock.v1.Pools/Pause", Entitled, r#"{"pool":"$K"}"#),
    ("oarlock.v1.Pools/Move", Entitled, r#"{"pool":"$K","shard":"MQ==","to":"$K"}"#),
    ("oarlock.v1.Pools/Force", Entitled, r#"{"pool":"$K","shard":"MQ=="}"#),
    ("oarlock.v1.Pools/List", Entitled, r#"{"prefix":"$K"}"#),
    ("oarlock.v1.Pools/Describe", Entitled, r#"{"pool":"$K"}"#),
    ("oarlock.v1.Pools/DescribeShard", Entitled, r#"{"pool":"$K","shard":"MQ=="}"#),
    ("oarlock.v1.Pools/Explain", Entitled, r#"{"pool":"$K","shard":"MQ=="}"#),
    ("oarlock.v1.Pools/Plan", Entitled, r#"{"pool":"$K"}"#),
    ("oarlock.v1.Pools/Route", Entitled, r#"{"pool":"$K"}"#),
    ("oarlock.v1.Pools/FollowMember", Entitled, r#"{"pool":"$K","instance":"$K","session":"$S"}"#),
    ("oarlock.v1.Departures/Depart", Entitled, r#"{"pool":"$K","instance":"$K","session":"$S"}"#),
    ("oarlock.v1.Pools/Leave", Entitled, r#"{"pool":"$K","instance":"$K","session":"$S"}"#),
    ("oarlock.v1.Pools/Delete", Entitled, r#"{"pool":"$K"}"#),
    ("oarlock.v1.Queues/Put", Entitled, r#"{"path":"/queue"}"#),
    ("oarlock.v1.Queues/Wait", Entitled, r#"{"path":"/queue","wait_ms":1}"#),
    (
        "oarlock.v1.Queues/Claim",
        Entitled,
        r#"{"path":"/queue","session":"$S","mark":"m","options":{"idempotency":{"key":"$K","retain_ms":1}}}"#,
    ),
    ("oarlock.v1.Queues/Finish", Entitled, r#"{"path":"/queue","id":"1","token":1,"release":true}"#),
    (
        "oarlock.v1.Registry/Register",
        Entitled,
        r#"{"service":"a","instance":"a","session":"$S","registration":1,"record":"{\"address\":\"a\"}"}"#,
    ),
    (
        "oarlock.v1.Registry/Deregister",
        Entitled,
        r#"{"service":"a","instance":"a","session":"$S","registration":1}"#,
    ),
    ("oarlock.v1.Jobs/Begin", Entitled, r#"{"run":{"name":"a/1"}}"#),
    ("oarlock.v1.Jobs/End", Entitled, r#"{"run":{"name":"a/1","token":1},"result":"DONE"}"#),
    ("oarlock.v1.Cluster/ListMembers", Users, "{}"),
    ("oarlock.v1.Cluster/AddMember", Entitled, r#"{"peer_urls":["$P"]}"#),
    ("oarlock.v1.Cluster/RemoveMember", Entitled, r#"{"id":"12345"}"#),
    ("oarlock.v1.Cluster/PromoteMember", Entitled, r#"{"id":"12345"}"#),
    ("oarlock.v1.Cluster/UpdateMember", Entitled, r#"{"id":"12345","peer_urls":["$P"]}"#),
    ("oarlock.v1.Cluster/MoveLeader", Entitled, r#"{"target":"12345"}"#),
    ("oarlock.v1.Cluster/InviteMember", Entitled, r#"{"name":"new","peer_urls":["$P"]}"#),
    ("oarlock.v1.Cluster/ReplaceMember", Entitled, r#"{"id":"12345","name":"new","peer_urls":["$P"]}"#),
    ("oarlock.v1.Cluster/ListInvitations", Entitled, "{}"),
    ("oarlock.v1.Cluster/WithdrawInvitation", Entitled, r#"{"name":"new"}"#),
    // An invitation admits its bearer without a token. Without an invitation, nobody may join.
    ("oarlock.v1.Cluster/Join", All, r#"{"name":"new","peer_urls":["$P"]}"#),
    ("oarlock.v1.Cluster/GetAuthority", All, "{}"),
    ("oarlock.v1.Identity/Identify", All, "{}"),
    ("oarlock.v1.Features/Get", All, "{}"),
    ("oarlock.v1.Sites/Status", Users, "{}"),
    ("oarlock.v1.Sites/WaitUntilCovered", Users, r#"{"revision":1}"#),
    ("oarlock.v1.Sites/Add", Entitled, r#"{"name":"main"}"#),
    ("oarlock.v1.Sites/Rename", Entitled, r#"{"from":"none","to":"other"}"#),
    ("oarlock.v1.Sites/Resume", Entitled, "{}"),
    ("oarlock.v1.Sites/Switchover", Entitled, r#"{"site":"none"}"#),
    ("oarlock.v1.Sites/Failover", Entitled, r#"{"site":"none"}"#),
    ("oarlock.v1.Sites/Return", Entitled, r#"{"site":"none"}"#),
    ("oarlock.v1.Sites/Forget", Entitled, r#"{"site":"none"}"#),
    ("oarlock.internal.migration.Migration/Step", Entitled, r#"{"step":{"cancel":true}}"#),
    ("oarlock.internal.migration.Migration/Progress", Users, "{}"),
    ("oarlock.v1.Maintenance/Status", Signed, "{}"),
    ("oarlock.v1.Maintenance/Compact", Entitled, r#"{"revision":1}"#),
    ("oarlock.v1.Maintenance/Snapshot", Entitled, "{}"),
    ("oarlock.v1.Archive/FollowLog", Entitled, "{}"),
    ("oarlock.v1.Archive/ReportArchive", Entitled, r#"{"name":"none","stopped":true}"#),
    ("oarlock.v1.Znodes/Find", Users, r#"{"path":"$K"}"#),
    ("oarlock.v1.Znodes/List", Entitled, r#"{"path":"$K"}"#),
    ("oarlock.v1.Znodes/History", Entitled, r#"{"path":"$K"}"#),
    ("oarlock.v1.Znodes/Restore", Entitled, r#"{"steps":[{"path":"$K"}]}"#),
    ("oarlock.v1.Znodes/ListClients", Entitled, "{}"),
    ("oarlock.v1.Doctor/Diagnose", Entitled, "{}"),
    ("oarlock.v1.Maintenance/SetQuota", Entitled, r#"{"of":{"prefix":"$K"},"keys_max":"1000"}"#),
    ("oarlock.v1.Maintenance/ListQuotas", Entitled, "{}"),
    ("oarlock.v1.Maintenance/RemoveQuota", Entitled, r#"{"of":{"prefix":"$K"}}"#),
    ("etcdserverpb.KV/Range", Entitled, r#"{"key":"$K"}"#),
    ("etcdserverpb.KV/RangeStream", Entitled, r#"{"key":"$K"}"#),
    ("etcdserverpb.KV/Put", Entitled, r#"{"key":"$K"}"#),
    ("etcdserverpb.KV/DeleteRange", Entitled, r#"{"key":"$K"}"#),
    ("etcdserverpb.KV/Txn", Entitled, r#"{"failure":[{"request_put":{"key":"$K"}}]}"#),
    ("etcdserverpb.KV/Compact", Entitled, r#"{"revision":1}"#),
    ("etcdserverpb.Watch/Watch", Entitled, r#"{"create_request":{"key":"$K"}}"#),
    ("etcdserverpb.Lease/LeaseGrant", Users, r#"{"TTL":1}"#),
    ("etcdserverpb.Lease/LeaseKeepAlive", Entitled, r#"{"ID":"$S"}"#),
    ("etcdserverpb.Lease/LeaseTimeToLive", Entitled, r#"{"ID":"$S"}"#),
    ("etcdserverpb.Lease/LeaseLeases", Entitled, "{}"),
    ("etcdserverpb.Cluster/MemberList", Users, "{}"),
    ("etcdserverpb.Cluster/MemberAdd", Entitled, r#"{"peerURLs":["$P"]}"#),
    ("etcdserverpb.Cluster/MemberRemove", Entitled, r#"{"ID":"12345"}"#),
    ("etcdserverpb.Cluster/MemberPromote", Entitled, r#"{"ID":"12345"}"#),
    ("etcdserverpb.Cluster/MemberUpdate", Entitled, r#"{"ID":"12345","peerURLs":["$P"]}"#),
    ("etcdserverpb.Maintenance/Status", Signed, "{}"),
    ("etcdserverpb.Maintenance/Alarm", Entitled, r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#),
    ("etcdserverpb.Maintenance/Defragment", Entitled, "{}"),
    ("etcdserverpb.Maintenance/Hash", Entitled, "{}"),
    ("etcdserverpb.Maintenance/HashKV", Entitled, "{}"),
    ("etcdserverpb.Maintenance/Snapshot", Entitled, "{}"),
    ("etcdserverpb.Maintenance/MoveLeader", Entitled, r#"{"targetID":"12345"}"#),
    ("etcdserverpb.Maintenance/Downgrade", Entitled, r#"{"action":"VALIDATE","version":"3.5"}"#),
    ("v3lockpb.Lock/Lock", Entitled, r#"{"name":"$K","lease":"$S"}"#),
    ("v3lockpb.Lock/Unlock", Entitled, r#"{"key":"$K"}"#),
    ("v3electionpb.Election/Campaign", Entitled, r#"{"name":"$K","lease":"$S","value":"$K"}"#),
    ("v3electionpb.Election/Proclaim", Entitled, r#"{"leader":{"name":"$K","key":"$K","rev":"1"}}"#),
    ("v3electionpb.Election/Leader", Entitled, r#"{"name":"$K"}"#),
    ("v3electionpb.Election/Observe", Entitled, r#"{"name":"$K"}"#),
    ("v3electionpb.Election/Resign", Entitled, r#"{"leader":{"name":"$K","key":"$K","rev":"1"}}"#),
    ("etcdserverpb.Auth/AuthStatus", All, "{}"),
    ("etcdserverpb.Auth/Authenticate", All, r#"{"name":"app","password":"app"}"#),
    ("etcdserverpb.Auth/AuthEnable", Entitled, "{}"),
    ("etcdserverpb.Auth/UserAdd", Entitled, r#"{"name":"new","password":"new"}"#),
    ("etcdserverpb.Auth/UserGet", Entitled, r#"{"name":"root"}"#),
    ("etcdserverpb.Auth/UserList", Entitled, "{}"),
    ("etcdserverpb.Auth/UserChangePassword", Entitled, r#"{"name":"new","password":"newer"}"#),
    ("etcdserverpb.Auth/RoleAdd", Entitled, r#"{"name":"new"}"#),
    ("etcdserverpb.Auth/RoleGet", Entitled, r#"{"role":"root"}"#),
    ("etcdserverpb.Auth/RoleList", Entitled, "{}"),
    ("etcdserverpb.Auth/RoleGrantPermission", Entitled, r#"{"name":"new","perm":{"key":"$K"}}"#),
    ("etcdserverpb.Auth/RoleRevokePermission", Entitled, r#"{"role":"new","key":"$K"}"#),
    ("etcdserverpb.Auth/UserGrantRole", Entitled, r#"{"user":"new","role":"new"}"#),
    ("etcdserverpb.Auth/UserRevokeRole", Entitled, r#"{"name":"new","role":"new"}"#),
    ("etcdserverpb.Auth/RoleDelete", Entitled, r#"{"role":"new"}"#),
    ("etcdserverpb.Auth/UserDelete", Entitled, r#"{"name":"new"}"#),
    ("oarlock.v1.Auth/Login", All, r#"{"name":"app","password":"app"}"#),
    ("oarlock.v1.Auth/Status", All, "{}"),
    ("oarlock.v1.Auth/Enable", Entitled, "{}"),
    ("oarlock.v1.Auth/ListUsers", Entitled, "{}"),
    ("oarlock.v1.Auth/AddUser", Entitled, r#"{"name":"new","password":"new"}"#),
    ("oarlock.v1.Auth/SetPassword", Entitled, r#"{"name":"new","password":"newer"}"#),
    ("oarlock.v1.Auth/ListRoles", Entitled, "{}"),
    ("oarlock.v1.Auth/AddRole", Entitled, r#"{"name":"new"}"#),
    (
        "oarlock.v1.Auth/GrantPermission",
        Entitled,
        r#"{"role":"new","permission":{"kind":"LOCK","range":{"key":"$K"}}}"#,
    ),
    ("oarlock.v1.Auth/RevokePermission", Entitled, r#"{"role":"new","kind":"LOCK","range":{"key":"$K"}}"#),
    ("oarlock.v1.Auth/GrantRole", Entitled, r#"{"user":"new","role":"new"}"#),
    ("oarlock.v1.Auth/RevokeRole", Entitled, r#"{"user":"new","role":"new"}"#),
    ("oarlock.v1.Auth/Explain", Entitled, r#"{"user":"new","range":{"key":"$K"}}"#),
    ("oarlock.v1.Auth/RemoveRole", Entitled, r#"{"name":"new"}"#),
    ("oarlock.v1.Auth/RemoveUser", Entitled, r#"{"name":"new"}"#),
    ("oarlock.v1.Maintenance/RotateTokenKey", Entitled, "{}"),
    ("etcdserverpb.Lease/LeaseRevoke", Entitled, r#"{"ID":"$S"}"#),
    ("oarlock.v1.Sessions/Close", Entitled, r#"{"session":"$S"}"#),
    ("oarlock.v1.Auth/Disable", Entitled, "{}"),
    ("etcdserverpb.Auth/AuthDisable", Entitled, "{}"),
];

/// HTTP paths, each with its permitted callers. `$S` and `$X` are the session and the secret of root's instance.
/// `$L` and `$E` are the tokens of root's lock and leadership.
const PATHS: &[(&str, &str, PermittedCallers, &str)] = &[
    ("GET", "/v1/services", Users, ""),
    ("GET", "/v1/services/web", Entitled, ""),
    ("GET", "/v1/services/web/1", Entitled, ""),
    ("GET", "/v1/leaders/web", Entitled, ""),
    ("PUT", "/v1/services/web/2", Entitled, r#"{"address":"127.0.0.1"}"#),
    ("PUT", "/v1/services/web/1/alive", Entitled, r#"{"session":"$S","secret":"$X"}"#),
    ("DELETE", "/v1/services/web/1", Entitled, r#"{"session":"$S","secret":"$X"}"#),
    ("PUT", "/v1/kv/plain", Entitled, "value"),
    ("GET", "/v1/kv/plain", Entitled, ""),
    ("DELETE", "/v1/kv/plain", Entitled, ""),
    ("POST", "/v1/locks/free", Entitled, ""),
    ("PUT", "/v1/locks/held?token=$L", Entitled, ""),
    ("DELETE", "/v1/locks/held?token=$L", Entitled, ""),
    ("POST", "/v1/elections/vacant", Entitled, ""),
    ("PUT", "/v1/elections/led?token=$E", Entitled, ""),
    ("DELETE", "/v1/elections/led?token=$E", Entitled, ""),
    ("POST", "/v3/kv/range", Entitled, r#"{"key":"$K"}"#),
    ("POST", "/v3/maintenance/snapshot", Entitled, "{}"),
    ("POST", "/v1/sites/status", Users, "{}"),
    ("POST", "/v1/sites/wait-until-covered", Users, "{}"),
    ("POST", "/v1/sites/add", Entitled, r#"{"name":"main"}"#),
    ("POST", "/v1/sites/rename", Entitled, r#"{"from":"none","to":"other"}"#),
    ("POST", "/v1/sites/resume", Entitled, "{}"),
    ("POST", "/v1/sites/switchover", Entitled, r#"{"site":"none"}"#),
    ("POST", "/v1/sites/failover", Entitled, r#"{"site":"none"}"#),
    ("POST", "/v1/sites/return", Entitled, r#"{"site":"none"}"#),
    ("POST", "/v1/sites/forget", Entitled, r#"{"site":"none"}"#),
    ("GET", "/health", All, ""),
    ("GET", "/livez", All, ""),
    ("GET", "/livez/serializable_read", All, ""),
    ("GET", "/readyz", All, ""),
    ("GET", "/readyz/leader", All, ""),
    ("GET", "/metrics", All, ""),
    ("GET", "/version", All, ""),
];

impl PermittedCallers {
    /// Returns what the member must decide for this caller.
    fn verdict_for(self, caller: &Caller) -> PermissionVerdict {
        let is_permitted = match (caller.name, self) {
            ("root", _) | (_, All) => true,
            (_, Signed) => caller.shows_something(),
            ("app", whom) => whom == Users,
            _ => false,
        };
        if is_permitted { PermissionVerdict::Permitted } else { PermissionVerdict::Refused }
    }
}

/// Makes one of [`CALLS`], and returns the answers that this caller must not get.
async fn wrong_answers(
    scene: &Scene,
    door: Door,
    caller: &Caller,
    &(called, whom, json): &(&str, PermittedCallers, &str),
) -> Vec<Answer> {
    let peers = format!("{}://127.0.0.1:{}", scene.scheme(), scene.cluster.members[0].options.peer_port);
    let json = json.replace("$K", "L3NlY3JldA==").replace("$S", &scene.session).replace("$P", &peers);
    let json = json.replace("$X", &scene.secret);
    let expected = whom.verdict_for(caller);
    // `app` is logged in, so that another login would not help it.
    let must_log_in =
        expected == PermissionVerdict::Refused && caller.name != "app" && called.starts_with("oarlock.v1.");

    let mut answers = scene.ask(door, caller, called, &json).await;
    answers.retain(|answer| answer.verdict != expected || answer.needs_login() != must_log_in);
    answers
}

/// Makes every call through one API with every caller. `proof` is the way in which callers prove their identity.
async fn walk(door: Door, proof: Proof) {
    let scene = Scene::set(proof).await;
    let mut wrong = Vec::new();
    for name in ["nobody", "gone", "app", "root"] {
        for call @ (called, ..) in CALLS {
            let caller = scene.caller(name).await;
            for answer in wrong_answers(&scene, door, &caller, call).await {
                wrong.push(format!("{called} by {name}: {answer:?}"));
                // Each further call might take as long.
                assert_ne!(answer.verdict, PermissionVerdict::Silent, "{}", wrong.join("\n"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

macro_rules! walks {
    ($($(#[$attribute:meta])* $name:ident: $door:ident, $proof:ident;)+) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$attribute])*
            async fn $name() {
                walk(Door::$door, Proof::$proof).await;
            }
        )+
    };
}

walks! {
    tokens_count_in_every_call: Grpc, Token;
    #[ignore = "takes long"]
    tokens_count_in_every_call_off_the_fast_path: Ordinary, Token;
    tokens_count_in_every_call_in_json: Json, Token;
    #[ignore = "takes long"]
    certificates_count_in_every_call: Grpc, Certificate;
    #[ignore = "takes long"]
    certificates_count_in_every_call_off_the_fast_path: Ordinary, Certificate;
    #[ignore = "takes long"]
    certificates_count_in_every_call_in_json: Json, Certificate;
    #[ignore = "takes long"]
    a_token_wins_over_roots_certificate_in_every_call: Grpc, Both;
    #[ignore = "takes long"]
    a_token_wins_over_roots_certificate_in_json: Json, Both;
}

#[test]
fn every_call_says_here_who_may_make_it() {
    let known: BTreeSet<String> = methods().iter().map(path).collect();
    let listed: BTreeSet<String> = CALLS.iter().map(|(path, ..)| (*path).to_owned()).collect();
    assert_eq!(known, listed);
}

/// Checks that [`PATHS`] has every HTTP path that is not a call.
#[test]
fn every_path_says_here_who_may_use_it() {
    let routes = super::scene::routes();
    let is_listed = |route: &&String| PATHS.iter().any(|(_, path, ..)| super::scene::leads_to(path, route));
    let missing: Vec<&String> = routes.iter().filter(|route| !is_listed(route)).collect();
    assert!(routes.len() > 8 && missing.is_empty(), "{missing:?} of {routes:?}");
}

/// Requests every HTTP path with every caller.
async fn visit(proof: Proof) {
    let scene = Scene::set(proof).await;
    let root = scene.caller("root").await;
    let instance = r#"{"address":"127.0.0.1","ttl":"600s"}"#;
    let registered = scene.http(&root, ("PUT", "/v1/services/web/1"), instance).await;
    let told: serde_json::Value =
        serde_json::from_str(&registered.text).unwrap_or_else(|_| panic!("{registered:?}"));
    let field = |name: &str| told[name].as_str().unwrap_or_else(|| panic!("{told}")).to_owned();
    let (session, secret) = (field("session"), field("secret"));
    let lock = scene.http(&root, ("POST", "/v1/locks/held?ttl=1h"), "").await.text;
    let leadership = scene.http(&root, ("POST", "/v1/elections/led?ttl=1h"), "").await.text;

    let mut wrong = Vec::new();
    for name in ["nobody", "gone", "app", "root"] {
        let caller = scene.caller(name).await;
        for (method, path, whom, body) in PATHS {
            let body = body.replace("$K", "L3NlY3JldA==").replace("$S", &session).replace("$X", &secret);
            let path = path.replace("$L", lock.trim()).replace("$E", leadership.trim());
            let answer = scene.http(&caller, (method, &path), &body).await;
            if answer.verdict != whom.verdict_for(&caller) {
                wrong.push(format!("{method} {path} by {name}: {answer:?}"));
                assert_ne!(answer.verdict, PermissionVerdict::Silent, "{}", wrong.join("\n"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_count_on_every_path() {
    visit(Proof::Token).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn certificates_count_on_every_path() {
    visit(Proof::Certificate).await;
}

async fn range(member: &MemberProcess, key: &str, token: &str) -> Result<(), Status> {
    let range = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let channel = member.channel().await.expect("it listens");
    pb::kv_client::KvClient::new(channel).range(signed(range, Some(token))).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn tokens_end_all_at_once_while_clients_go_on() {
    let cluster = Cluster::start(3, &["--bcrypt-cost=4"]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert!(oarlock.fails(REFUSED, &["auth", "rotate"]).contains("not enabled"));
    let operator = Operator::of(&cluster.members[0]).await;
    let app = Credentials::password("app", "app");
    let client = Client::builder().credentials(app).connect(cluster.endpoints()).await.expect("it is known");
    let mut watch = client.watch(prefix("/app/")).start();
    let created = watch.next().await.expect("an item").expect("it begins");
    assert!(matches!(created, WatchItem::Created { .. }), "{created:?}");
    let session = client.session().open().await.expect("any user may");
    session.put_ephemeral("/app/here", "x").await.expect("its own");

    let stolen = operator.log_in("app").await;
    let requests = futures::stream::iter([watch_of("/app/here")]).chain(futures::stream::pending());
    let channel = cluster.members[1].channel().await.expect("it listens");
    let seen = pb::watch_client::WatchClient::new(channel).watch(signed(requests, Some(&stolen))).await;
    let mut seen = seen.expect("its own").into_inner();
    assert!(seen.message().await.expect("no error").expect("an answer").created);

    assert!(oarlock.fails(REFUSED, &["--user=app:app", "auth", "rotate"]).contains("permission denied"));
    for number in 1..=3 {
        oarlock.text(&["--user=root:root", "auth", "rotate"]);
        assert_eq!(client.add("/app/n", 1).await.expect("it logs in again"), number);
        assert_eq!(session.add("/app/s", 1).await.expect("it logs in again"), number);
    }
    for member in &cluster.members {
        let refused = range(member, "/app/here", &stolen).await.expect_err("it has ended");
        assert_eq!(refused.code(), tonic::Code::Unauthenticated);
    }
    let over = seen.message().await.expect_err("what it began has ended, too");
    assert_eq!(over.code(), tonic::Code::Unavailable, "etcd's clients begin again then: {over:?}");
    super::login::wait_for_renewal(&session).await;
    let here = client.get("/app/here").await.expect("it is known").expect("its session lives");
    assert_eq!(here.owner, session.id());
    let mut changes = 0;
    while changes < 7 {
        let item = tokio::time::timeout(PATIENCE, watch.next()).await.expect("in time").expect("it goes on");
        if let WatchItem::Events(events) = item.expect("it goes on") {
            changes += events.len();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_knows_the_users_and_not_their_tokens() {
    let mut cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let operator = Operator::of(&cluster.members[0]).await;
    let token = operator.log_in("root").await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("saved").to_string_lossy().into_owned();
    oarlock.text(&["--user=root:root", "snapshot", "save", &file]);
    assert!(oarlock.text(&["snapshot", "check", &file]).contains(": OK"));
    range(&cluster.members[0], "/", &token).await.expect("nothing has changed here");

    let restored = cluster.directory().join("restored");
    let members = cluster.members[0].options.initial_cluster.clone();
    let place = restored.to_string_lossy().into_owned();
    let into = ["--data-dir", &place, "--name", "n1", "--initial-cluster", &members];
    oarlock.text(&[&["snapshot", "restore", &file][..], &into].concat());
    cluster.members[0].kill();
    cluster.members[0].options.data_dir = restored;
    cluster.members[0].start();
    cluster.wait_ready().await;
    let member = &cluster.members[0];
    assert!(range(member, "/", &token).await.is_err(), "it was given out elsewhere");
    let operator = Operator { auth: AuthClient::new(member.channel().await.expect("it listens")) };
    // Both logins need the signing key, which does not exist yet.
    let (root, app) = tokio::join!(operator.log_in("root"), operator.log_in("app"));
    range(member, "/", &root).await.expect("root may");
    range(member, "/app/", &app).await.expect("its own");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_request_happens_once_although_authentication_is_switched() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    let channel = cluster.members[0].channel().await.expect("it listens");
    let add = async |name: &'static str, token: Option<&str>| {
        let idempotency = Some(v1::IdempotencyKey { key: name.into(), retain_ms: 60_000 });
        let how = Some(v1::update::How::Add(1));
        let update = v1::Update { key: "/app/n".into(), how };
        let txn =
            v1::Txn { then: vec![v1::Op { op: Some(v1::op::Op::Update(update)) }], ..Default::default() };
        let options = Some(v1::WriteOptions { idempotency, ..Default::default() });
        let request = v1::TxnRequest { txn: Some(txn), options, read_options: None };
        let answer = v1::kv_client::KvClient::new(channel.clone()).txn(signed(request, token)).await;
        let result = answer.expect("its own").into_inner().result.expect("it was executed").results.remove(0);
        match result.result {
            Some(v1::op_result::Result::UpdatedValue(value)) => {
                String::from_utf8(value.into()).expect("a number")
            }
            other => panic!("unexpected {other:?}"),
        }
    };
    let token = operator.log_in("app").await;
    assert_eq!(add("on", Some(&token)).await, "1");
    let disable = operator.as_root(pb::AuthDisableRequest {}).await;
    operator.auth.auth_disable(disable).await.expect("root may");
    assert_eq!(add("on", Some(&token)).await, "1", "it was executed while authentication was on");
    assert_eq!(add("off", Some(&token)).await, "2");
    assert_eq!(add("nobody's", None).await, "3");
    operator.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
    let token = operator.log_in("app").await;
    assert_eq!(add("off", Some(&token)).await, "2", "it was executed while authentication was off");
    assert_eq!(add("nobody's", Some(&token)).await, "3");
    assert_eq!(add("new", Some(&token)).await, "4");
}
