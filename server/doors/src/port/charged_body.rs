//! Response bodies whose frames are charged to the client until its socket has taken them.

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use oarlock_base::ledger::ClientAccount;
use oarlock_base::net::remote;
use oarlock_node::planted_bugs::planted;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Body of a response, with the account of its client.
pub(super) struct ChargedBody {
    body: Body,
    account: ClientAccount,
}

impl ChargedBody {
    /// Wraps the body of a response to the current client.
    pub(super) fn response(response: Response<Body>) -> Response<Self> {
        let account = if planted("charge_ends_early") { ClientAccount::default() } else { remote::account() };
        response.map(|body| Self { body, account })
    }
}

impl HttpBody for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, account } = &mut *self;
        Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(|data| account.until_sent(data)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
