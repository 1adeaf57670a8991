//! Fuzz target `h2_frames`: the fast path, and the bodies of requests that are left to `h2`.

pub use super::fast_path::fuzzing::{check_hpack, hpack_seeds};

use super::Limit;
use super::fast_path::fuzzing::{check_fast_path, fast_path_seeds};
use super::request_reader::{RequestReadResult, RequestReader};
use crate::fuzzing::{PieceSizes, pieces};
use crate::port::memory_budget::{MemoryBudget, MemoryLimits};
use bytes::Bytes;
use std::future::poll_fn;
use tokio::runtime::{Builder, Runtime};

/// First byte of the inputs that are the body of a request.
const BODY: u8 = b'B';
/// Maximum number of bytes of a body. `h2` ends a connection on which too many small frames wait.
const BODY_BYTES: usize = 48;

thread_local! {
    static RUNTIME: Runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
}

/// Checks that the result does not depend on how a client's bytes are split. The first byte of the input chooses the
/// code, and the next four are the sizes of the pieces.
pub fn check_frames(input: &[u8]) {
    let Some((&[choice, sizes @ ..], rest)) = input.split_first_chunk::<5>() else { return };
    if choice == BODY {
        check_body(sizes, &rest[..rest.len().min(BODY_BYTES)]);
    } else {
        check_fast_path(sizes, rest);
    }
}

/// Returns the first inputs of [`check_frames`].
pub fn frames_seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<_> =
        fast_path_seeds().iter().map(|steps| [&[0, 0, 3, 8, 40], &steps[..]].concat()).collect();
    seeds.push(vec![BODY, 0, 2, 1, 5, 0, 0, 0, 0, 1, 8, 0, 0, 0, 0, 1, 9]);
    seeds
}

fn check_body(sizes: PieceSizes, body: &[u8]) {
    RUNTIME.with(|runtime| {
        let whole = runtime.block_on(read_request(vec![body]));
        assert_eq!(runtime.block_on(read_request(pieces(body, sizes).collect())), whole);
    });
}

/// Sends a request with one DATA frame for each part. Returns its message, or the text of the refusal.
async fn read_request(parts: Vec<&[u8]>) -> Result<Bytes, String> {
    let (near, far) = tokio::io::duplex(4096);
    let (mut client, sending) = h2::client::handshake(near).await.expect("a client");
    let request = http::Request::post("http://member/call").body(()).expect("a request");
    let (_response, mut stream) = client.send_request(request, false).expect("a stream");
    for part in parts {
        stream.send_data(Bytes::copy_from_slice(part), false).expect("an open stream");
    }
    stream.send_data(Bytes::new(), true).expect("an open stream");
    let receiving = async {
        let mut server = h2::server::handshake(far).await.expect("a server");
        let (request, _respond) = server.accept().await.expect("a request").expect("a valid request");
        let (head, stream) = request.into_parts();
        let mut reader = RequestReader::new(head.headers, stream, Limit::of(BODY_BYTES / 2));
        let budget = MemoryBudget::new(MemoryLimits::default()).connection_budget(|| {});
        poll_fn(|context| {
            assert!(server.poll_closed(context).is_pending(), "the server has ended");
            reader.poll(&budget, context)
        })
        .await
    };
    let read = tokio::select! {
        biased;
        ended = sending => panic!("the client has ended: {ended:?}"),
        read = receiving => read,
    };
    match read {
        RequestReadResult::Message(_, message) => Ok(message),
        RequestReadResult::Refused(status) => Err(status.message().to_owned()),
        RequestReadResult::Gone => panic!("the client has not cancelled the request"),
    }
}

#[test]
fn the_seeds_pass() {
    hpack_seeds().iter().for_each(|seed| check_hpack(seed));
    frames_seeds().iter().for_each(|seed| check_frames(seed));
}
