//! Tests that put conditions into every message of every request that JSON offers.

use super::{check_headers, check_query, check_request, check_trailing_text};
use crate::etcd::gateway::API;
use crate::native::gateway::{APPLICATION_API, SITES_API};
use crate::test_schemas::{SCHEMAS, message, message_at, message_paths};
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use serde_json::{Value, json};

const NATIVE_PUT: &str = "oarlock.v1.PutRequest";
const NATIVE_TXN: &str = "oarlock.v1.TxnRequest";
const ETCD_PUT: &str = "etcdserverpb.PutRequest";
const ETCD_TXN: &str = "etcdserverpb.TxnRequest";

/// Returns the requests of all paths.
fn requests() -> Vec<MessageDescriptor> {
    let paths = [&API, &APPLICATION_API, &SITES_API].into_iter().flat_map(|api| api.paths);
    let request = |(_, service, method): &(&str, &str, &str)| {
        let service = SCHEMAS.get_service_by_name(service).expect("a known service");
        service.methods().find(|found| found.name() == *method).expect("a known method").input()
    };
    paths.map(request).collect()
}

/// Returns a request that has `inner` as its message at `path`.
fn nest(path: &[FieldDescriptor], inner: Value) -> String {
    let wrap = |inner, field: &FieldDescriptor| match field.is_list() {
        true => json!({ field.name(): [inner] }),
        false => json!({ field.name(): inner }),
    };
    path.iter().rev().fold(inner, wrap).to_string()
}

fn refusal(request: &MessageDescriptor, text: &str) -> String {
    let refusal = check_request(request, text.as_bytes()).expect_err(&format!("{} {text}", request.name()));
    assert_eq!(refusal.code(), tonic::Code::InvalidArgument);
    refusal.message().to_owned()
}

fn assert_accepted(request: &MessageDescriptor, text: &str) {
    let checked = check_request(request, text.as_bytes());
    assert!(checked.is_ok(), "{} {text}: {checked:?}", request.name());
}

/// Asserts that each message of the request either has the field, or refuses it with this advice.
fn assert_never_dropped(request: &MessageDescriptor, name: &str, advice: &str) {
    for path in message_paths(request) {
        let text = nest(&path, json!({ name: 7 }));
        let inner = message_at(request, &path);
        if inner.fields().any(|field| field.name() == name || field.json_name() == name) {
            continue;
        }
        let refusal = refusal(request, &text);
        let step = |field: &FieldDescriptor| {
            format!("{}{}.", field.name(), if field.is_list() { "[0]" } else { "" })
        };
        let place: String = path.iter().map(step).collect();
        assert!(refusal.starts_with(&format!("`{place}{name}` ")), "{text}: {refusal}");
        assert!(refusal.contains(advice), "{text}: {refusal}");
    }
}

#[test]
fn no_message_of_any_request_drops_a_condition() {
    for request in requests() {
        let is_native = request.package_name() == "oarlock.v1";
        for (name, native, etcd) in [
            ("guard", "`options.guards`", "`compare`"),
            ("guards", "`options.guards`", "`compare`"),
            ("if_absent", "`if_absent`", "`create_revision`"),
            ("ifNotExists", "`if_absent`", "`create_revision`"),
            ("compare", "`txn.compare`", "`compare`"),
        ] {
            assert_never_dropped(&request, name, if is_native { native } else { etcd });
        }
        if request
            .fields()
            .any(|field| field.kind().as_message() == Some(&message("oarlock.v1.WriteOptions")))
        {
            assert_never_dropped(&request, "token", "`options.guards`");
            assert_never_dropped(&request, "when", "`txn.compare`");
        }
    }
}

#[test]
fn no_message_of_a_write_of_keys_drops_a_part_of_a_transaction() {
    let transactions = [message("oarlock.v1.Txn"), message(ETCD_TXN)];
    let parts: Vec<FieldDescriptor> = transactions.iter().flat_map(MessageDescriptor::fields).collect();
    for (requests, owner) in [
        ([NATIVE_PUT, "oarlock.v1.DeleteRequest", NATIVE_TXN], "`owner`"),
        ([ETCD_PUT, "etcdserverpb.DeleteRangeRequest", ETCD_TXN], "`lease`"),
    ] {
        for request in requests.map(message) {
            parts.iter().for_each(|part| assert_never_dropped(&request, part.name(), "send "));
            assert_never_dropped(&request, "mod_revision", "compare`");
            assert_never_dropped(&request, "lease", owner);
            assert_never_dropped(&request, "owner", owner);
        }
    }
}

#[test]
fn every_message_accepts_its_own_fields_and_harmless_ones() {
    for request in requests() {
        for path in message_paths(&request) {
            let mut fields = json!({
                "comment": "guards",
                "iface": 1,
                "trace_token": "7",
                "expected_latency_ms": 5,
                "company": "c",
                "labels": [{ "key": "a", "value": "lock:b" }, { "key": "a", "op": "put", "version": "1.2" }],
                "login": { "key": "a", "token": "secret" },
                "last_read": { "key": "YQ==", "create_revision": 2, "mod_revision": 3, "version": 2 },
                "trace": { "version": 2, "token": "t", "when": [{ "owner": "me" }] },
                "fencing_token": null,
                "compares": [],
                "if_not_exists": false,
            });
            for field in message_at(&request, &path).fields() {
                fields[field.json_name()] = json!(0);
            }
            assert_accepted(&request, &nest(&path, fields));
        }
    }
}

#[test]
fn other_ways_to_lose_a_condition_are_refused() {
    for (request, text, expected) in [
        (NATIVE_PUT, r#"{"opts":[{"a":{"guards":[7]}}]}"#, "`opts[0].a.guards`"),
        (NATIVE_PUT, r#"{"If-Match":"7"}"#, "`txn.compare`"),
        (NATIVE_PUT, r#"{"version":0}"#, "`txn.compare`"),
        (NATIVE_PUT, r#"{"ignore_value":true}"#, "`keep_value`"),
        (NATIVE_PUT, r#"{"idempotency_key":"YQ=="}"#, "`options.idempotency`"),
        (NATIVE_PUT, r#"{"options":{"guards":[{"token":7}]},"options":{"timeout_ms":1}}"#, "twice"),
        (NATIVE_PUT, r#"{"if_absent":true,"ifAbsent":false}"#, "twice"),
        (NATIVE_TXN, r#"{"txn":{"compare":[{"result":"GREATER","version":0}]}}"#, "`op`"),
        (NATIVE_TXN, r#"{"txn":{"compare":[{"op":">","version":0}]}}"#, "GREATER"),
        ("oarlock.v1.ReleaseRequest", r#"{"token":7}"#, "`holds.token`"),
        ("oarlock.v1.CheckTokenRequest", r#"{"guards":[{"token":7}]}"#, "`guard.token`"),
        (ETCD_PUT, r#"{"options":{"guards":[{"token":7}]}}"#, "`options.guards` would be ignored"),
        (ETCD_PUT, r#"{"options":{"lease":7}}"#, "`options.lease`"),
        (ETCD_PUT, r#"{"prevExist":false}"#, "`compare`"),
        (ETCD_TXN, r#"{"compare":[{"op":"GREATER"}]}"#, "`result`"),
        (ETCD_TXN, r#"{"compare":[{"result":99}]}"#, "NOT_EQUAL"),
        (ETCD_TXN, r#"{"compare":[{"target":"create"}]}"#, "CREATE"),
        (ETCD_TXN, r#"{"compare":[{"modRevision":"7"}]}"#, "`target` to MOD"),
        (ETCD_TXN, r#"{"compare":[{"target":"VERSION","value":"Mw=="}]}"#, "`target` to VALUE"),
    ] {
        let refusal = refusal(&message(request), text);
        assert!(refusal.contains(expected), "{text}: {refusal}");
    }
}

#[test]
fn requests_that_lose_nothing_are_accepted() {
    for (request, text) in [
        (NATIVE_PUT, r#"{"lease":"0","guards":[],"prev_kv":true}"#),
        (NATIVE_PUT, r#"{"if_absent":true,"ifAbsent":true,"value":"YQ==","value":"Yg=="}"#),
        (NATIVE_TXN, r#"{"txn":{},"options":{"timeout_ms":1,"consistency":"SERIALIZABLE"}}"#),
        ("oarlock.v1.RangeRequest", r#"{"version":2,"token":"t","options":{"consistency":"later"}}"#),
        (ETCD_PUT, r#"{"key":"YQ==","create_revision":"2","mod_revision":"3","version":"2","lease":"7"}"#),
        (ETCD_TXN, r#"{"compare":[{"key":"YQ==","create_revision":0},{"version":"3","result":null}]}"#),
        (ETCD_TXN, r#"{"compare":[{"target":2,"result":1,"mod_revision":7},{"target":"LEASE","lease":7}]}"#),
        (
            ETCD_TXN,
            r#"{"compare":[{"target":"VALUE","value":"YQ=="},{"target":"CREATE","createRevision":7}]}"#,
        ),
    ] {
        assert_accepted(&message(request), text);
    }
}

#[test]
fn a_condition_after_the_end_of_the_request_is_refused() {
    let put = message(NATIVE_PUT);
    check_trailing_text(&put, br#", "options": {"guards": [{"token": 7}]}}"#).expect_err("a guard");
    check_trailing_text(&put, b"} when\n").expect("no field");
}

#[test]
fn a_condition_is_recognized_by_the_words_in_its_name() {
    for (names, advice) in [
        (&["lock_token", "leaderEpoch", "fences", "fencing", "gaurds", "gard"][..], "`options.guards`"),
        (&["only_if_absent", "must_not_exist", "unless_exists", "ifabsent"], "`if_absent`"),
        (&["expect", "expected_version", "mustExist", "put_if_equal", "cmp", "comapre"], "`txn.compare`"),
    ] {
        for name in names {
            assert_never_dropped(&message(NATIVE_TXN), name, advice);
        }
    }
}

#[test]
fn a_condition_is_recognized_by_its_content() {
    let request = message(NATIVE_TXN);
    for (value, advice) in [
        (json!({ "lock": "eA==", "token": 33 }), "`options.guards`"),
        (json!({ "all": [{ "nodePath": "eA==", "token": "33" }] }), "`options.guards`"),
        (json!("election:x=33"), "`options.guards`"),
        (json!([{ "range": { "start": "YQ==" }, "version": 0 }]), "`txn.compare`"),
        (json!([{ "range": { "start": "YQ==" }, "value": "Yg==" }]), "`txn.compare`"),
        (json!([{ "key": "YQ==", "target": "VALUE", "value": "Yg==" }]), "`txn.compare`"),
        (json!({ "key": "YQ==", "modRevision": "7" }), "`txn.compare`"),
    ] {
        for path in message_paths(&request) {
            let refusal = refusal(&request, &nest(&path, json!({ "checks": value })));
            assert!(refusal.contains("checks` would") && refusal.contains(advice), "{value}: {refusal}");
        }
    }
}

#[test]
fn a_query_string_may_have_anything_but_a_condition() {
    for (request, query, advice) in [
        (NATIVE_PUT, "guard=lock:x=3", "`options.guards`"),
        (NATIVE_PUT, "guard=", "`options.guards`"),
        (NATIVE_PUT, "a=1&g=lock%3Ax%3D3", "`options.guards`"),
        (NATIVE_PUT, "options.guards%5B0%5D.token=3", "`options.guards`"),
        (NATIVE_PUT, "if_absent=true", "`if_absent`"),
        (NATIVE_PUT, "if_absent", "`if_absent`"),
        (NATIVE_PUT, "if_revision=0", "`txn.compare`"),
        ("oarlock.v1.ReleaseRequest", "token=7-9-0f", "`holds.token`"),
        (ETCD_PUT, "prevExist=false", "`compare`"),
    ] {
        let refusal = check_query(&message(request), query).expect_err(query);
        assert!(refusal.message().contains(advice), "{query}: {refusal}");
    }
    for request in requests() {
        let query = "_=17&v=2&api-version=3&trace_id=%ff&token=secret&if_absent=false&&pretty";
        check_query(&request, query).unwrap_or_else(|status| panic!("{}: {status}", request.name()));
    }
}

#[test]
fn headers_may_have_anything_but_a_condition() {
    let check = |request: &str, name: &'static str, value: &'static str| {
        let header = (http::HeaderName::from_static(name), http::HeaderValue::from_static(value));
        check_headers(&message(request), &[header].into_iter().collect())
    };
    for (name, value, advice) in [
        ("if-none-match", "*", "`if_absent`"),
        ("if-none-match", "7", "`txn.compare`"),
        ("if-match", "7", "`txn.compare`"),
        ("x-fencing-token", "7", "`options.guards`"),
        ("grpc-metadata-oarlock-guard", "lock:x=3", "`options.guards`"),
    ] {
        let refusal = check(NATIVE_PUT, name, value).expect_err(name);
        assert!(refusal.message().contains(advice), "{name}: {refusal}");
    }
    for name in ["expect", "if-modified-since", "x-token", "grpc-metadata-oarlock-idempotency-key"] {
        check(ETCD_PUT, name, "7").expect(name);
    }
    check("oarlock.v1.RangeRequest", "if-none-match", "7").expect("a read");
}
