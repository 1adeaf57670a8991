//! Tests that a named user wins over the client certificate, and that each refusal names the command that permits it.

use oarlock_client::op;
use oarlock_client::recipes::queue::Queue;
use oarlock_proto::v1::{
    KeepAliveRequest, PutItemRequest, queues_client::QueuesClient, sessions_client::SessionsClient,
};
use oarlock_test_cluster::{Certificates, Cluster, CommandOutput, Oarlock, PATIENCE, binary};
use std::process::Command;

const NOT_FOUND: i32 = 3;
const REFUSED: i32 = 5;

/// A member with authentication on, and a shell whose `oarlock` has the certificate of `root`.
struct RootShell {
    files: Certificates,
    cluster: Cluster,
}

impl RootShell {
    async fn start() -> Self {
        let files = Certificates::make(&["root", "app"]);
        let mut flags = files.of_all();
        flags.push("--bcrypt-cost=4".into());
        let cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let shell = Self { files, cluster };
        shell.succeeds("oarlock auth add root --role root --no-password");
        shell.succeeds("echo secret | oarlock auth add app --new-password-file -");
        // While authentication is off, a user has no effect.
        shell.succeeds("oarlock --user nosuch:wrong put /open 1");
        shell.succeeds("oarlock auth enable");
        shell
    }

    fn run(&self, line: &str) -> CommandOutput {
        let oarlock = Oarlock::new(&self.cluster.endpoints()).command(&[]);
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(r#"oarlock() {{ "$0" "$@"; }}; {line}"#)]).arg(binary("oarlock"));
        for (name, value) in oarlock.get_envs() {
            match value {
                Some(value) => shell.env(name, value),
                None => shell.env_remove(name),
            };
        }
        shell.env("OARLOCK_ENDPOINTS", self.cluster.endpoints().join(","));
        shell.env("OARLOCK_CACERT", self.files.file("ca.crt"));
        shell.env("OARLOCK_CERT", self.files.file("user-root.crt"));
        shell.env("OARLOCK_CERT_KEY", self.files.file("user-root.key"));
        shell.output().expect("it runs").into()
    }

    fn succeeds(&self, line: &str) -> CommandOutput {
        let ran = self.run(line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_user_never_acts_as_the_user_of_the_certificate() {
    let shell = RootShell::start().await;
    for line in [
        "oarlock --user nosuch:wrong put /other 1",
        "oarlock --user app:wrong get /open",
        "oarlock --user app:secret put /other 1",
        "export OARLOCK_USER=app:secret; oarlock put /other 1",
        "oarlock --user app:secret watch /open",
        "oarlock --user app:secret lock other -- true",
        "oarlock --user app:secret doctor",
        "oarlock --token-file /no/such/file put /other 1",
        r#"timeout 60 "$0" --user app:wrong archive run --to "${OARLOCK_CERT%/*}/archive""#,
        r#"timeout 60 "$0" --user app:secret archive run --to "${OARLOCK_CERT%/*}/archive""#,
    ] {
        let ran = shell.run(line);
        assert_eq!(ran.code, REFUSED, "{line}: {ran:?}");
    }
    let held = shell.run("oarlock --user app:secret upgrade hold");
    assert!(held.code == REFUSED && held.err.contains("oarlock auth grant-role app operator"), "{held:?}");
    shell.succeeds("oarlock auth grant-role app root; oarlock --user app:secret put /mine 1");
    let history = shell.succeeds("oarlock history /mine --output json").out;
    assert!(history.contains(r#""app""#) && !history.contains(r#""root""#), "{history}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_commands_in_refusals_permit_what_was_refused() {
    let shell = RootShell::start().await;
    shell.succeeds("oarlock queue put /jobs job && oarlock pool create shards --slots 1");
    shell.succeeds("oarlock put /undo/a 1 && oarlock put /undo/b 1");
    for (line, named) in [
        (r#"put "/it's \$(here)" 1"#, r#"may not write the key "/it's $(here)""#),
        ("put -- -dash 1", "-dash"),
        ("barrier enter /begin --size 1 -- true", "/begin"),
        ("get /open", r#"may not read the key "/open""#),
        ("ls /app/", r#"may not read all keys that begin with "/app/""#),
        ("add /count 1", "/count"),
        ("cas /swapped 0 v", "/swapped"),
        ("ephemeral /mine v -- true", "/mine"),
        ("barrier raise /gate -- true", "/gate"),
        ("queue put /new job", "/new/"),
        ("queue run /jobs -- true", "/jobs/"),
        ("lock deploy -- true", "deploy"),
        ("lock one 'and two' -- true", "lock"),
        ("elect ls payroll", "payroll"),
        ("elect run billing me -- true", "billing"),
        ("once report/1 -- true", "once"),
        ("service register web 1 --port 80 -- true", "/oarlock/services/web/"),
        ("pool create caches --slots 4", r#"the pool "caches""#),
        ("pool join shards --instance a -- true", "shards"),
        ("restore /undo/ --revision 1 --yes", r#"all keys that begin with "/undo/""#),
        ("auth users", "lacks the role auditor"),
        ("compact", "lacks the role operator"),
    ] {
        let line = format!("oarlock --user app:secret {line}");
        let ran = shell.run(&line);
        assert!(ran.err.contains(r#"the user "app""#) && ran.err.contains(named), "{line}: {ran:?}");
        let advice = ran.err.rsplit_once(", run: ").unwrap_or_else(|| panic!("{line}: {ran:?}")).1;
        shell.succeeds(advice);
        let ran = shell.run(&line);
        let is_permitted = [0, NOT_FOUND].contains(&ran.code) && !ran.err.contains("permission denied");
        assert!(is_permitted, "{line}: {ran:?}");
    }
    assert_eq!(shell.run("oarlock --user app:secret put /other 1").code, REFUSED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_advised_grant_lets_a_program_fill_a_queue_and_another_lets_it_work() {
    let shell = RootShell::start().await;
    let follow_advice = |refusal: &str| shell.succeeds(refusal.rsplit_once(", run: ").expect(refusal).1);

    // The Rust library's `put` is a plain transaction, and the other libraries make this call.
    let as_app = shell.cluster.members[0].channel_with(Some(&shell.files.tls("app"))).await;
    let mut queues = QueuesClient::new(as_app.expect("it listens"));
    let item = |delay_ms| PutItemRequest { path: "/mail".into(), delay_ms, ..PutItemRequest::default() };
    follow_advice(queues.put(item(0)).await.expect_err("app has no role").message());
    queues.put(item(3_600_000)).await.expect("the grant covers delayed items");
    queues.put(item(0)).await.expect("the grant covers other items");

    let app = shell.files.client("app", &shell.cluster).await.expect("it connects");
    let session = app.session().open().await.expect("every user may");
    let mut worker = Queue::new(&app, "/mail").worker(&session, "one");
    let Err(refusal) = worker.claim().await else { panic!("app may not read") };
    follow_advice(&refusal.to_string());
    let item = worker.claim().await.expect("the grant covers claims");
    item.complete().await.expect("the grant covers the end of an item");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_refusal_of_a_repeated_write_is_explained_like_the_first() {
    let shell = RootShell::start().await;
    let app = shell.files.client("app", &shell.cluster).await.expect("it connects");
    let write = || app.txn().then(op::put("/other", "1")).once("order-7", PATIENCE * 10);
    let first = write().await.expect_err("app has no role").to_string();
    assert!(first.contains(r#"the user "app" may not write the key "/other""#), "{first}");
    let repeated = write().await.expect_err("the outcome is remembered").to_string();
    assert_eq!(repeated, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_of_a_foreign_session_is_refused_with_the_user_and_the_grant() {
    let shell = RootShell::start().await;
    let root = shell.files.client("root", &shell.cluster).await.expect("it connects");
    let session = root.session().timeout(PATIENCE).open().await.expect("root may");
    let app = shell.files.client("app", &shell.cluster).await.expect("it connects");
    let refused = app.session_time_left(session.id()).await.expect_err("the session is root's").to_string();
    assert!(
        refused.contains(&format!(r#"the user "app" does not own session {}"#, session.id())),
        "{refused}"
    );
    assert!(refused.contains("run: oarlock auth grant-role app root"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_may_read_one_lock_sees_why_it_is_held() {
    let shell = RootShell::start().await;
    shell.succeeds("oarlock auth add-role ci; oarlock auth grant-role app ci");
    shell.succeeds("oarlock auth grant ci read deploy --kind lock");
    let ran = shell.succeeds(r#"oarlock lock deploy -- "$0" --user app:secret lock why deploy"#);
    assert!(ran.out.contains("holds") && ran.err.contains("deadlocks were not looked for"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_may_not_read_its_lock_hears_what_is_missing() {
    let shell = RootShell::start().await;
    shell.succeeds("oarlock auth add-role ci; oarlock auth grant-role app ci");
    shell.succeeds("oarlock auth grant ci write /only/ --prefix");
    for verb in ["lock /only/lock", "semaphore /only/semaphore 2", "elect run /only/election"] {
        let ran = shell.run(&format!("oarlock --user app:secret {verb} -- sleep 60"));
        assert!(ran.err.contains(r#"the user "app" may not read"#), "{verb}: {ran:?}");
        assert!(
            ran.code != 0 && ran.err.contains("oarlock auth grant ci readwrite /only/"),
            "{verb}: {ran:?}"
        );
    }

    shell.succeeds("oarlock auth grant ci readwrite taken --kind lock");
    let app = shell.files.client("app", &shell.cluster).await.expect("it connects");
    let session = app.session().open().await.expect("every user may");
    let hold = session.mutex("taken").acquire().await.expect("it may");
    shell.succeeds("oarlock auth grant ci write taken --kind lock");
    tokio::time::timeout(PATIENCE, hold.lost()).await.expect("the watch ends");
    let cause = hold.token().expect_err("it is lost").to_string();
    assert!(cause.contains("oarlock auth grant ci readwrite taken --kind lock"), "{cause}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_keep_alive_names_the_user_and_the_session() {
    let shell = RootShell::start().await;
    let root = shell.files.client("root", &shell.cluster).await.expect("it connects");
    let session = root.session().timeout(PATIENCE).open().await.expect("root may");
    let as_app = shell.cluster.members[0].channel_with(Some(&shell.files.tls("app"))).await;
    let mut sessions = SessionsClient::new(as_app.expect("it listens"));
    let refused = sessions.keep_alive(KeepAliveRequest { session: session.id() }).await;
    let refused = refused.expect_err("the session is root's");
    let expected = format!(r#"the user "app" does not own session {}. Only its owner"#, session.id());
    assert!(refused.message().contains(&expected), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_password_gives_a_token() {
    let shell = RootShell::start().await;
    let token = shell.succeeds("oarlock --user app:secret auth token").out;
    // The connection has root's certificate, and the token decides.
    let ran = shell.run(&format!("oarlock --auth-jwt-token={} put /k 1", token.trim()));
    assert!(ran.err.contains(r#"the user "app" may not write"#), "{ran:?}");
    for (line, cause) in [
        ("oarlock auth token", "only a password gives a token"),
        ("oarlock --user app:wrong auth token", "with this password"),
    ] {
        let ran = shell.run(line);
        assert!(ran.code != 0 && ran.out.is_empty() && ran.err.contains(cause), "{line}: {ran:?}");
    }
    assert_eq!(shell.succeeds("oarlock auth disable >&2 && oarlock auth token").out, "");
}
