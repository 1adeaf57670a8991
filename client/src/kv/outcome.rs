//! Outcomes of earlier writes, and checks whether fencing tokens are current.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::hedging::{HedgeOptions, RepeatSafety, requests::may_be_stale};
use crate::rpc;
use crate::types::Token;
use oarlock_proto::v1;
use std::time::Duration;

/// Outcome of a write, as the servers remember it.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The write happened.
    Committed {
        /// Revision of the write.
        revision: u64,
        /// Fencing token, if the write has acquired a lock or the leadership of an election.
        token: Option<u64>,
    },
    /// The write was rejected.
    Rejected(Error),
    /// The write was never executed, or the servers do not remember it any more.
    NotKnown,
}

impl Client {
    /// Returns whether a fencing token is current, read linearizably.
    ///
    /// # Errors
    /// After any error, treat the token as stale.
    pub async fn check_token(&self, token: &Token) -> Result<bool> {
        self.check(token, None).await
    }

    /// Returns whether a fencing token was current at most `age` ago. This is cheaper than
    /// [`check_token`](Self::check_token), for resources that tolerate that much overlap between two holders.
    ///
    /// # Errors
    /// Same as for [`check_token`](Self::check_token).
    pub async fn check_token_within(&self, token: &Token, age: Duration) -> Result<bool> {
        let options = v1::ReadOptions {
            consistency: v1::Consistency::BoundedStaleness.into(),
            max_staleness_ms: age.as_millis().try_into().unwrap_or(u32::MAX),
            timeout_ms: 0,
        };
        self.check(token, Some(options)).await
    }

    async fn check(&self, token: &Token, options: Option<v1::ReadOptions>) -> Result<bool> {
        let is_short = !may_be_stale(options.as_ref());
        let hedging = HedgeOptions { repetition: RepeatSafety::Read, is_short, lacks_results: |_| false };
        let request = v1::CheckTokenRequest { guard: Some(token.clone().into()), options };
        let send = |connection| rpc::kv::check_token(connection, request.clone());
        Ok(self.hedged_call(hedging, &send).await?.current)
    }

    /// Returns the outcome of write number `sequence` of a session, also after the session has ended.
    pub async fn outcome(&self, session: u64, sequence: u64) -> Result<Outcome> {
        let name = v1::RequestId { session, sequence, acked_up_to: 0 };
        let of = Some(v1::get_outcome_request::Of::Request(name));
        let request = v1::GetOutcomeRequest { of, options: None };
        let answer = self.call(true, |connection| rpc::kv::get_outcome(connection, request.clone())).await?;
        let Some(outcome) = answer.outcome.filter(|_| answer.known) else { return Ok(Outcome::NotKnown) };
        Ok(match outcome.result {
            Some(v1::outcome::Result::Rejected(error)) => Outcome::Rejected(Error::from_wire(error)),
            Some(v1::outcome::Result::Object(v1::ObjectResult {
                result: Some(v1::object_result::Result::Granted(granted)),
            })) => Outcome::Committed { revision: outcome.revision, token: Some(granted.token) },
            Some(
                v1::outcome::Result::Txn(_)
                | v1::outcome::Result::Done(_)
                | v1::outcome::Result::Object(_)
                | v1::outcome::Result::Pool(_),
            )
            | None => Outcome::Committed { revision: outcome.revision, token: None },
        })
    }
}
