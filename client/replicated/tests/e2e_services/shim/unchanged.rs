//! Test that requests and responses pass through a shim unchanged: numbers, headers, bytes.

use super::service::serve;
use crate::harness::{ServerCluster, caller};
use axum::body::{Body, Bytes, to_bytes};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::sync::{Arc, Mutex};

const CALLS: u64 = 80;

/// Parts of a message that must stay unchanged.
#[derive(Clone, Debug, PartialEq)]
struct Message {
    headers: HeaderMap,
    body: Bytes,
}

fn message(random: &mut StdRng) -> Message {
    let mut headers = HeaderMap::new();
    for _ in 0..random.random_range(0..6) {
        let name = format!("x-{}", random.random_range(0..4));
        // Visible characters of any kind, with spaces and tabs in between.
        let mut value: Vec<u8> = (0..random.random_range(1..20))
            .map(|_| {
                *[random.random_range(0x20..0x7f), random.random_range(0x80..=0xff), b'\t']
                    .choose(random)
                    .expect("three")
            })
            .collect();
        value.insert(0, b'"');
        value.push(b'"');
        let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
        headers.append(name, HeaderValue::from_bytes(&value).expect("a value"));
    }
    let body = match random.random_range(0..4) {
        0 => Vec::new(),
        1 => (0..random.random_range(1..5000)).map(|_| random.random()).collect(),
        _ => numbers(random).into_bytes(),
    };
    Message { headers, body: body.into() }
}

/// Creates JSON with numbers that programs often change: with many digits, or written in unusual ways.
fn numbers(random: &mut StdRng) -> String {
    let numbers = (0..20).map(|_| match random.random_range(0..4) {
        0 => format!("{}{}", random.random_range(1..u64::MAX), random.random::<u64>()),
        1 => format!("{}", random.random::<f64>() * 1e6),
        2 => format!("{}.{:02}0", random.random::<i32>(), random.random_range(0..100)),
        _ => format!("{}E+{}", random.random_range(1..10), random.random_range(0..400)),
    });
    format!("{{\"b\": [{}],\t\"a\":\"\\u00e9\"}}", numbers.collect::<Vec<_>>().join(", "))
}

/// Returns the headers that the test has set.
fn own(headers: &HeaderMap) -> HeaderMap {
    let own = headers.iter().filter(|(name, _)| name.as_str().starts_with("x-"));
    own.map(|(name, value)| (name.clone(), value.clone())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn messages_pass_through_a_shim_unchanged() {
    let cluster = ServerCluster::start().await;
    // Requests that the service has received, and its next response.
    type Exchange = (Vec<(Method, String, Message)>, Option<(StatusCode, Message)>);
    let exchange = Arc::new(Mutex::new(Exchange::default()));
    let shared = exchange.clone();
    let answer = move |request: Request<Body>| {
        let exchange = shared.clone();
        async move {
            let (parts, body) = request.into_parts();
            let body = to_bytes(body, usize::MAX).await.expect("the request is whole");
            let mut exchange = exchange.lock().expect("no test panics here");
            let seen = Message { headers: own(&parts.headers), body };
            exchange.0.push((parts.method, parts.uri.to_string(), seen));
            let (status, reply) = exchange.1.clone().expect("the test has set it");
            let mut response = Response::new(Body::from(reply.body));
            (*response.status_mut(), *response.headers_mut()) = (status, reply.headers);
            response
        }
    };
    let shim = cluster.shim("unchanged", serve(answer).await, |shim| shim).await;
    let client = caller();
    for seed in 0..CALLS {
        let random = &mut StdRng::seed_from_u64(seed);
        let (sent, replied) = (message(random), message(random));
        let method = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE].choose(random).expect("four");
        let path =
            format!("/a%2Fb/%C3%A9;x=1/{}?q={}&r=%22+~'", random.random::<u32>(), random.random::<f64>());
        let status = *[200, 201, 400, 404, 422, 500].choose(random).expect("six");
        let status = StatusCode::from_u16(status).expect("a status");
        *exchange.lock().expect("no test panics here") = (Vec::new(), Some((status, replied.clone())));
        for _ in 0..2 {
            let url = format!("http://{}{path}", shim.address());
            let mut request = Request::new(Body::from(sent.body.clone()));
            (*request.method_mut(), *request.uri_mut()) = (method.clone(), url.parse().expect("a URL"));
            *request.headers_mut() = sent.headers.clone();
            let key = HeaderValue::from(seed);
            request.headers_mut().insert("idempotency-key", key);
            let (parts, body) = client.request(request).await.expect("the shim answers").into_parts();
            let body = to_bytes(Body::new(body), usize::MAX).await.expect("it is whole");
            let heard = Message { headers: own(&parts.headers), body };
            assert_eq!((parts.status, heard), (status, replied.clone()), "seed {seed}");
        }
        let seen = exchange.lock().expect("no test panics here").0.clone();
        assert_eq!(seen, [(method.clone(), path, sent)], "seed {seed}");
    }
    shim.stop().await;
}
