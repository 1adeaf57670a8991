//! Logins among the requests of a connection, and what follows if one fails or is missing.
//!
//! A Kerberos token needs files and a clock. It stays the first waiting request until the caller has checked it.

use super::{ConnectionEnd, HandshakePhase, OpenRequest, ZooKeeperClientConnection};
use crate::login::{LoginFailed, SaslMechanism, SaslStep};
use crate::request::{RequestWork, opcode};
use crate::response::code;
use bytes::Bytes;
use oarlock_node::core::request::{MemberRequest, ZnodeRequest};

impl ZooKeeperClientConnection {
    /// Returns the Kerberos token that the connection waits for. Pass its result to
    /// [`take_kerberos_step`](Self::take_kerberos_step) before any other call.
    pub(crate) fn kerberos_token(&self) -> Option<&Bytes> {
        self.settings.access.kerberos.as_ref()?;
        let RequestWork::Sasl(token) = &self.waiting.front()?.request.work else { return None };
        (self.end.is_none() && self.logins.mechanism(token) == SaslMechanism::Kerberos).then_some(token)
    }

    /// Takes the result of the [token](Self::kerberos_token).
    pub(crate) fn take_kerberos_step(&mut self, step: Result<SaslStep, String>) {
        let first = self.waiting.front_mut().expect("the token is the first waiting request");
        first.request.work = RequestWork::KerberosStep(step);
    }

    /// Returns the last login that has failed since the last call.
    pub(crate) fn take_failed_login(&mut self) -> Option<LoginFailed> {
        self.failed_login.take()
    }

    /// Returns true if a request must be refused, because the client lacks a required login.
    pub(super) fn lacks_login(&self, open: &OpenRequest) -> bool {
        !self.settings.access.admits(&self.logins.identities)
            && self.phase == HandshakePhase::Attached
            && !matches!(open.request.opcode, opcode::AUTH | opcode::SASL | opcode::CLOSE)
    }

    /// Acts on the result of a login. Returns the request that tells the member of the new identities.
    pub(super) fn conclude_login(
        &mut self,
        open: &mut OpenRequest,
        login: Result<Option<Bytes>, LoginFailed>,
        now_us: u64,
    ) -> Option<MemberRequest> {
        let failed = match login {
            Ok(token) => {
                open.request.work = RequestWork::LoggedIn(token);
                return Some(MemberRequest::Znodes(ZnodeRequest::Identify(self.logins.identities.clone())));
            }
            Err(failed) => failed,
        };

        let access = &self.settings.access;
        let has_sasl = access.kerberos.is_some() || !self.settings.sasl_users.is_empty();
        let code = match failed.scheme {
            // After a null token, clients go on without a login.
            "sasl" if !has_sasl => code::OK,
            "sasl" if access.requires(b"sasl") => code::LOGIN_REQUIRED,
            "sasl" if access.allows_failed_sasl => code::OK,
            _ => code::AUTH_FAILED,
        };
        self.answer_locally(open, code, now_us);
        if code != code::OK {
            self.close(ConnectionEnd::LoginFailed(failed.scheme));
        }
        self.failed_login = Some(failed);
        None
    }
}
