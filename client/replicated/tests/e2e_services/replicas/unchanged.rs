//! Test that messages pass unchanged through a service whose handler is a program.

use super::called::serve;
use super::client::HttpClient;
use super::program::{ProgramQuestion, Reports, program, start};
use crate::harness::ServerCluster;
use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::IntoResponse;
use axum::routing::post;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use oarlock_replicated::Backend;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde::Deserialize;

/// Number of requests, each with many values.
const REQUESTS: u64 = 12;
const VALUES: usize = 60;

/// Creates a random JSON value in the form that the service uses: without spaces, with sorted names.
fn json(random: &mut StdRng, depth: u32) -> String {
    match random.random_range(0..if depth > 0 { 10 } else { 8 }) {
        0 => random.random::<u64>().to_string(),
        1 => random.random::<i64>().to_string(),
        // Long numbers, for example account numbers.
        2 => format!("{}{:029}", random.random_range(1..10), random.random::<u64>()),
        3 => {
            let float = f64::from_bits(random.random());
            serde_json::to_string(&if float.is_finite() { float } else { 0.1 }).expect("a number")
        }
        4 => serde_json::to_string(&random.random_range(0.0..100.0)).expect("a number"),
        5 => format!("{}.{}", random.random_range(0..100_000), random.random_range(1..10)),
        6 => ["null", "true", "false"][random.random_range(0..3)].to_owned(),
        7 => text(random),
        8 => {
            let values: Vec<String> =
                (0..random.random_range(0..4)).map(|_| json(random, depth - 1)).collect();
            format!("[{}]", values.join(","))
        }
        _ => {
            let names = ["a", "b 1", "ü", "\u{1f41f}"];
            let fields = names[..random.random_range(0..=names.len())].iter();
            let fields: Vec<String> =
                fields.map(|name| format!("{name:?}:{}", json(random, depth - 1))).collect();
            format!("{{{}}}", fields.join(","))
        }
    }
}

fn text(random: &mut StdRng) -> String {
    let letters = ['a', '1', '.', '"', '\\', '\n', '\u{1}', 'ü', '語', '\u{1f41f}', '\'', '<'];
    let text: String =
        (0..random.random_range(0..9)).map(|_| letters[random.random_range(0..letters.len())]).collect();
    serde_json::to_string(&text).expect("a text")
}

/// Requests to the service and its responses, as its caller reports them in the reply.
#[derive(Deserialize)]
struct ServiceExchange {
    headers: Vec<(String, String)>,
    body: Body,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Body {
    Text(String),
    Binary { base64: String },
}

/// Responds with the same body and header.
async fn echo(headers: HeaderMap, body: Bytes) -> impl IntoResponse {
    ([("x-text", headers.get("x-text").cloned().unwrap_or(HeaderValue::from_static("")))], body)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn numbers_texts_and_bytes_pass_as_they_are() {
    let cluster = ServerCluster::start().await;
    let bank = serve(Router::new().route("/echo", post(echo)).route("/bytes", post(bytes))).await;
    // The program replies with its state, its request and both responses, and keeps the request.
    let (url, _) = program(|ProgramQuestion { request, responses, state }| match responses.as_slice() {
        [json, bytes] => {
            let last = state.get("last").map_or("null", |last| last.get());
            format!(r#"{{"reply": [{last}, {request}, {json}, {bytes}], "state": {{"last": {request}}}}}"#)
        }
        _ => format!(
            r#"{{"calls": [
                {{"backend": "bank", "path": "/echo", "json": {request}, "headers": {{"X-Text": "Zürich \"7\""}}}},
                {{"backend": "bank", "path": "/bytes", "json": {request}}}
            ]}}"#
        ),
    })
    .await;
    let shop =
        start(&cluster, &url, &Reports::default(), |shop| shop.backend("bank", Backend::plain(bank))).await;
    let mut last = "null".to_owned();
    for seed in 0..REQUESTS {
        let mut random = StdRng::seed_from_u64(seed);
        let values: Vec<String> = (0..VALUES).map(|_| json(&mut random, 3)).collect();
        let request = format!("[{}]", values.join(","));
        let (status, reply) =
            HttpClient::new().reply(&[shop.address()], "/buy/anna", &seed.to_string(), &request).await;
        assert_eq!(status, 200, "seed {seed}: {reply}");
        let rest = reply.strip_prefix(&format!("[{last},{request},"));
        let rest = rest.unwrap_or_else(|| panic!("seed {seed}: {reply}\n is not {last}\n and {request}"));
        let [json, bytes]: [ServiceExchange; 2] =
            serde_json::from_str(&format!("[{rest}")).expect("two responses");
        assert!(matches!(json.body, Body::Text(body) if body == request), "seed {seed}");
        assert!(json.headers.contains(&("x-text".to_owned(), "Zürich \"7\"".to_owned())));
        let Body::Binary { base64 } = bytes.body else { panic!("seed {seed}: these bytes are no text") };
        assert_eq!(BASE64_STANDARD.decode(base64).expect("base64"), xor(request.as_bytes()), "seed {seed}");
        last = request;
    }
}

/// Returns bytes that are not text, because none of them is ASCII.
fn xor(bytes: &[u8]) -> Vec<u8> {
    [&[0xff][..], &bytes.iter().map(|byte| byte ^ 0x80).collect::<Vec<_>>()].concat()
}

async fn bytes(body: Bytes) -> Vec<u8> {
    xor(&body)
}
