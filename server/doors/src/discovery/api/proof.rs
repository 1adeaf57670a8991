//! Proof that a caller owns a session: the session's id and its secret.

use super::ServiceApi;
use crate::auth::secrets::secrets_match;
use crate::http_api::{HttpApiError, unexpected};
use axum::http::{HeaderMap, StatusCode};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest};
use oarlock_types::command::{QueryReply, SessionInfo};
use oarlock_types::{Caller, Query, SessionId};

/// Headers with the session's id and secret, for requests without a body.
const SESSION: &str = "oarlock-session";
const SECRET: &str = "oarlock-secret";

/// A session's id and secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionProof {
    /// Id of the session.
    pub session: SessionId,
    /// Secret of the session.
    pub secret: [u8; 16],
}

/// The parts of a proof that a request has, in its body or its headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GivenProof {
    /// Id of the session.
    pub session: Option<SessionId>,
    /// Secret of the session.
    pub secret: Option<[u8; 16]>,
}

impl GivenProof {
    /// Reads the proof from the headers, and from the body's fields if they are given, which win.
    ///
    /// # Errors
    /// The id or the secret is malformed.
    pub fn read(
        headers: &HeaderMap,
        session: Option<&str>,
        secret: Option<&str>,
    ) -> Result<Self, HttpApiError> {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
        Ok(Self {
            session: session.or_else(|| header(SESSION)).map(self::session).transpose()?,
            secret: secret.or_else(|| header(SECRET)).map(self::secret).transpose()?,
        })
    }

    /// Returns the complete proof.
    ///
    /// # Errors
    /// The id or the secret is missing.
    pub fn whole(self) -> Result<SessionProof, HttpApiError> {
        match self {
            Self { session: Some(session), secret: Some(secret) } => Ok(SessionProof { session, secret }),
            Self { .. } => Err(HttpApiError::bad(format!(
                "session and secret are needed, as registering returned them: in the body, or as the headers {SESSION} and {SECRET}"
            ))),
        }
    }
}

fn session(text: &str) -> Result<SessionId, HttpApiError> {
    let id = text.parse().ok().filter(|id| *id != 0);
    id.map(SessionId)
        .ok_or_else(|| HttpApiError::bad(format!("session is {text:?}; it must be a session's number")))
}

fn secret(text: &str) -> Result<[u8; 16], HttpApiError> {
    let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = Some(text).filter(|_| is_hex).and_then(|text| u128::from_str_radix(text, 16).ok());
    number.map(u128::to_be_bytes).ok_or_else(|| HttpApiError::bad("secret must be 32 hexadecimal digits"))
}

/// Formats a secret as 32 hexadecimal digits.
pub fn format_secret(secret: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(secret))
}

impl ServiceApi {
    /// Reads a session.
    pub(super) async fn session(
        &self,
        caller: &Caller,
        session: SessionId,
        consistency: Consistency,
        want_attached: bool,
    ) -> Result<SessionInfo, HttpApiError> {
        let query = Query::Session { session, want_attached };
        match self.read(caller, query, consistency).await? {
            MemberReply::Answer { answer: QueryReply::Session(info), .. } => Ok(info),
            _ => Err(unexpected()),
        }
    }

    /// Checks a proof and returns the session. Reads this member's state first, and asks the leader if that
    /// does not confirm the proof.
    pub(super) async fn prove(
        &self,
        caller: &Caller,
        proof: SessionProof,
    ) -> Result<SessionInfo, HttpApiError> {
        let known = self.session(caller, proof.session, Consistency::Serializable, false).await;
        if let Ok(info) = known
            && secrets_match(&info.secret, &proof.secret)
        {
            return Ok(info);
        }
        let info = self.session(caller, proof.session, Consistency::Linearizable, false).await?;
        if secrets_match(&info.secret, &proof.secret) {
            return Ok(info);
        }
        let text = format!("the secret is not that of session {}; only who registered has it", proof.session);
        Err(HttpApiError::new(StatusCode::FORBIDDEN, "denied", text))
    }

    /// Sends a keep-alive. Returns for how many milliseconds the session stays alive, counted from when the
    /// request was sent.
    pub(super) async fn keep_alive(&self, caller: &Caller, session: SessionId) -> Result<u64, HttpApiError> {
        match self.ask(caller, MemberRequest::RenewLease { session }).await? {
            MemberReply::Alive { valid_for_ms } => Ok(valid_for_ms),
            _ => Err(unexpected()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_read_from_body_or_headers() {
        let mut headers = HeaderMap::new();
        headers.insert(SESSION, "5".parse().expect("a header"));
        headers.insert(SECRET, "00000000000000000000000000000001".parse().expect("a header"));
        let proof = GivenProof::read(&headers, None, None).and_then(GivenProof::whole).expect("given");
        assert_eq!((proof.session, format_secret(proof.secret)), (SessionId(5), format!("{:032}", 1)));
        let body = GivenProof::read(&headers, Some("7"), None).and_then(GivenProof::whole).expect("given");
        assert_eq!(body.session, SessionId(7));
        assert!(GivenProof::read(&HeaderMap::new(), Some("7"), None).and_then(GivenProof::whole).is_err());
        for (session, secret) in [("0", "1"), ("x", ""), ("1", "+0000000000000000000000000000001")] {
            assert!(GivenProof::read(&HeaderMap::new(), Some(session), Some(secret)).is_err());
        }
    }
}
