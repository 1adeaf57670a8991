//! Rules of the shims' protocol. Each has a test that leaves the rule out and must then find an error.

/// Rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShimRule {
    /// A call begins only while its request is open, and under its owner's current epoch. Otherwise a late copy could
    /// be executed after the request was completed.
    Guard,
    /// A call begins only while the caller's journal has no response to it. Otherwise a late copy could be executed
    /// after the call was acknowledged.
    Journal,
    /// A response is stored before a caller gets it. Otherwise two callers could get different responses.
    StoreFirst,
    /// The route decides whether an interrupted call is sent again.
    RouteDecides,
    /// A query for the outcome is final only if the backend confirms the call. After a "no", it may still execute
    /// the call later.
    OnlyYesCounts,
    /// A response replaces only the record of its own attempt. Otherwise a late response could replace one that callers
    /// have already acted on.
    OwnAttempt,
    /// The acknowledgement of a caller without a journal leaves a marker. Otherwise a late copy could be executed.
    Marker,
    /// A temporary refusal of a copy that was sent after an interruption is not the response to the call. Otherwise the
    /// response to the first copy would be lost.
    LaterIsNoAnswer,
    /// Status 502 or 504 is an interruption, because it comes from a proxy before the backend. Otherwise a caller would
    /// be told for good that a call has failed which the backend has executed.
    ProxyIsNoAnswer,
    /// A backend that can return the outcome is queried again even after the outcome was unknown. Otherwise callers
    /// would never get the response.
    AskAgain,
    /// An operator's outcome is accepted only if the call has not changed since the operator listed it. Otherwise the
    /// call could be executed twice.
    AsSeen,
    /// An idempotency key identifies the same call with and without quotes.
    OneSpelling,
    /// The record of a call without a response is kept as long as its request is open, however old the record is.
    KeepOpen,
    /// The age of a record is measured without the time of day. Otherwise a clock that jumps would delete the records of
    /// calls that may still be repeated.
    RunningTime,
}

oarlock_steps::switchable!(ShimRule);
