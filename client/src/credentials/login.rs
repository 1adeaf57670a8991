//! Login of a client: gets a token, and replaces it before it expires, or when the cluster refuses it.

use super::{CredentialSource, Credentials, read_secret, token_header};
use crate::endpoints::MemberChannel;
use crate::error::{Error, NOBODY_TO_ETCD, Result, asks_for_login};
use crate::liveness_probe::LivenessProbe;
use oarlock_proto::etcd::etcdserverpb::{AuthenticateRequest, auth_client::AuthClient};
use oarlock_proto::{LOGIN_PENDING, TOKEN_LIFETIME_HEADER, v1};
use prost::Message;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue, MetadataMap};
use tonic::{Code, Status};

/// Maximum number of new tokens for one call.
const LOGINS_MAX: u32 = 4;
/// Time for which a password that was refused is not sent again. Each attempt costs a member tens of milliseconds of
/// CPU time.
const REFUSED_FOR: Duration = Duration::from_secs(1);
/// Age below which a refused token counts as short-lived. The next login is then delayed.
const SHORT_LIVED: Duration = Duration::from_secs(1);
/// First delay of a login after a short-lived token, and the maximum number of times that it doubles.
const DELAY: Duration = Duration::from_millis(10);
const DOUBLINGS_MAX: u32 = 8;
/// Pause after a member was too busy for a login. It doubles with each further refusal, up to the maximum.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Time after which all members check tokens, when authentication was just turned on.
const TURNED_ON: Duration = Duration::from_millis(20);
/// Maximum silence of a member that checks a password, before it is probed.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// Token that a client sends with its calls.
#[derive(Clone, Default)]
pub(crate) struct LoginToken {
    /// Number of the token among the tokens of the client.
    number: u64,
    /// `None` for a client without credentials, and [`LOGIN_PENDING`] until the cluster requires a login.
    header: Option<AsciiMetadataValue>,
    /// `None` if the token's lifetime is unknown.
    renewal: Option<EarlyRenewal>,
}

/// Schedule for replacing a token that is still valid.
#[derive(Clone, Copy)]
struct EarlyRenewal {
    due: Instant,
    /// Time between attempts.
    interval: Duration,
}

impl EarlyRenewal {
    /// Chooses a random moment, so that clients that have started together do not log in together again.
    fn from_response(metadata: &MetadataMap) -> Option<Self> {
        let lifetime_ms: NonZeroU64 = metadata.get(TOKEN_LIFETIME_HEADER)?.to_str().ok()?.parse().ok()?;
        let lifetime = Duration::from_millis(lifetime_ms.get());
        let due = Instant::now().checked_add(lifetime.mul_f64(rand::random_range(0.5..0.75)))?;
        Some(Self { due, interval: lifetime / 16 })
    }
}

impl LoginToken {
    /// Creates a token of a client with credentials. Such a client always sends one, because the member would
    /// otherwise take it for the user of its certificate.
    fn new(header: Option<AsciiMetadataValue>) -> Self {
        let header = header.or(Some(AsciiMetadataValue::from_static(LOGIN_PENDING)));
        Self { number: 0, header, renewal: None }
    }

    /// Creates a request that carries the token, under the name that etcd uses.
    pub(crate) fn authorize<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.header {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.text().is_none()
    }

    /// Returns the token as text, for other programs.
    pub(crate) fn text(&self) -> Option<String> {
        let text = self.header.as_ref()?.to_str().ok()?;
        (text != LOGIN_PENDING).then(|| text.to_owned())
    }
}

/// Credentials, and the token that all calls of a client and its clones share.
pub(crate) struct Login {
    credentials: Credentials,
    token: Mutex<LoginToken>,
    /// Locked during a login, so that all calls that wait share its result.
    renewing: tokio::sync::Mutex<LastLogin>,
    /// True once a call for sites was refused without the password. Until the next login, later ones carry it at
    /// once, so that the audit log does not have a refused copy of every order.
    needs_password: AtomicBool,
}

/// Result of the latest login.
#[derive(Default)]
struct LastLogin {
    succeeded: Option<Instant>,
    failed: Option<(Instant, Error)>,
    /// Number of short-lived tokens in a row.
    short_lived: u32,
    /// Longest pause before the next login; zero unless a member was too busy for the latest one.
    busy_pause: Duration,
}

impl Login {
    pub(crate) fn new(credentials: Credentials) -> Result<Self> {
        let header = match &credentials.source {
            CredentialSource::Token(token) => {
                Some(token_header(token).map_err(|message| Error::Invalid { message })?)
            }
            // The file may still be created before a token is needed.
            CredentialSource::TokenFile(path) => {
                read_secret(path, "token").and_then(|token| token_header(&token)).ok()
            }
            CredentialSource::Password { .. } | CredentialSource::PasswordFile { .. } => None,
        };
        let token = Mutex::new(LoginToken::new(header));
        let (renewing, needs_password) = (tokio::sync::Mutex::default(), AtomicBool::new(false));
        Ok(Self { credentials, token, renewing, needs_password })
    }

    pub(crate) fn token(&self) -> LoginToken {
        self.token.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Begins a login in the background if the token is near its end. Calls use the old token meanwhile.
    pub(crate) fn renew_if_due(self: &Arc<Self>, channel: &MemberChannel) {
        let mut token = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let Some(renewal) = token.renewal.as_mut().filter(|renewal| renewal.due <= now) else { return };
        renewal.due = now + renewal.interval;

        let old = token.clone();
        let login = self.clone();
        let channel = channel.clone();
        // A failure matters only once the token is refused, and that call then reports its own.
        tokio::spawn(async move { login.replace(now, channel, &old, false).await });
    }

    /// Replaces a token that was refused. `unseen` means that the member says that the request had no token.
    pub(crate) async fn renew(
        self: &Arc<Self>,
        channel: &MemberChannel,
        refused: &LoginToken,
        unseen: bool,
    ) -> Result<()> {
        let (login, asked) = (self.clone(), Instant::now());
        let (channel, refused) = (channel.clone(), refused.clone());
        // Runs in a separate task, because other calls wait for the result, too, and this caller may give up earlier.
        let renewed = tokio::spawn(async move { login.replace(asked, channel, &refused, unseen).await });
        renewed.await.unwrap_or_else(|_| Err(unavailable("the program is ending".into())))
    }

    async fn replace(
        &self,
        asked: Instant,
        channel: MemberChannel,
        refused: &LoginToken,
        unseen: bool,
    ) -> Result<()> {
        let mut last = self.renewing.lock().await;
        if self.token().number != refused.number {
            return Ok(());
        }
        if let Some((at, error)) = &last.failed
            && (*at >= asked || !error.is_passing() && at.elapsed() < REFUSED_FOR)
        {
            return Err(error.clone());
        }
        let was_short_lived = last.succeeded.is_some_and(|at| at.elapsed() < SHORT_LIVED);
        last.short_lived = if was_short_lived { last.short_lived + 1 } else { 0 };
        if last.short_lived > 0 {
            tokio::time::sleep(DELAY * 2_u32.pow(last.short_lived.min(DOUBLINGS_MAX))).await;
        }
        let busy_pause = std::mem::take(&mut last.busy_pause);
        if !busy_pause.is_zero() {
            tokio::time::sleep(busy_pause.mul_f64(rand::random_range(0.5..1.0))).await;
        }

        match self.next_token(channel, refused, unseen).await {
            Ok(token) => {
                let token = LoginToken { number: refused.number + 1, ..token };
                *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
                self.needs_password.store(false, Relaxed);
                (last.succeeded, last.failed) = (Some(Instant::now()), None);
                Ok(())
            }
            Err(error) => {
                if error.code() == Some(v1::ErrorCode::Busy) {
                    last.busy_pause = (2 * busy_pause).clamp(BUSY_PAUSE, BUSY_PAUSE_MAX);
                }
                last.failed = Some((Instant::now(), error.clone()));
                Err(error)
            }
        }
    }

    /// Gets the next token, which is empty if the cluster does not require a login.
    async fn next_token(
        &self,
        channel: MemberChannel,
        refused: &LoginToken,
        unseen: bool,
    ) -> Result<LoginToken> {
        let (token, place) = match &self.credentials.source {
            CredentialSource::Password { user, password } => {
                return log_in(channel, user, password.clone()).await;
            }
            CredentialSource::PasswordFile { user, path } => {
                let password = read_secret(path, "password").map_err(Error::denied)?;
                return log_in(channel, user, password).await;
            }
            CredentialSource::Token(token) => (token_header(token), String::new()),
            CredentialSource::TokenFile(path) => {
                let token = read_secret(path, "token").and_then(|token| token_header(&token));
                (token, format!(" in {}", path.display()))
            }
        };
        let token = token.map_err(Error::denied)?;
        if refused.header.as_ref() == Some(&token) {
            if !unseen {
                return Err(Error::denied(format!(
                    "the cluster does not accept the token{place} (any more); get a new one"
                )));
            }
            // Authentication was turned on while the call was running.
            tokio::time::sleep(TURNED_ON).await;
        }
        Ok(LoginToken::new(Some(token)))
    }
}

/// Exchanges a password for a token. Uses etcd's API, because members of every release support that.
async fn log_in(channel: MemberChannel, user: &str, password: String) -> Result<LoginToken> {
    let request = AuthenticateRequest { name: user.to_owned(), password };
    // Other calls wait for this login, so it must not wait for a silent member.
    let mut probe = LivenessProbe::new(channel.clone(), SILENCE_MAX);
    let mut service = AuthClient::new(channel);
    let answer = tokio::select! {
        answer = service.authenticate(request) => answer,
        () = probe.silence() => Err(Status::unavailable("the member gives no sign of life")),
    };
    match answer {
        Ok(answer) => {
            let header = token_header(&answer.get_ref().token).map_err(Error::denied)?;
            let renewal = EarlyRenewal::from_response(answer.metadata());
            Ok(LoginToken { renewal, ..LoginToken::new(Some(header)) })
        }
        Err(status) => match (status.code(), status.message()) {
            (Code::FailedPrecondition, text) if text.ends_with("authentication is not enabled") => {
                Ok(LoginToken::new(None))
            }
            (Code::InvalidArgument, text) if text.contains("authentication failed") => {
                Err(Error::denied(format!("the cluster does not know the user {user:?} with this password")))
            }
            (Code::ResourceExhausted, text) => {
                let message = format!("cannot log in as {user:?}: {text}");
                Err(Error::NotProposed { code: v1::ErrorCode::Busy, message })
            }
            (_, text) => Err(unavailable(format!("cannot log in as {user:?}: {text}"))),
        },
    }
}

pub(crate) fn unavailable(message: String) -> Error {
    Error::NotProposed { code: v1::ErrorCode::Unavailable, message }
}

impl Error {
    /// Returns whether the cluster requires a login, or does not accept the token (any more). The request was
    /// not executed.
    pub fn wants_login(&self) -> bool {
        match self {
            Self::Rejected { code: v1::ErrorCode::PermissionDenied, message, .. }
            | Self::Invalid { message } => asks_for_login(message),
            _ => false,
        }
    }

    /// Returns whether the member says that there was no token.
    pub(crate) fn says_no_token(&self) -> bool {
        let words = ["; log in first", NOBODY_TO_ETCD];
        matches!(self, Self::Rejected { message, .. } if words.iter().any(|words| message.ends_with(words)))
    }
}

/// Use of the password in place of a token, after a call was refused.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PasswordUse {
    Never,
    /// Members of release 0.3.0 refuse the password in this call, so a login comes next.
    Once,
    Always,
}

/// Token of one call, with the number of tokens that were refused for it.
pub(crate) struct AuthenticatedCall {
    login: Arc<Login>,
    channel: MemberChannel,
    token: LoginToken,
    refused: u32,
    password_use: PasswordUse,
    /// Header with the password, once the call was refused without it.
    password: Option<AsciiMetadataValue>,
}

impl AuthenticatedCall {
    pub(crate) fn new(login: Arc<Login>, channel: MemberChannel) -> Self {
        login.renew_if_due(&channel);
        let token = login.token();
        Self { login, channel, token, refused: 0, password_use: PasswordUse::Never, password: None }
    }

    /// Creates a call that tries the password itself if the client has no token yet, because a login needs a leader.
    pub(crate) fn with_password_before_login(login: Arc<Login>, channel: MemberChannel) -> Self {
        let call = Self::new(login, channel);
        if call.token.is_empty() { Self { password_use: PasswordUse::Once, ..call } } else { call }
    }

    /// Creates a call that sends the password itself if it is refused, because a login needs a leader.
    pub(crate) fn with_password(login: Arc<Login>, channel: MemberChannel) -> Self {
        // If the password cannot be read, the call is refused, and `renew_after` reports why.
        let password = match login.needs_password.load(Relaxed) {
            true => login.credentials.password_header().ok().flatten(),
            false => None,
        };
        Self { password_use: PasswordUse::Always, password, ..Self::new(login, channel) }
    }

    /// Creates a request that carries the token.
    pub(crate) fn authorize<T>(&self, message: T) -> tonic::Request<T> {
        let Some(password) = &self.password else { return self.token.authorize(message) };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("authorization", password.clone());
        request
    }

    /// Gets another token after the call was refused.
    ///
    /// # Errors
    /// Returns the call's error if it was refused for another reason than its token, or if there is no other token.
    pub(crate) async fn renew_after(&mut self, refused: Status) -> std::result::Result<(), Status> {
        let error = Error::from_status(&refused);
        if !error.wants_login() || self.refused >= LOGINS_MAX {
            return Err(refused);
        }
        self.refused += 1;
        self.password = None;
        if self.password_use != PasswordUse::Never {
            let header = self.login.credentials.password_header();
            self.password = header.map_err(|message| status_of(&Error::denied(message)))?;
            if self.password.is_some() {
                if self.password_use == PasswordUse::Once {
                    self.password_use = PasswordUse::Never;
                } else if self.login.token().number == self.token.number {
                    self.login.needs_password.store(true, Relaxed);
                }
                return Ok(());
            }
        }
        self.login
            .renew(&self.channel, &self.token, error.says_no_token())
            .await
            .map_err(|error| status_of(&error))?;
        self.token = self.login.token();
        Ok(())
    }
}

/// Converts an error of the login into the status with which a server would have refused the call.
fn status_of(error: &Error) -> Status {
    let certainty = if error.is_passing() { v1::Certainty::NotProposed } else { v1::Certainty::Rejected };
    let (code, message) = (error.code().unwrap_or_default().into(), error.to_string());
    let details = v1::Error { code, certainty: certainty.into(), message, ..v1::Error::default() };
    let mut metadata = MetadataMap::new();
    metadata.insert_bin("oarlock-error-bin", BinaryMetadataValue::from_bytes(&details.encode_to_vec()));
    Status::with_metadata(Code::PermissionDenied, details.message, metadata)
}
