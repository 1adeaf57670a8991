//! Fuzz target `json_lines`: streams of requests in JSON.

use super::lines;
use super::schema::{CallSchema, Schemas};
use super::{BufferedBytes, JsonApi};
use crate::fuzzing::pieces;
use axum::body::Body;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use std::convert::Infallible;
use std::sync::LazyLock;
use tonic::{Code, Status};

static API: JsonApi = JsonApi {
    prefixes: &[],
    paths: &[],
    end_with_body: &[],
    too_large: || Status::invalid_argument("too large"),
    internal_error: Status::internal,
    details: None,
};

/// Calls whose requests are read. `Txn` is not a stream, but has the request with the most nesting.
static CALLS: LazyLock<[CallSchema; 3]> = LazyLock::new(|| {
    let schemas = Schemas::compiled_in().expect("valid schemas");
    [("etcdserverpb.Watch", "Watch"), ("etcdserverpb.Lease", "LeaseKeepAlive"), ("etcdserverpb.KV", "Txn")]
        .map(|(service, method)| schemas.call(&API, ("", service, method)).expect("a known method"))
});

/// State of a body after its last byte.
#[derive(Clone, Copy)]
enum BodyEnd {
    Closed,
    Open,
}

/// Checks that the messages of a body and its refusal do not depend on how it is split, and that no message waits for
/// the end of the body. The input has the call, the size limit, four sizes of pieces, and the text.
pub fn check(input: &[u8]) {
    let Some((&[call, limit, sizes @ ..], text)) = input.split_first_chunk::<6>() else { return };
    let call = &CALLS[usize::from(call) % CALLS.len()];
    let bytes_max = 8 * (usize::from(limit) + 1);
    let whole = read(call, [text].into_iter(), bytes_max, BodyEnd::Closed);
    assert_eq!(read(call, pieces(text, sizes), bytes_max, BodyEnd::Closed), whole);
    assert_eq!(read(call, pieces(text, sizes), bytes_max, BodyEnd::Open).0, whole.0);
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        r#"{"create_request":{"key":"Zm9v","filters":["NOPUT"]},"\"}{":["\\",{}]} {"cancel_request":{}}{]"#,
        "{\"ID\":1}\n{\"ID\":\"2\"}\n{\"I",
        r#"{"compare":[{"target":"MOD","modRevision":7}],"success":[{"request_txn":{"failure":[]}}]}"#,
    ];
    (0..).zip(texts).map(|(call, text)| [&[call, 20, 0, 3, 8, 40], text.as_bytes()].concat()).collect()
}

/// Returns the messages of a body, and the code of its refusal.
fn read<'t>(
    call: &CallSchema,
    chunks: impl Iterator<Item = &'t [u8]>,
    bytes_max: usize,
    end: BodyEnd,
) -> (Vec<Bytes>, Option<Code>) {
    let chunks: Vec<_> = chunks.map(|chunk| Ok::<_, Infallible>(Bytes::copy_from_slice(chunk))).collect();
    let body = match end {
        BodyEnd::Closed => Body::from_stream(stream::iter(chunks)),
        BodyEnd::Open => Body::from_stream(stream::iter(chunks).chain(stream::pending())),
    };
    let (messages, refusal) =
        lines::messages(call.clone(), (body, BufferedBytes::default()), bytes_max, true);
    let mut messages = std::pin::pin!(messages);
    let arrived = std::iter::from_fn(|| messages.next().now_or_never()?).collect();
    (arrived, refusal.now_or_never().map(|status| status.code()))
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
