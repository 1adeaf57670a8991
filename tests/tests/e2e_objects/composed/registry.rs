//! `Registry`: overrides, replacements and deregistrations, also when responses are lost or calls arrive late.

use super::{RawClient, bytes, once, start};
use oarlock_proto::registry::{Health, Instance};
use oarlock_proto::v1::register_response::Status::{self, Deregistered, Registered, Replaced};
use oarlock_proto::v1::{self, ErrorCode};
use oarlock_test_cluster::stays_pending;
use std::time::Duration;

const KEY: &str = "/oarlock/services/web/1";

/// A process that registers the instance.
#[derive(Clone)]
struct RegisteringProcess {
    client: RawClient,
    request: v1::RegisterRequest,
}

impl RegisteringProcess {
    async fn new(client: &RawClient) -> Self {
        let client = client.with_new_session(600_000).await;
        let request = v1::RegisterRequest {
            service: "web".into(),
            instance: "1".into(),
            registration: rand::random_range(1..u64::MAX),
            ..Default::default()
        };
        let mut process = Self { client, request };
        process.report(Health::Passing);
        process
    }

    fn report(&mut self, health: Health) {
        let record = Instance { health, ..Instance::new("10.0.0.1", 80) };
        self.request.record = serde_json::to_string(&record).expect("a record");
        self.request.sequence += 1;
    }

    fn next_request(&self) -> v1::RegisterRequest {
        v1::RegisterRequest { session: self.client.session, options: once(), ..self.request.clone() }
    }

    async fn register(&mut self) -> Status {
        let response = self.client.call(self.next_request()).await;
        self.request.state = response.state.clone();
        response.status()
    }

    /// Makes a call whose response is lost.
    async fn register_unanswered(&self) {
        self.client.call(self.next_request()).await;
    }

    async fn deregister(&self) {
        let v1::RegisterRequest { service, instance, session, registration, .. } = self.next_request();
        self.client.call(v1::DeregisterRequest { service, instance, session, registration }).await;
    }

    async fn lose_session(&mut self) {
        self.client.close_session().await;
        assert_eq!(self.client.refused(self.next_request()).await, ErrorCode::SessionNotFound);
        self.client = self.client.with_new_session(600_000).await;
    }
}

impl RawClient {
    async fn instance(&self) -> Instance {
        serde_json::from_str(&self.text(KEY).await.expect("it is registered")).expect("a record")
    }

    /// Overrides the health as the tools of all releases do.
    async fn override_health(&self, health: Health) {
        let record = serde_json::to_string(&Instance { health, ..self.instance().await }).expect("a record");
        self.replace_value(&record).await;
    }

    async fn replace_value(&self, value: &str) {
        let put =
            v1::PutRequest { key: KEY.into(), value: bytes(value), keep_owner: true, ..Default::default() };
        self.call(put).await;
    }
}

#[tokio::test]
async fn an_override_outlasts_own_changes_lost_responses_and_sessions() {
    let (_cluster, operator) = start(1).await;
    let mut process = RegisteringProcess::new(&operator).await;
    assert_eq!(process.register().await, Registered);
    let written = operator.get(KEY).await;
    process.report(Health::Passing);
    process.register().await;
    assert_eq!(operator.get(KEY).await, written, "an unchanged record costs no write");

    // An own write without a response is no override.
    process.report(Health::Critical);
    process.register_unanswered().await;
    process.report(Health::Passing);
    process.register().await;
    assert_eq!(operator.instance().await.health, Health::Passing);

    operator.override_health(Health::Draining).await;
    process.report(Health::Critical);
    process.register_unanswered().await;
    assert_eq!(operator.instance().await.health, Health::Critical);
    process.report(Health::Passing);
    process.register().await;
    process.lose_session().await;
    assert_eq!(process.register().await, Registered);
    assert_eq!(operator.instance().await.health, Health::Draining);

    // "passing" ends the override, and makes no instance better than it says. This edit keeps all other fields.
    process.report(Health::Warning);
    let text = operator.text(KEY).await.expect("a record");
    operator.replace_value(&text.replacen("draining", "passing", 1)).await;
    process.register().await;
    assert_eq!(operator.instance().await.health, Health::Warning);
}

#[tokio::test]
async fn the_later_process_has_the_key_and_the_earlier_one_returns_after_it() {
    let (_cluster, operator) = start(1).await;
    let mut earlier = RegisteringProcess::new(&operator).await;
    earlier.register().await;
    for notices_replacement in [true, false] {
        let mut later = RegisteringProcess::new(&operator).await;
        assert_eq!(later.register().await, Registered);
        if notices_replacement {
            operator.override_health(Health::Draining).await;
            assert_eq!(earlier.register().await, Replaced);
        }
        earlier.deregister().await;
        assert_eq!(operator.get(KEY).await.expect("a record").owner, later.client.session);
        later.deregister().await;
        assert_eq!(earlier.register().await, Registered);
        assert_eq!(operator.instance().await.health, Health::Passing);
    }
}

#[tokio::test]
async fn a_waiting_call_ends_when_an_operator_deregisters_the_instance() {
    let (_cluster, operator) = start(1).await;
    let mut process = RegisteringProcess::new(&operator).await;
    process.register().await;
    let client = process.client.clone();
    let mut waiting = Box::pin(client.call(v1::RegisterRequest { wait_ms: 5000, ..process.next_request() }));
    assert!(stays_pending(Duration::from_millis(200), &mut waiting).await);
    operator.delete(KEY).await;
    assert!(!stays_pending(Duration::from_secs(4), &mut waiting).await);

    assert_eq!([process.register().await, process.register().await], [Deregistered; 2]);
    assert_eq!(operator.get(KEY).await, None);
}

#[tokio::test]
async fn an_operator_is_obeyed_who_has_acted_just_before_the_session_ended() {
    let (_cluster, operator) = start(1).await;
    let mut process = RegisteringProcess::new(&operator).await;
    process.register().await;
    operator.override_health(Health::Draining).await;
    process.lose_session().await;
    assert_eq!(process.register().await, Registered);
    assert_eq!(operator.instance().await.health, Health::Draining);

    operator.delete(KEY).await;
    process.client.close_session().await;
    process.client = operator.with_new_session(600_000).await;
    assert_eq!(process.register().await, Deregistered);
}

#[tokio::test]
async fn late_copies_change_nothing() {
    let (_cluster, client) = start(1).await;
    let mut process = RegisteringProcess::new(&client).await;
    let first = process.next_request();
    process.request.state = client.call(first.clone()).await.state;
    let outdated = process.next_request();
    process.report(Health::Draining);
    process.register().await;
    client.call(outdated).await;
    assert_eq!(client.instance().await.health, Health::Draining);

    process.deregister().await;
    assert_eq!(client.call(first).await.status(), Deregistered);
    assert_eq!(client.get(KEY).await, None);
}

#[tokio::test]
async fn bad_registrations_are_refused() {
    let (_cluster, client) = start(1).await;
    let good = RegisteringProcess::new(&client).await.next_request();
    for bad in [
        v1::RegisterRequest { service: "web/1".into(), ..good.clone() },
        v1::RegisterRequest { record: r#"{"address":"a:80"}"#.into(), ..good.clone() },
        v1::RegisterRequest { state: "?".into(), ..good.clone() },
        v1::RegisterRequest { registration: 0, ..good },
    ] {
        assert_eq!(client.refused(bad).await, ErrorCode::InvalidArgument);
    }
}
