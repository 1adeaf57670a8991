//! Authentication of clients by password, token or certificate, for all doors.
//!
//! A client sends its password once and gets a token, which it sends with every call. Each request carries the user
//! that the token proves. The replicated state decides whether this user has the permission, see
//! [`oarlock_state::auth::access`].
//!
//! [`passwords`] hashes and compares passwords on threads of their own, in the order of the queues in `login_queue`.
//! [`tokens`] issues and checks tokens of two kinds, `simple` and `jwt`. `jwt_key` reads the keys of the second kind.
//! `token_cache` keeps tokens that were checked. `lockout` refuses changes that would lock all administrators out.
//! `site_login` checks passwords while no leader exists, and `console_login` issues tokens then.

mod console_login;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod jwt;
mod jwt_key;
mod lockout;
mod login_queue;
pub mod passwords;
pub mod secrets;
mod simple;
mod site_login;
mod token_cache;
pub mod tokens;

pub use jwt_key::KeyError;
pub use login_queue::QueuedLogin;

use bytes::Bytes;
use oarlock_base::config::Authentication;
use oarlock_base::net::remote;
use oarlock_node::handle::Handle;
use oarlock_node::request::{Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_state::auth::AuthSettings;
use oarlock_types::auth::{AuthOp, AuthQuery, AuthRejection, AuthReply, AuthSecret, Duty, Password};
use oarlock_types::command::QueryReply;
use oarlock_types::{Caller, Command, Query, Rejection};
use passwords::Passwords;
use slog::{Logger, warn};
use std::net::IpAddr;
use std::sync::Arc;
use thiserror::Error;
use tokens::Tokens;
use tonic::metadata::MetadataMap;

/// Length of the key that the cluster signs tokens with.
const KEY_BYTES: usize = 32;

/// Draws a new key for the cluster's tokens.
pub fn draw_key() -> AuthSecret {
    AuthSecret(Bytes::copy_from_slice(&rand::random::<[u8; KEY_BYTES]>()))
}

/// Error for a token that is forged, has expired, or belongs to another cluster.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("the token is not valid; log in again")]
pub struct InvalidToken;

/// Administrative action whose permission a door has to check itself, because the node is not asked for the action, or
/// only after other work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminAction {
    /// Takes a snapshot of the state.
    SaveState,
    /// Follows the log, for an archive.
    FollowLog,
    /// Defragments the disk.
    Defragment,
    /// Reads the hash of a member's state, to compare members.
    ReadHash,
    /// Raises or disarms an alarm.
    SetAlarm,
    /// Holds or resumes an upgrade.
    HoldUpgrade,
    /// Makes another member the leader.
    MoveLeader,
    /// Sets a password, which has to be hashed first.
    SetPassword,
    /// Names a site for new members.
    AddSite,
    /// Lets another site lead.
    Switchover,
    /// Lets a site take over.
    Failover,
    /// Ends the pause after a failover.
    EndPause,
    /// Lets a site follow again after a failover.
    ReturnSite,
    /// Forgets the members of a site that is lost.
    ForgetSite,
    /// Reads the findings about the cluster.
    Diagnose,
}

impl AdminAction {
    const fn duty(self) -> Duty {
        match self {
            Self::SaveState | Self::FollowLog => Duty::Backup,
            Self::Defragment | Self::SetAlarm | Self::HoldUpgrade | Self::MoveLeader => Duty::Operation,
            Self::AddSite | Self::Switchover | Self::Failover | Self::ReturnSite => Duty::Operation,
            Self::EndPause | Self::ForgetSite | Self::Diagnose => Duty::Operation,
            Self::ReadHash | Self::SetPassword => Duty::Administration,
        }
    }

    /// Name of the action in the audit log, and whether it is recorded there once it is permitted. The other actions
    /// are recorded when they are executed.
    const fn about(self) -> (&'static str, bool) {
        match self {
            Self::SaveState => ("save_state", true),
            Self::FollowLog => ("follow_log", true),
            Self::Defragment => ("defragment", true),
            Self::ReadHash => ("read_hash", false),
            Self::SetAlarm => ("set_alarm", false),
            Self::HoldUpgrade => ("hold_upgrade", false),
            Self::MoveLeader => ("move_leader", false),
            Self::SetPassword => ("set_password", false),
            Self::AddSite => ("add_site", false),
            Self::Switchover => ("switchover", false),
            Self::Failover => ("failover", false),
            Self::EndPause => ("end_pause", false),
            Self::ReturnSite => ("return_site", false),
            Self::ForgetSite => ("forget_site", false),
            Self::Diagnose => ("diagnose", false),
        }
    }

    /// Name of the action in the audit log.
    pub const fn name(self) -> &'static str {
        self.about().0
    }
}

/// Authenticator that all client doors share.
pub struct Authenticator {
    handle: Handle,
    tokens: Tokens,
    passwords: Passwords,
    has_certificate_login: bool,
    logger: Logger,
}

impl Authenticator {
    /// Creates an authenticator for the node behind `handle`.
    ///
    /// # Errors
    /// Fails if a key for tokens cannot be used.
    pub fn new(handle: Handle, options: &Authentication, logger: Logger) -> Result<Arc<Self>, KeyError> {
        let tokens = Tokens::new(&options.tokens)?;
        let (passwords, has_certificate_login) =
            (Passwords::new(options.bcrypt_cost), options.has_certificate_login);
        Ok(Arc::new(Self { handle, tokens, passwords, has_certificate_login, logger }))
    }

    /// Creates an authenticator with simple tokens and the cheapest hashes.
    #[cfg(test)]
    pub(crate) fn for_tests(handle: Handle) -> Arc<Self> {
        let kind = oarlock_base::config::TokenKind::Simple { ttl: std::time::Duration::from_secs(300) };
        let options = Authentication { tokens: kind, bcrypt_cost: 4, has_certificate_login: false };
        let logger = Logger::root(slog::Discard, slog::o!());
        Self::new(handle, &options, logger).expect("simple tokens need no key")
    }

    /// Returns the caller that the token of a request proves, or without a token the client certificate of the
    /// connection.
    ///
    /// Authentication need not be on for that. While it is off, a valid token still tells the user, because idempotency
    /// keys belong to users: a request that is repeated after the switch is recognized. An invalid token then counts as
    /// none.
    ///
    /// # Errors
    /// Fails if authentication is on and the token is not valid.
    pub fn caller(&self, metadata: &MetadataMap) -> Result<Caller, InvalidToken> {
        let Some(token) = token(metadata) else {
            // A certificate is valid until its connection ends, whenever the user's password changes: hence the highest
            // revision.
            return Ok(remote::user(|name| Caller::user(name, u64::MAX)).unwrap_or_default());
        };
        if self.has_certificate_login {
            remote::note_token();
        }
        if token == oarlock_proto::LOGIN_PENDING {
            return Ok(Caller::Anonymous);
        }
        let settings = self.handle.auth();
        match self.tokens.check(token, &settings, self.origin()) {
            Some(caller) => Ok(caller),
            None if settings.enabled => {
                if let Some(audit) = self.handle.audit_log() {
                    audit.bad_token(remote::address(), InvalidToken.to_string());
                }
                Err(InvalidToken)
            }
            None => Ok(Caller::Anonymous),
        }
    }

    /// Returns the cluster's id before its first failover. Tokens are signed with it, so that a failover ends none.
    pub fn origin(&self) -> u64 {
        let status = self.handle.site_status();
        match &status.order {
            Some(order) => order.origin,
            None => status.record.origin(self.handle.local_member().cluster_id),
        }
    }

    /// Checks that the caller may take an administrative action.
    ///
    /// # Errors
    /// Fails if the caller may not, or if this member cannot tell now.
    pub async fn permits(&self, caller: &Caller, act: AdminAction) -> Result<(), Refusal> {
        let query = Query::Auth(AuthQuery::HasDuty(act.duty()));
        let ask = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
        let told = self.handle.call_as(caller, ask).await.map(drop);
        let (operation, is_over) = act.about();
        if let Some(audit) = self.handle.audit_log().filter(|_| is_over || told.is_err()) {
            audit.record_administration(caller, remote::address(), operation, told.as_ref().copied());
        }
        told
    }

    /// Reserves a place in the login queue of an address. A flood of logins from one address does not delay those from
    /// others.
    ///
    /// # Errors
    /// Fails if too many logins from this address wait.
    pub fn queue_login(&self, from: Option<IpAddr>) -> Result<QueuedLogin, Refusal> {
        self.passwords.queue_login(from)
    }

    /// Checks a user's password, and issues a token. `from` is the client's address.
    ///
    /// # Errors
    /// Fails if the name or the password is wrong, if authentication is off, or if too many logins wait.
    pub async fn log_in(
        &self,
        from: Option<IpAddr>,
        name: String,
        password: String,
    ) -> Result<String, Refusal> {
        let mut is_user = false;
        let token = self.check(from, &name, password, &mut is_user).await;
        if let Some(audit) = self.handle.audit_log() {
            let user = is_user.then_some(name.as_str());
            audit.login(user, from, token.as_ref().map(|_| ()));
        }
        token
    }

    async fn check(
        &self,
        from: Option<IpAddr>,
        name: &str,
        password: String,
        is_user: &mut bool,
    ) -> Result<String, Refusal> {
        let revision = self.verify_password(from, name, password, Consistency::Linearizable, is_user).await?;
        let settings = self.settings().await?;
        let token = self.tokens.issue(name, revision, &settings, self.origin());
        token.ok_or(Refusal::Rejected(AuthRejection::Failed.into()))
    }

    /// Checks a password. Returns the auth revision of the state that has it.
    async fn verify_password(
        &self,
        from: Option<IpAddr>,
        name: &str,
        password: String,
        consistency: Consistency,
        is_user: &mut bool,
    ) -> Result<u64, Refusal> {
        // The login queues before it asks the node. Otherwise a flood of logins would keep the node from other work.
        let waiting = self.queue_login(from)?;
        let (known, revision) = self.password_hash(name.to_owned(), consistency).await?;
        *is_user = known.is_some();
        if !self.passwords.verify(waiting, password, known).await? {
            // A name that is not a user's may be a password in the wrong field, and must not get into the log.
            let user = if *is_user { name } else { "(unknown)" };
            let from = from.map_or_else(|| "(unknown)".to_owned(), |from| from.to_string());
            warn!(self.logger, "login refused"; "user" => user, "address" => from);
            return Err(Refusal::Rejected(AuthRejection::Failed.into()));
        }
        Ok(revision)
    }

    /// Returns the settings with the key that tokens are signed with. They are at least as new as the state that the
    /// login was checked in, because a member publishes settings before it replies. A cluster that was founded from a
    /// snapshot has no key until the first login, which draws one.
    async fn settings(&self) -> Result<Arc<AuthSettings>, Refusal> {
        let settings = self.handle.auth();
        if !settings.secret.0.is_empty() || !self.tokens.need_key() {
            return Ok(settings);
        }
        let draw = Command::Auth(AuthOp::DrawKey { secret: draw_key() });
        self.handle.call_as(&Caller::Server, MemberRequest::Write(WriteRequest::of(draw))).await?;
        Ok(self.handle.auth())
    }

    /// Reads the hash of a user's password, and the auth revision of the state that has it. The hash is `None` if there
    /// is no such user or the user has no password.
    async fn password_hash(
        &self,
        name: String,
        consistency: Consistency,
    ) -> Result<(Option<AuthSecret>, u64), Refusal> {
        let query = Query::Auth(AuthQuery::Login { name });
        let read = MemberRequest::Read { query, consistency, timeout_ms: 0 };
        match self.handle.call_as(&Caller::Server, read).await {
            Ok(MemberReply::Answer {
                answer: QueryReply::Auth(AuthReply::Login { password, revision }),
                ..
            }) => Ok(match password {
                Password::None => (None, revision),
                Password::Hash(hash) => (Some(hash), revision),
            }),
            Ok(_) => Ok((None, 0)),
            Err(Refusal::Rejected(Rejection::Auth(AuthRejection::Failed))) => Ok((None, 0)),
            Err(refusal) => Err(refusal),
        }
    }

    /// Hashes a new password.
    ///
    /// # Errors
    /// Fails if the password cannot be hashed, or if too many others wait.
    pub async fn hash(&self, password: String) -> Result<AuthSecret, Refusal> {
        self.passwords.hash(password).await
    }
}

/// Explains the rejection of a client whose certificate names no user, and logs it; `None` for other rejections. The
/// state has the same rejection for this as for an outdated token, but a new attempt cannot help here.
pub fn unknown_certificate_user(rejection: &Rejection) -> Option<String> {
    if !matches!(rejection, Rejection::Auth(AuthRejection::Stale)) {
        return None;
    }
    // Clients that also have a password recognize the last words, and log in with it.
    remote::report_unknown_user().map(|name| {
        format!(
            "the client certificate is for {name:?}, and there is no such user (`oarlock auth add NAME --no-password` \
             adds one); log in first"
        )
    })
}

/// Token of a request, from etcd's header `token` or from HTTP's `authorization`.
fn token(metadata: &MetadataMap) -> Option<&str> {
    let value = metadata.get("token").or_else(|| metadata.get("authorization"))?;
    // A value that is not text becomes an empty token, which is never valid.
    let text = value.to_str().unwrap_or_default();
    Some(text.strip_prefix("Bearer ").unwrap_or(text))
}
