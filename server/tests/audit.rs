//! Tests of the audit log: its records, and the rotation of its file.

use bytes::Bytes;
use oarlock_base::config::Auditing;
use oarlock_node::core::request::{
    AdminRequest, Consistency, MemberReply, MemberRequest, Refusal, RequestResult, WriteRequest,
};
use oarlock_node::shell::audit::Audit;
use oarlock_types::auth::{AuthOp, AuthRejection, AuthSecret, Password, Permission, Right};
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, RangeQuery, ReplyBody};
use oarlock_types::lock::{LockClaim, LockOp};
use oarlock_types::site::SiteId;
use oarlock_types::{Caller, Command, CommandReply, Index, Query, Revision, SessionId};
use oarlock_wait::eventually_blocking;
use serde_json::{Value, json};
use slog::Logger;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FROM: &str = "::ffff:10.0.0.7";

struct Log {
    audit: Arc<Audit>,
    path: PathBuf,
    _directory: tempfile::TempDir,
}

impl Log {
    fn new(keys: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("audit.log");
        let keys = keys.iter().map(ToString::to_string).collect();
        let options = Auditing { file: Some(path.clone()), keys, znodes: Vec::new() };
        let audit = Audit::open(&options, &Logger::root(slog::Discard, slog::o!())).expect("opened");
        Self { audit, path, _directory: directory }
    }

    /// Records a request with its result. `has_login` is true while authentication is on.
    fn ask(&self, who: &Caller, has_login: bool, ask: &MemberRequest, result: &RequestResult) {
        let from = Some(FROM.parse().expect("an address"));
        if let Some(record) = self.audit.begin(who, from, has_login, ask) {
            record.finish(result);
        }
    }

    fn text(&self) -> String {
        self.audit.flush();
        std::fs::read_to_string(&self.path).expect("it is there")
    }

    /// Returns the records written so far, without their times.
    fn lines(&self) -> Vec<Value> {
        let line = |line: &str| {
            let mut line: Value = serde_json::from_str(line).expect("JSON");
            let time = line.as_object_mut().and_then(|line| line.remove("time")).expect("every line has it");
            assert!(time.as_str().is_some_and(|time| time.ends_with('Z')), "{time}");
            line
        };
        self.text().lines().map(line).collect()
    }
}

fn write(command: Command) -> MemberRequest {
    MemberRequest::Write(WriteRequest::of(command))
}

fn put(key: &'static str) -> MemberRequest {
    let put = KvPut { key: key.into(), value: "a value".into(), ..KvPut::default() };
    write(Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }))
}

fn read(range: KeyRange) -> MemberRequest {
    let query = Query::Range(RangeQuery::of(range));
    MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 }
}

fn done() -> RequestResult {
    let reply = CommandReply {
        revision: Revision(12),
        index: Index(3),
        repeated: false,
        key_reused: false,
        body: ReplyBody::Done,
    };
    Ok(MemberReply::Written(reply))
}

fn denied() -> RequestResult {
    Err(Refusal::Rejected(AuthRejection::PermissionDenied.into()))
}

#[test]
fn acts_are_recorded_with_their_names_and_without_secrets() {
    let log = Log::new(&[]);
    let root = Caller::user("root", 7);
    let secret = || AuthSecret(Bytes::from_static(b"a hash"));
    let add = AuthOp::AddUser { name: "app".into(), password: Password::Hash(secret()) };
    log.ask(&root, true, &write(Command::Auth(add)), &done());
    let permission = Permission::of(Right::Read, KeyRange::prefix(b"/app/"));
    let grant = AuthOp::GrantPermission { role: "reader".into(), permission };
    log.ask(&Caller::user("root", u64::MAX), true, &write(Command::Auth(grant)), &denied());
    let claim = LockClaim { session: SessionId(5), request: 1 };
    let revoke = Command::Lock(LockOp::Revoke { name: "report".into(), claim });
    log.ask(&Caller::Anonymous, false, &write(revoke), &done());
    let add = AdminRequest::AddMember {
        peer_urls: vec!["http://n4:2380".into()],
        name: "n4".into(),
        stay_learner: false,
        site: SiteId(0),
    };
    log.ask(&root, true, &MemberRequest::Admin(add), &Err(Refusal::NoLeader));
    log.ask(&Caller::Server, true, &write(Command::Compact { revision: Revision(3) }), &done());
    let lines = log.lines();
    let expected = json!([
        {"user": "root", "proof": "token", "address": "10.0.0.7", "operation": "add_user",
            "names": [{"user": "app"}], "outcome": "done", "revision": 12},
        {"user": "root", "proof": "certificate", "address": "10.0.0.7", "operation": "grant_permission",
            "names": [{"role": "reader"}, {"permission": "read"}, {"prefix": "/app/"}],
            "outcome": "refused", "reason": "permission denied"},
        {"address": "10.0.0.7", "operation": "revoke_hold", "names": [{"lock": "report"}, {"session": "5"}],
            "outcome": "done", "revision": 12},
        {"user": "root", "proof": "token", "address": "10.0.0.7", "operation": "add_member",
            "names": [{"member_name": "n4"}, {"peer_url": "http://n4:2380"}], "outcome": "not_done",
            "reason": Refusal::NoLeader.to_string()},
    ]);
    assert_eq!(json!(lines), expected);
    assert!(!log.text().contains("a hash"));
}

#[test]
fn uses_are_recorded_when_the_right_is_missing_or_somebody_wants_to_know() {
    let log = Log::new(&["/pay/", "/safe"]);
    let app = Caller::user("app", 7);
    log.ask(&app, true, &put("/other"), &done());
    log.ask(&app, true, &put("/other"), &denied());
    log.ask(&app, true, &put("/other"), &Err(Refusal::NoLeader));
    log.ask(&app, true, &put("/pay/1"), &done());
    log.ask(&Caller::Anonymous, false, &read(KeyRange::prefix(b"/")), &done());
    log.ask(&Caller::Anonymous, false, &read(KeyRange::prefix(b"/q")), &done());
    log.ask(&Caller::Anonymous, false, &read(KeyRange::Key("/pay".into())), &done());
    let told: Vec<String> = log
        .lines()
        .iter()
        .map(|line| {
            format!("{} {} {}", line["operation"], line["names"][0], line["outcome"]).replace('"', "")
        })
        .collect();
    let expected = ["put {key:/other} refused", "put {key:/pay/1} done", "read {prefix:/} done"];
    assert_eq!(told, expected);
    assert!(!log.text().contains("a value"));
}

#[test]
fn odd_and_long_names_are_quoted_and_cut() {
    let log = Log::new(&[""]);
    let key = |key: Vec<u8>| read(KeyRange::Key(key.into()));
    for odd in [b"a\"\n\x1b{}".to_vec(), b"a\xff".to_vec(), "ü".repeat(5_000).into_bytes(), vec![b'x'; 256]]
    {
        log.ask(&Caller::Anonymous, false, &key(odd), &done());
    }
    let ops = (0..110_u32)
        .map(|n| KvOp::Range(RangeQuery::of(KeyRange::Key(format!("k{}", n.saturating_sub(10)).into()))))
        .collect();
    log.ask(
        &Caller::Anonymous,
        false,
        &write(Command::Txn(KvTxn { then: ops, ..KvTxn::default() })),
        &done(),
    );
    let lines = log.lines();
    assert_eq!(lines.len(), 5, "each is one line");
    assert_eq!(lines[0]["names"], json!([{"key": "a\"\n\u{1b}{}"}]));
    assert_eq!(lines[1]["names"], json!([{"key": "a\u{fffd}", "key_base64": "Yf8="}]));
    assert_eq!(lines[2]["names"], json!([{"key": format!("{}…", "ü".repeat(128))}]));
    assert_eq!(lines[3]["names"], json!([{"key": "x".repeat(256)}]));
    assert_eq!(lines[4]["names"][8], json!({"more": 92}));
}

#[test]
fn logins_name_the_user_only_if_there_is_one() {
    let log = Log::new(&[]);
    let failed = Refusal::Rejected(AuthRejection::Failed.into());
    log.audit.login(Some("app"), None, Ok(()));
    log.audit.login(Some("app"), None, Err(&failed));
    log.audit.login(None, None, Err(&failed));
    let told: Vec<_> =
        log.lines().iter().map(|line| (line["user"].clone(), line["outcome"].clone())).collect();
    let expected =
        [(json!("app"), json!("done")), (json!("app"), json!("refused")), (Value::Null, json!("refused"))];
    assert_eq!(told, expected);
}

/// Writes records until a file has one.
fn wait_for(path: &Path, log: &Log) {
    eventually_blocking("the file has a record", || {
        log.audit.login(None, None, Ok(()));
        log.audit.flush();
        std::fs::read_to_string(path).is_ok_and(|text| !text.is_empty())
    });
}

#[test]
fn a_file_that_was_taken_away_is_begun_anew() {
    let log = Log::new(&[]);
    log.audit.login(None, None, Ok(()));
    assert_eq!(log.lines().len(), 1);
    let mode = |path: &Path| std::fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
    assert_eq!(mode(&log.path), 0o600);
    let old = log.path.with_extension("1");
    std::fs::rename(&log.path, &old).expect("renamed");
    wait_for(&log.path, &log);
    assert_eq!(mode(&log.path), 0o600);
    assert!(std::fs::read_to_string(&old).expect("it is there").lines().count() >= 1);
    // `reopen` creates the file immediately, also if it was deleted instead of renamed.
    std::fs::remove_file(&log.path).expect("removed");
    log.audit.reopen();
    log.audit.login(None, None, Ok(()));
    assert_eq!(log.lines().len(), 1);
}

#[test]
fn what_cannot_be_written_is_said_at_the_start() {
    let logger = Logger::root(slog::Discard, slog::o!());
    let directory = tempfile::tempdir().expect("temporary directory");
    for path in [directory.path().to_owned(), directory.path().join("none").join("audit.log")] {
        let options = Auditing { file: Some(path), keys: Vec::new(), znodes: Vec::new() };
        assert!(Audit::open(&options, &logger).is_err());
    }
}

/// `/dev/full` fails every write, like a full disk.
#[test]
fn what_a_full_disk_takes_away_is_counted_and_told() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("audit.log");
    symlink("/dev/full", &path).expect("linked");
    let options = Auditing { file: Some(path.clone()), keys: Vec::new(), znodes: Vec::new() };
    let audit = Audit::open(&options, &Logger::root(slog::Discard, slog::o!())).expect("opened");
    for _ in 0..3 {
        audit.login(None, None, Ok(()));
    }
    audit.flush();
    assert_eq!(audit.lost_lines(), 3);
    std::fs::remove_file(&path).expect("removed");
    audit.reopen();
    audit.login(None, None, Ok(()));
    audit.flush();
    let text = std::fs::read_to_string(&path).expect("it is there");
    assert_eq!(text.lines().count(), 2, "{text}");
    assert!(text.contains(r#""operation":"lines_lost","lines":3}"#), "{text}");
}
