//! Authentication of clients by password, token or certificate, for all doors.
//!
//! A client sends its password once and gets a token, which it sends with every call. Each request carries the user
//! that the token proves. The replicated state decides whether this user has the permission, see
//! [`oarlock_state::auth::access`].
//!
//! [`passwords`] hashes and compares passwords on threads of their own, in the order of the queues in `login_queue`.
//! `equal_logins` saves the comparisons that would repeat another one.
//! [`tokens`] issues and checks tokens of two kinds, `simple` and `jwt`. `jwt_key` reads the keys of the second kind.
//! `token_cache` keeps tokens that were checked. `token_exchange` spreads `token_uses` to all members.
//! `lockout` refuses changes that would lock all administrators out.
//! `site_login` checks passwords while no leader exists, and `console_login` issues tokens then.

mod console_login;
mod equal_logins;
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
mod token_exchange;
mod token_uses;
pub mod tokens;

pub use jwt_key::KeyError;
pub use login_queue::QueuedLogin;

use bytes::Bytes;
use login_queue::LoginQueue;
use oarlock_base::config::{Authentication, Config};
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_node::shell::runtime::MemberRuntime;
use oarlock_state::auth::AuthSettings;
use oarlock_types::auth::{AuthOp, AuthQuery, AuthRejection, AuthReply, AuthSecret, Duty, Password};
use oarlock_types::command::QueryReply;
use oarlock_types::limits::AUTH_NAME_BYTES_MAX;
use oarlock_types::{Caller, Command, Query, Rejection};
use passwords::{PASSWORD_BYTES_MAX, Passwords};
use slog::{Logger, warn};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use thiserror::Error;
use token_exchange::TokenExchange;
use tokens::Tokens;
use tonic::metadata::MetadataMap;

/// Length of the key that the cluster signs tokens with.
const KEY_BYTES: usize = 32;
/// Number of logins that may ask the node for their user at once.
const LOOKUPS_AT_ONCE: usize = 256;
/// Maximum number of logins of one address that wait for that. A whole fleet can have one address.
const LOOKUPS_WAITING_MAX: usize = 4096;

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
    /// Queue for the linearizable reads of passwords' hashes.
    lookups: LoginQueue,
    passwords: Passwords,
    has_certificate_login: bool,
    logger: Logger,
}

impl Authenticator {
    /// Starts the authenticator of a member. Completes when it knows which tokens are in use.
    ///
    /// # Errors
    /// Fails if a key for tokens cannot be used.
    pub async fn start(
        node: &MemberRuntime,
        config: &Config,
        member_dir: &Path,
        logger: &Logger,
    ) -> Result<Arc<Self>, KeyError> {
        let authenticator = Self::new(node.handle().clone(), &config.authentication, logger.clone())?;
        if let Tokens::Simple(tokens) = &authenticator.tokens {
            TokenExchange::start(tokens.clone(), node, member_dir).await;
        }

        let shared = authenticator.clone();
        node.tasks().spawn(async move { shared.passwords.forget_old_logins().await });
        Ok(authenticator)
    }

    fn new(handle: Handle, options: &Authentication, logger: Logger) -> Result<Arc<Self>, KeyError> {
        Ok(Arc::new(Self {
            handle,
            tokens: Tokens::new(&options.tokens)?,
            lookups: LoginQueue::new(LOOKUPS_AT_ONCE, LOOKUPS_WAITING_MAX),
            passwords: Passwords::new(options.bcrypt_cost),
            has_certificate_login: options.has_certificate_login,
            logger,
        }))
    }

    /// Time after which a new token expires even if it is in use.
    pub fn token_lifetime_ms(&self) -> u64 {
        self.tokens.lifetime_ms()
    }

    /// Creates an authenticator with simple tokens and the cheapest hashes.
    #[cfg(test)]
    pub(crate) fn for_tests(handle: Handle) -> Arc<Self> {
        let ttl = std::time::Duration::from_secs(300);
        let kind = oarlock_base::config::TokenKind::Simple { ttl, lifetime: ttl };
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

    /// Returns the cluster's id before its first failover. Tokens are signed with it, so that they outlast a failover.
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
        let name = without_excess(name, AUTH_NAME_BYTES_MAX);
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
        let password = without_excess(password, PASSWORD_BYTES_MAX);

        // The login queues before it asks the node. Otherwise a flood of logins would keep the node from other work.
        let (known, revision) = if matches!(consistency, Consistency::Linearizable) {
            let _turn = self.lookups.queue_login(from)?.wait_for_turn().await?;
            self.password_hash(name.to_owned(), consistency).await?
        } else {
            // This login needs no leader, so it must not wait behind those that do.
            let _place = self.queue_login(from)?;
            self.password_hash(name.to_owned(), consistency).await?
        };
        *is_user = known.is_some();

        // A name that is not a user's may be a password in the wrong field, and must not get into the log.
        let user = if *is_user { name } else { "(unknown)" }.to_owned();
        let logger = self.logger.clone();
        let log_refusal = move || {
            let from = from.map_or_else(|| "(unknown)".to_owned(), |from| from.to_string());
            warn!(logger, "login refused"; "user" => user, "address" => from);
        };
        if !self.passwords.verify(from, name, password, known, log_refusal).await? {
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

/// Shortens a text that is too long, so that waiting logins take little memory. The result is still too long.
fn without_excess(text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max { text.chars().take(bytes_max + 1).collect() } else { text }
}

/// Token of a request, from etcd's header `token` or from HTTP's `authorization`.
fn token(metadata: &MetadataMap) -> Option<&str> {
    let value = metadata.get("token").or_else(|| metadata.get("authorization"))?;
    // A value that is not text becomes an empty token, which is never valid.
    let text = value.to_str().unwrap_or_default();
    Some(text.strip_prefix("Bearer ").unwrap_or(text))
}
