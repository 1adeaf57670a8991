//! Puts.

use crate::error::Result;
use crate::session::Session;
use crate::site::Covered;
use crate::target::OperationTarget;
use crate::types::{KeyValue, Token};
use futures::future::BoxFuture;
use oarlock_proto::v1;
use std::future::IntoFuture;

/// Result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Revision of the put.
    pub revision: u64,
    /// The previous record, if it was requested and there was one.
    pub previous: Option<KeyValue>,
}

/// Put that was not sent yet.
#[must_use = "nothing happens until it is awaited"]
pub struct Put {
    pub(super) target: OperationTarget,
    pub(super) request: v1::PutRequest,
}

impl Put {
    /// Removes the key when this session ends.
    pub fn owner(mut self, session: &Session) -> Self {
        self.request.owner = session.id();
        self
    }

    /// Removes the key when the session with this id ends.
    pub fn owner_id(mut self, session: u64) -> Self {
        self.request.owner = session;
        self
    }

    /// Sets the key only if it does not exist; otherwise the put is rejected.
    pub fn if_absent(mut self) -> Self {
        self.request.if_absent = true;
        self
    }

    /// Rejects the put unless this token is current. Can be given several times; then all must be current.
    pub fn guard(mut self, token: Token) -> Self {
        self.request.options.get_or_insert_default().guards.push(token.into());
        self
    }

    /// Returns the previous record.
    pub fn previous(mut self) -> Self {
        self.request.want_previous = true;
        self
    }

    /// Completes only when the put survives the loss of a [site](crate::site). Call it last.
    pub fn covered(self) -> Covered<Written> {
        let client = self.target.client().clone();
        Covered { client, write: self.into_future(), revision_of: |result| result.revision }
    }
}

impl IntoFuture for Put {
    type Output = Result<Written>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let response = self.target.put(self.request).await?;
            Ok(Written {
                revision: response.header.unwrap_or_default().revision,
                previous: response.previous.map(Into::into),
            })
        })
    }
}
