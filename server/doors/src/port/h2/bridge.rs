//! Connects HTTP/2 streams with the router, for all requests that are not in the table of calls. Bodies are streamed in
//! both directions, and either side may end early.

use super::request_reader::release;
use crate::port::charged_body::ChargedBody;
use crate::port::memory_budget::ConnectionBudget;
use crate::port::meter::Meter;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use oarlock_base::ledger::{Charge, ClientAccount, MemoryUse};
use oarlock_base::turns::Turns;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;
use tonic::Status;
use tower::Service;

/// Memory of a stream that goes to the router: its tasks and its buffers.
const STREAM_BYTES: usize = 32 << 10;
/// A call that begins beside about so many others with a task takes turns until its end. A client's stream of keep-alives
/// is usually older.
const FREE_CALLS: usize = 8;

/// Charges the memory of a new stream, or refuses the request.
pub(super) fn admit(
    account: &ClientAccount,
    request: &Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
) -> Option<(Charge, SendResponse<Bytes>)> {
    if account.has_room_for_stream(STREAM_BYTES) {
        return Some((account.charge(MemoryUse::Standing, STREAM_BYTES), respond));
    }

    // etcd's clients know an overload by this text.
    let message = if request.uri().path().starts_with("/oarlock") {
        "this connection has more open calls than the member's --memory-limit-bytes allows; nothing was done. Make fewer at once"
    } else {
        "etcdserver: too many requests"
    };
    let mut refusal = Status::resource_exhausted(message).into_http();
    if !request
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
    {
        *refusal.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    // This fails if the client has cancelled the request or is gone.
    let _ = respond.send_response(refusal, true);
    None
}

/// Serves one request through the router. With `is_stream`, the client may send any number of messages. If the client
/// cancels the request, the router's work on it is dropped. `turns` are those of the connection.
pub(super) fn serve(
    router: Router,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    is_stream: bool,
    share: Arc<ConnectionBudget>,
    charge: Charge,
    turns: &Turns,
) -> impl Future<Output = ()> + use<> {
    // The calls are counted by their clones.
    let takes_turns = turns.owner_count() > FREE_CALLS;
    let turns = turns.clone();
    async move {
        let _charge = charge;
        let call = pin!(call_router(router, request, respond, is_stream, share));
        if takes_turns { turns.run(call).await } else { call.await }
    }
}

async fn call_router(
    mut router: Router,
    mut request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    is_stream: bool,
    share: Arc<ConnectionBudget>,
) {
    let length = content_length(&request);
    let meter = Meter::new(&mut request, is_stream, share);
    let incoming = |stream| BridgedBody { stream, length, data_done: false, taken: 0, meter };
    let request = request.map(|stream| Body::new(incoming(stream)));
    let mut response = pin!(router.call(request));
    let served = poll_fn(|context| match response.as_mut().poll(context) {
        Poll::Ready(Ok(response)) => Poll::Ready(Some(response)),
        Poll::Ready(Err(never)) => match never {},
        Poll::Pending => respond.poll_reset(context).map(|_| None),
    });
    if let Some(response) = served.await {
        // This fails if the client has cancelled the request or is gone.
        let _ = send(response, &mut respond).await;
    }
}

fn content_length(request: &Request<RecvStream>) -> Option<u64> {
    request.headers().get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Request body, read from an HTTP/2 stream.
struct BridgedBody {
    stream: RecvStream,
    /// Number of bytes that are still to come, if the client has sent a `content-length`.
    length: Option<u64>,
    data_done: bool,
    /// Number of bytes that were read, but not yet given back to the client's flow-control window.
    taken: usize,
    meter: Meter,
}

impl Drop for BridgedBody {
    fn drop(&mut self) {
        // The stream may go on without its body, and other streams need the connection's window.
        release(&mut self.stream, &mut self.taken);
    }
}

impl HttpBody for BridgedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { stream, length, data_done, taken, meter } = &mut *self;
        if !*data_done {
            let Poll::Ready(part) = stream.poll_data(context) else {
                if let Err(status) = ready!(meter.poll_room(context)) {
                    return Poll::Ready(Some(Err(status)));
                }
                release(stream, taken);
                return meter.poll_too_slow(context).map(|status| Some(Err(status)));
            };
            match part {
                Some(Ok(part)) => {
                    *taken += part.len();
                    if meter.pass(&part) || stream.is_end_stream() {
                        release(stream, taken);
                    }
                    *length = length.map(|length| length.saturating_sub(part.len() as u64));
                    return Poll::Ready(Some(Ok(Frame::data(part))));
                }
                Some(Err(error)) => return Poll::Ready(broken(error)),
                None => *data_done = true,
            }
        }
        Poll::Ready(match ready!(stream.poll_trailers(context)) {
            Ok(trailers) => trailers.map(|trailers| Ok(Frame::trailers(trailers))),
            Err(error) => broken(error),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Converts the error of a request body whose stream was reset. `NO_ERROR` only ends the body: the response was
/// complete before the request (RFC 9113, 8.1).
fn broken(error: h2::Error) -> Option<Result<Frame<Bytes>, Status>> {
    let is_early = error.reason() == Some(Reason::NO_ERROR);
    (!is_early).then(|| Err(Status::from_error(Box::new(error))))
}

/// Sends a response as fast as the client takes it.
async fn send(response: Response<Body>, respond: &mut SendResponse<Bytes>) -> Result<(), h2::Error> {
    let (mut head, mut body) = ChargedBody::response(response).into_parts();
    head.headers.entry(header::DATE).or_insert_with(now);
    if let Some(length) = body.size_hint().exact()
        && !body.is_end_stream()
    {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
    }
    let head = Response::from_parts(head, ());
    if body.is_end_stream() {
        return respond.send_response(head, true).map(drop);
    }
    let mut out = respond.send_response(head, false)?;
    loop {
        match next(&mut body, &mut out).await? {
            Some(Ok(frame)) => {
                if !pass_on(frame, &mut body, &mut out).await? {
                    return Ok(());
                }
            }
            Some(Err(_)) => {
                out.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            None => return out.send_data(Bytes::new(), true),
        }
    }
}

fn now() -> HeaderValue {
    let text = httpdate::fmt_http_date(SystemTime::now());
    HeaderValue::try_from(text).expect("dates are printable")
}

/// Waits for the next frame of a response body. Fails if the client cancels the request meanwhile.
async fn next(
    body: &mut ChargedBody,
    out: &mut SendStream<Bytes>,
) -> Result<Option<Result<Frame<Bytes>, axum::Error>>, h2::Error> {
    poll_fn(|context| {
        if let Poll::Ready(reason) = out.poll_reset(context)? {
            return Poll::Ready(Err(reason.into()));
        }
        Pin::new(&mut *body).poll_frame(context).map(Ok)
    })
    .await
}

/// Sends a frame of the response body. Returns true if another one may follow.
async fn pass_on(
    frame: Frame<Bytes>,
    body: &mut ChargedBody,
    out: &mut SendStream<Bytes>,
) -> Result<bool, h2::Error> {
    let data = match frame.into_data() {
        Ok(data) => data,
        Err(frame) => {
            // A frame has either data or trailers.
            return match frame.into_trailers() {
                Ok(trailers) => out.send_trailers(trailers).map(|()| false),
                Err(_) => Ok(true),
            };
        }
    };
    let last = body.is_end_stream();
    if !data.is_empty() {
        room(out).await?;
    }
    out.send_data(data, last)?;
    Ok(!last)
}

/// Waits until the client's windows allow at least one more byte. Only one is reserved, because other streams would
/// miss what one stream reserves of the connection's window.
async fn room(out: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    out.reserve_capacity(1);
    poll_fn(|context| {
        if let Poll::Ready(reason) = out.poll_reset(context)? {
            return Poll::Ready(Err(reason.into()));
        }
        while out.capacity() == 0 {
            match ready!(out.poll_capacity(context)) {
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => return Poll::Ready(Err(Reason::CANCEL.into())),
            }
        }
        Poll::Ready(Ok(()))
    })
    .await
}
