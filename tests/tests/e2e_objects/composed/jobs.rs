//! `Jobs`: attempts, repeated calls, and the records that it shares with `oarlock once`.

use super::{RawClient, start};
use oarlock_proto::v1::begin_job_response::Decision;
use oarlock_proto::v1::end_job_request::Result as RunResult;
use oarlock_proto::v1::{self, ErrorCode, object_kind::Kind};
use oarlock_test_cluster::Oarlock;

fn lock_of(run: &v1::JobRun) -> String {
    format!("/oarlock/once/{}", run.name)
}

fn end(run: &v1::JobRun, result: RunResult) -> v1::EndJobRequest {
    v1::EndJobRequest { run: Some(run.clone()), result: result.into(), exit_code: 0 }
}

impl RawClient {
    /// Acquires the lock of a run with two attempts.
    async fn lock_run(&self, name: &str) -> v1::JobRun {
        let run = v1::JobRun { name: name.into(), attempts: 2, ..Default::default() };
        v1::JobRun { token: self.acquire(&lock_of(&run), Kind::Mutex, "replica").await, ..run }
    }

    async fn unlock_run(&self, run: &v1::JobRun) {
        self.release(&lock_of(run), run.token).await;
    }

    async fn begin(&self, run: &v1::JobRun) -> (Decision, u32) {
        let response = self.call(v1::BeginJobRequest { run: Some(run.clone()) }).await;
        (response.decision(), response.attempt)
    }
}

#[tokio::test]
async fn each_holder_gets_one_attempt_however_often_it_asks() {
    let (_cluster, client) = start(1).await;
    let crashed = client.lock_run("report/1").await;
    assert_eq!([client.begin(&crashed).await, client.begin(&crashed).await], [(Decision::Run, 1); 2]);
    client.unlock_run(&crashed).await;
    assert_eq!(client.refused(end(&crashed, RunResult::Done)).await, ErrorCode::Fenced);

    let failed = client.lock_run("report/1").await;
    assert_eq!(client.refused(end(&failed, RunResult::Done)).await, ErrorCode::InvalidArgument);
    assert_eq!(client.refused(v1::BeginJobRequest { run: Some(crashed) }).await, ErrorCode::Fenced);
    assert_eq!(client.begin(&failed).await, (Decision::Run, 2));
    client.call(end(&failed, RunResult::Failed)).await;
    assert_eq!(client.begin(&v1::JobRun { attempts: 0, ..failed.clone() }).await, (Decision::Exhausted, 2));
    client.unlock_run(&failed).await;
    client.call(end(&failed, RunResult::Failed)).await;

    assert_eq!(client.begin(&client.lock_run("report/1").await).await, (Decision::Exhausted, 2));
    let status = client.text("/oarlock/jobs/report").await.expect("doctor learns of the failure");
    assert!(status.contains("report/1: attempt 2 (by replica at "), "{status}");

    let next = client.lock_run("report/2").await;
    client.begin(&next).await;
    client.call(end(&next, RunResult::Done)).await;
    assert_eq!(client.get("/oarlock/jobs/report").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_are_shared_with_the_command_line() {
    let (cluster, client) = start(1).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let without_lock = v1::JobRun { name: "sync/1".into(), ..Default::default() };
    assert_eq!(client.begin(&without_lock).await, (Decision::NotDone, 0));
    oarlock.text(&["once", "sync/1", "--", "true"]);
    assert_eq!(client.begin(&without_lock).await, (Decision::Done, 1));

    let run = client.lock_run("sync/2").await;
    client.begin(&run).await;
    assert!(oarlock.text(&["once", "--list"]).contains("running"));
    client.call(end(&run, RunResult::Done)).await;
    oarlock.text(&["once", "sync/2", "--", "false"]);
}

#[tokio::test]
async fn expired_records_do_not_count_and_are_removed() {
    let (_cluster, client) = start(1).await;
    let expired = r#"{"state":"done","attempt":1,"by":"old","at_unix_ms":1,"expires_unix_ms":2}"#;
    client.put("/oarlock/once/sync/1", expired).await;
    client.put("/oarlock/once/sync/2", expired).await;
    client.put("/oarlock/once/sync/3", "no record").await;

    let run = client.lock_run("sync/2").await;
    assert_eq!(client.begin(&run).await, (Decision::Run, 1));
    client.call(end(&run, RunResult::Done)).await;
    assert_eq!(client.get("/oarlock/once/sync/1").await, None);
    assert_eq!(client.begin(&run).await, (Decision::Done, 1));
    let damaged = Some(client.lock_run("sync/3").await);
    assert_eq!(client.refused(v1::BeginJobRequest { run: damaged }).await, ErrorCode::BadValue);
}
