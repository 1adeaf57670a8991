//! Tests of conversions and refusals, with etcd's API.

use super::refusal::{last_line, refused};
use super::schema::Schemas;
use super::*;
use crate::etcd::gateway::API;
use crate::native::gateway::{APPLICATION_API, SITES_API};
use futures::{StreamExt, stream};
use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_proto::etcd::mvccpb::KeyValue;
use prost::Message;
use std::convert::Infallible;
use tonic::Code;

fn call(service: &'static str, method: &'static str) -> CallSchema {
    Schemas::compiled_in().expect("readable").call(&API, ("", service, method)).expect("described")
}

fn put(text: &str) -> Result<pb::PutRequest, Status> {
    let (message, _) = call("etcdserverpb.KV", "Put").request_from_json(text.as_bytes())?;
    Ok(pb::PutRequest::decode(message.expect("whole")).expect("encoded"))
}

fn shown(service: &'static str, method: &'static str, reply: &impl Message) -> String {
    let text = call(service, method).reply_to_json(reply.encode_to_vec().into()).expect("fits");
    String::from_utf8(text).expect("JSON")
}

#[tokio::test]
async fn a_large_reply_has_the_same_text_in_small_pieces() {
    let record = |bytes| KeyValue { key: "k".into(), value: vec![7; bytes].into(), ..KeyValue::default() };
    let range = |sizes: Vec<usize>| {
        let kvs = sizes.into_iter().map(record).collect();
        let range = pb::RangeResponse { header: Some(Default::default()), kvs, more: true, count: 9 };
        pb::ResponseOp { response: Some(pb::response_op::Response::ResponseRange(range)) }
    };
    let responses =
        [vec![], vec![200; 3_000], vec![1], vec![1, 70_000, 98_304, 1_000_001, 0]].map(range).to_vec();
    let reply = pb::TxnResponse { header: None, succeeded: true, responses };

    let pieces = call("etcdserverpb.KV", "Txn").reply_to_pieces(reply.encode_to_vec().into());
    let pieces: Vec<_> = pieces.map(|piece| piece.expect("fits")).collect().await;
    assert!(pieces.iter().all(|piece| piece.len() < WHOLE_REPLY_BYTES));
    assert!(pieces.concat() == shown("etcdserverpb.KV", "Txn", &reply).as_bytes());
}

#[test]
fn every_path_is_described_and_named_once() {
    let schemas = Schemas::compiled_in().expect("readable");
    let mut paths: Vec<&str> = API.paths.iter().map(|(path, ..)| *path).collect();
    for &way in API.paths {
        let (path, _, method) = way;
        let call = schemas.call(&API, way).expect("described");
        let is_stream = ["Watch", "LeaseKeepAlive", "Snapshot", "Observe"].contains(&method);
        assert_eq!(call.is_client_streaming() || call.is_server_streaming(), is_stream, "{path}");
    }
    paths.sort_unstable();
    paths.dedup();
    assert_eq!(paths.len(), API.paths.len());
    assert!(schemas.call(&API, ("", "etcdserverpb.KV", "Nothing")).is_err());
}

#[test]
fn every_path_can_be_routed() {
    // The router panics if two paths are in conflict.
    let _ = routes(&[&API, &APPLICATION_API, &SITES_API], &Routes::default(), 1024);
}

#[test]
fn numbers_may_be_strings_and_bytes_are_base64() {
    for text in [
        r#"{"key":"Zm9v","value":"YmFy","lease":"7","prev_kv":true}"#,
        r#"{"key":"Zm9v","value":"YmFy","lease":7,"prevKv":true,"unknown":[1]} trailing"#,
    ] {
        let put = put(text).expect(text);
        assert_eq!(
            (&put.key[..], &put.value[..], put.lease, put.prev_kv),
            (&b"foo"[..], &b"bar"[..], 7, true)
        );
    }
}

#[test]
fn what_is_no_message_is_refused() {
    for text in ["[]", "{\"key\":1}", "{\"key\":\"***\"}", "{\"lease\":\"x\"}", "nonsense", "{\"lease\":1.5}"]
    {
        assert_eq!(put(text).expect_err(text).code(), Code::InvalidArgument, "{text}");
    }
}

#[test]
fn a_message_that_is_not_whole_is_waited_for() {
    let watch = call("etcdserverpb.Watch", "Watch");
    let text = b" {\"create_request\":{\"key\":\"Zm9v\"}}\n{\"cancel";
    let (message, taken) = watch.request_from_json(text).expect("good");
    assert!(message.is_some());
    assert_eq!(watch.request_from_json(&text[taken..]).expect("good"), (None, 0));
}

#[test]
fn a_message_may_pause_after_any_byte() {
    let keep_alive = call("etcdserverpb.Lease", "LeaseKeepAlive");
    let text = r#"{"ID":-1,"other":[-1.5e+3,2E-1,true,false,null,"\u00fc\nü"]}"#.as_bytes();
    for end in 0..text.len() {
        let begun = keep_alive.request_from_json(&text[..end]);
        assert!(matches!(begun, Ok((None, 0))), "{end} bytes: {begun:?}");
    }
    keep_alive.request_from_json(br#"{"ID":1-"#).expect_err("no further byte makes this a number");
}

#[test]
fn replies_have_the_schemas_names_and_leave_out_defaults() {
    let kv = KeyValue { key: "foo".into(), create_revision: 5, ..KeyValue::default() };
    let header = pb::ResponseHeader { cluster_id: u64::MAX, ..pb::ResponseHeader::default() };
    let reply = pb::RangeResponse { header: Some(header), kvs: vec![kv], more: false, count: 1 };
    assert_eq!(
        shown("etcdserverpb.KV", "Range", &reply),
        r#"{"header":{"cluster_id":"18446744073709551615"},"kvs":[{"key":"Zm9v","create_revision":"5"}],"count":"1"}"#
    );
    let member = pb::Member { id: 3, peer_ur_ls: vec!["http://a:1".into()], ..pb::Member::default() };
    let reply = pb::MemberListResponse { header: None, members: vec![member] };
    assert_eq!(
        shown("etcdserverpb.Cluster", "MemberList", &reply),
        r#"{"members":[{"ID":"3","peerURLs":["http://a:1"]}]}"#
    );
    let alarm = pb::AlarmMember { member_id: 3, alarm: pb::AlarmType::Nospace.into() };
    let reply = pb::AlarmResponse { header: None, alarms: vec![alarm] };
    let text = shown("etcdserverpb.Maintenance", "Alarm", &reply);
    assert_eq!(text, r#"{"alarms":[{"memberID":"3","alarm":"NOSPACE"}]}"#);
}

#[tokio::test]
async fn refusals_have_the_names_of_both_releases() {
    let status: Status = crate::etcd::errors::COMPACTED.into();
    let response = refused(&status, None);
    assert_eq!(response.status(), 400);
    let body = axum::body::to_bytes(response.into_body(), 1000).await.expect("short");
    let text = "etcdserver: mvcc: required revision has been compacted";
    let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(body, serde_json::json!({ "error": text, "code": 11, "message": text }));
    let line = last_line(&status, None)["error"].clone();
    assert_eq!(
        (&line["grpc_code"], &line["http_code"], &line["code"]),
        (&11.into(), &400.into(), &11.into())
    );
    assert_eq!(line["http_status"], "Bad Request");
}

async fn ask(method: &str, path: &str, body: &str) -> (u16, String) {
    ask_services(&Routes::default(), method, path, body).await
}

async fn ask_services(services: &Routes, method: &str, path: &str, body: &str) -> (u16, String) {
    let router = routes(&[&API], services, 1024);
    let request = http::Request::builder().method(method).uri(path).body(Body::from(body.to_owned()));
    let response = tower::ServiceExt::oneshot(router, request.expect("proper")).await.expect("infallible");
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), 10_000).await.expect("short");
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn what_is_not_there_or_not_posted_or_too_large_is_refused() {
    assert_eq!(ask("POST", "/v3/kv/nothing", "{}").await.0, 404);
    assert_eq!(ask("GET", "/v3/kv/range", "").await.0, 501);
    assert_eq!(ask("POST", "/v3/kv/range", "{").await.0, 400);
    let (status, text) = ask("POST", "/v3beta/kv/put", &" ".repeat(3000)).await;
    assert!(status == 400 && text.contains("etcdserver: request is too large"), "{status} {text}");
    // This test has no services behind the paths.
    assert_eq!(ask("POST", "/v3/kv/put", "{}").await.0, 501);
}

#[tokio::test]
async fn a_condition_outside_of_the_body_does_not_reach_the_service() {
    assert_eq!(ask("POST", "/v3/kv/put?prevExist=false", "{}").await.0, 400);
    // This test has no services behind the paths.
    assert_eq!(ask("POST", "/v3/kv/put?_=17", "{}").await.0, 501);

    let request = http::Request::post("/v3/kv/put").header("If-Match", "7").body(Body::empty());
    let router = routes(&[&API], &Routes::default(), 1024);
    let response = tower::ServiceExt::oneshot(router, request.expect("proper")).await.expect("infallible");
    assert_eq!(response.status(), 400);
}

#[tokio::test]
async fn messages_come_one_by_one_and_a_broken_body_is_reported() {
    let watch = call("etcdserverpb.Watch", "Watch");
    let body = "{\"create_request\":{}} {\"cancel_request\":{}}\n{]";
    let (messages, broken) =
        lines::messages(watch.clone(), (Body::from(body), BufferedBytes::default()), 1000, true);
    let mut messages = std::pin::pin!(messages);
    for _ in 0..2 {
        assert!(messages.next().await.is_some());
    }
    let told = tokio::select! {
        told = broken => told,
        more = messages.next() => panic!("unexpected {more:?}"),
    };
    assert_eq!(told.code(), Code::InvalidArgument);

    let keep = |text: &'static str, bytes| {
        let (messages, broken) =
            lines::messages(watch.clone(), (Body::from(text), BufferedBytes::default()), bytes, false);
        (Box::pin(messages), broken)
    };
    let (mut messages, _broken) = keep(" {} ", 1000);
    assert!(messages.next().await.is_some() && messages.next().await.is_none());
    for (text, bytes) in [("{\"create", 1000), ("{\"create_request\":{\"key\":\"AAAAAAAAAAAA\"", 8)] {
        let (mut messages, broken) = keep(text, bytes);
        let told = tokio::select! { told = broken => told, _ = messages.next() => panic!("no message") };
        assert_eq!(told.code(), Code::InvalidArgument, "{text}");
    }
}

#[tokio::test]
async fn the_size_limit_does_not_depend_on_the_chunks() {
    let watch = call("etcdserverpb.Watch", "Watch");
    let message = r#"{"create_request":{}}"#;
    let text = message.repeat(3);
    for chunk_bytes in [1, message.len(), text.len()] {
        for (bytes_max, expected) in [(message.len(), 3), (message.len() - 1, 0)] {
            let chunks = text.as_bytes().chunks(chunk_bytes).map(|chunk| Ok::<_, Infallible>(chunk.to_vec()));
            let body =
                (Body::from_stream(stream::iter(chunks.collect::<Vec<_>>())), BufferedBytes::default());
            let (messages, broken) = lines::messages(watch.clone(), body, bytes_max, false);
            let count = messages.take_until(broken).count().await;
            assert_eq!(count, expected, "chunks of {chunk_bytes} bytes, and a limit of {bytes_max}");
        }
    }
}

#[tokio::test]
async fn a_message_in_many_chunks_is_parsed_a_few_times() {
    let texts =
        ["{\"create_request\":{\"key\":\"Zm9v\"},\"\\\"}{\":[\"\\\\\",{}]}", " {\"cancel_request\":{}}"];
    for text in texts {
        let mut scan = lines::MessageScan::default();
        let due: Vec<usize> = (1..=text.len()).filter(|end| scan.is_due(&text.as_bytes()[..*end])).collect();
        assert!(due.len() <= 8 && due.last() == Some(&text.len()), "{text}: {due:?}");
    }
    let bytes: Vec<_> =
        texts.concat().into_bytes().into_iter().map(|byte| Ok::<_, Infallible>(vec![byte])).collect();
    let body = (Body::from_stream(stream::iter(bytes)), BufferedBytes::default());
    let (messages, _broken) = lines::messages(call("etcdserverpb.Watch", "Watch"), body, 1000, false);
    assert_eq!(messages.count().await, 2);
}

#[tokio::test]
async fn replies_may_come_one_by_one_after_the_end_of_the_body() {
    let late_reply = |id| async move {
        tokio::task::yield_now().await;
        let message = pb::LeaseKeepAliveResponse { id, ..Default::default() }.encode_to_vec();
        let mut frame = vec![0, 0, 0, 0, u8::try_from(message.len()).expect("short")];
        frame.extend(message);
        Ok::<_, Infallible>(bytes::Bytes::from(frame))
    };
    let keep_alive = move |request: Request| async move {
        axum::body::to_bytes(request.into_body(), 1000).await.expect("readable");
        ([("grpc-status", "0")], Body::from_stream(stream::iter([1, 2]).then(late_reply)))
    };
    let router: Router = Router::new().route("/etcdserverpb.Lease/LeaseKeepAlive", any(keep_alive));
    let replied = ask_services(&router.into(), "POST", "/v3/lease/keepalive", "{\"ID\":1} {\"ID\":2}").await;
    let lines = "{\"result\":{\"ID\":\"1\"}}\n{\"result\":{\"ID\":\"2\"}}\n";
    assert_eq!(replied, (200, lines.to_owned()));
}

#[test]
fn the_token_and_named_headers_are_passed_on() {
    let mut headers = HeaderMap::new();
    headers.insert("authorization", HeaderValue::from_static("secret"));
    headers.insert("grpc-metadata-hasleader", HeaderValue::from_static("true"));
    headers.insert("cookie", HeaderValue::from_static("c"));
    let metadata = metadata(&headers);
    assert_eq!(metadata.get("authorization").map(|value| value.as_bytes()), Some(&b"secret"[..]));
    assert_eq!(metadata.get("hasleader").map(|value| value.as_bytes()), Some(&b"true"[..]));
    assert_eq!(metadata.len(), 2);
}
