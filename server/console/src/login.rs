//! Login with a password or a client certificate, and the cookie that keeps the ticket. No other API reads cookies.

use crate::address::{FormFields, page};
use crate::error::PageError;
use crate::text::name;
use crate::tickets::LoginTicket;
use crate::widgets::{Tone, notice};
use crate::{Console, frame, proxy};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use maud::{Markup, html};
use oarlock_base::net::remote;
use oarlock_types::auth::AuthRejection;
use oarlock_types::{Caller, Rejection};

/// Header that sets a cookie, or none.
type CookieHeader = AppendHeaders<Option<(HeaderName, String)>>;

/// Kind of the login's cookie.
#[derive(Clone, Copy)]
enum CookieKind {
    /// The browser sends the cookie only with TLS, and no other host can set it.
    Secure,
    /// The cookie of a page without TLS.
    Plain,
}

impl CookieKind {
    fn for_page(headers: &HeaderMap) -> Self {
        if proxy::is_page_secure(headers) { Self::Secure } else { Self::Plain }
    }

    /// Browsers share cookies among all ports of a host, so the name tells clusters apart.
    fn name(self, console: &Console) -> String {
        let prefix = match self {
            Self::Secure => "__Host-",
            Self::Plain => "",
        };
        format!("{prefix}oarlock-{:x}", console.cluster_id())
    }

    /// Returns the header that stores a value, or removes the cookie if the value is empty.
    fn set(self, console: &Console, value: &str) -> CookieHeader {
        let scope = match self {
            Self::Secure => "Path=/; Secure".to_owned(),
            Self::Plain => format!("Path={}", page("").as_str()),
        };
        let end = if value.is_empty() { "; Max-Age=0" } else { "" };
        let cookie = format!("{}={value}; {scope}; HttpOnly; SameSite=Strict{end}", self.name(console));
        AppendHeaders(Some((header::SET_COOKIE, cookie)))
    }
}

/// Returns the value of a request's cookie.
pub fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    let start = format!("{name}=");
    let lines = headers.get_all(header::COOKIE).into_iter();
    // Other programs on the same host may have set cookies that are not text.
    let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(start.as_bytes()))?;
    Some(String::from_utf8_lossy(value).into_owned())
}

/// The proofs of identity that came with a request. A live page presents them again for each update.
#[derive(Clone)]
pub struct BrowserLogin {
    cookie: Option<(CookieKind, String)>,
    certificate_user: Option<String>,
    /// True if the connection, and so its certificate, is known to be a proxy's.
    is_forwarded: bool,
}

impl BrowserLogin {
    /// Takes the ticket from the cookie, and the user from the connection's certificate.
    pub fn of(console: &Console, headers: &HeaderMap) -> Self {
        let read = |kind: CookieKind| Some((kind, cookie(headers, &kind.name(console))?));
        let cookie = match CookieKind::for_page(headers) {
            CookieKind::Secure => read(CookieKind::Secure),
            // A proxy may end TLS without saying so.
            CookieKind::Plain => read(CookieKind::Secure).or_else(|| read(CookieKind::Plain)),
        };
        Self {
            cookie,
            certificate_user: remote::user(str::to_owned),
            is_forwarded: proxy::is_forwarded(headers),
        }
    }

    fn ticket(&self, console: &Console) -> Option<LoginTicket> {
        console.tickets.check(&self.cookie.as_ref()?.1, console.cluster_id())
    }

    /// Returns the user of the cookie, or without one the user of the certificate. An invalid cookie proves nobody.
    pub fn caller(&self, console: &Console) -> Caller {
        match (&self.cookie, &self.certificate_user) {
            // Members of release 0.3, and clusters without a secret, keep an ordinary token in the cookie.
            (Some((_, value)), _) => match self.ticket(console) {
                Some(ticket) => ticket.caller(),
                None => console.authenticator.caller_of_token(value).unwrap_or_default(),
            },
            (None, Some(user)) => Caller::user(user, u64::MAX),
            (None, None) => Caller::default(),
        }
    }

    /// Returns whether the caller is the user of the connection's certificate.
    pub fn is_by_certificate(&self) -> bool {
        self.cookie.is_none() && self.certificate_user.is_some()
    }

    /// Returns whether the caller is the user of a proxy's certificate, as is everybody else behind that proxy.
    pub fn is_shared(&self) -> bool {
        self.is_by_certificate() && self.is_forwarded
    }

    /// Returns the header that extends the login, if that is due.
    pub fn renewal(&self, console: &Console) -> CookieHeader {
        let renewed =
            self.ticket(console).and_then(|ticket| console.tickets.renew(ticket, console.cluster_id()));
        match (&self.cookie, renewed) {
            (Some((kind, _)), Some(ticket)) => kind.set(console, &ticket),
            _ => AppendHeaders(None),
        }
    }
}

/// Returns `next` if it is an address of the console, and else the first page.
fn own_address(next: &str) -> String {
    let root = page("");
    let is_own = next.starts_with(root.as_str()) && next.bytes().all(|byte| byte.is_ascii_graphic());
    if is_own { next.to_owned() } else { root.as_str().to_owned() }
}

/// Responds with the login form, which leads to `next`.
pub fn form(console: &Console, next: &str, problem: Option<Markup>) -> Response {
    let next = own_address(next);
    let body = html! {
        form.login method="post" action=(page("login")) {
            h1 { "Log in" }
            p.muted { "to the member " (name(&console.handle.local_member().name)) }
            @if let Some(problem) = problem { div role="alert" { (problem) } }
            input type="hidden" name="next" value=(next);
            label { "User" input name="user" autocomplete="username" autocapitalize="none" required autofocus; }
            label { "Password" input type="password" name="password" autocomplete="current-password" required; }
            button.primary { "Log in" }
            // A browser does not send the cookie when it follows a link from another site.
            p.muted { "Logged in already? " a href=(next) { "Continue" } }
        }
    };
    frame::bare(console, StatusCode::UNAUTHORIZED, "Log in", body)
}

/// Responds with the login form to a request without a valid login, and removes a cookie that has expired.
pub fn ask_for(console: &Console, login: &BrowserLogin, next: &str) -> Response {
    let Some((kind, _)) = &login.cookie else { return form(console, next, None) };
    if let Some(audit) = console.handle.audit_log() {
        audit.bad_token(remote::address(), oarlock_doors::auth::InvalidToken.to_string());
    }
    let ended = notice(Tone::Plain, "Logged out", html! { "Your login has ended." });
    (kind.set(console, ""), form(console, next, Some(ended))).into_response()
}

/// Checks the posted password, and stores a ticket in the cookie.
pub async fn log_in(console: &Console, headers: &HeaderMap, fields: &FormFields) -> Response {
    let (user, password, next) = (fields.text("user"), fields.text("password"), fields.text("next"));
    // Brings the state up to date if a majority answers. Otherwise the member's own state has to do.
    console.confirm_state().await;
    let error = match console.authenticator.log_in_at_this_member(&user, password).await {
        Ok(token) => {
            let caller = console.authenticator.caller_of_token(&token).unwrap_or_default();
            let proof = console.tickets.issue(&caller, console.cluster_id()).unwrap_or(token);
            let cookie = CookieKind::for_page(headers).set(console, &proof);
            return (cookie, Redirect::to(&own_address(&next))).into_response();
        }
        Err(refusal) => PageError::from(refusal),
    };
    let problem = match error.rejection() {
        Some(Rejection::Auth(AuthRejection::NotEnabled)) => {
            return Redirect::to(&own_address(&next)).into_response();
        }
        Some(_) => notice(Tone::Bad, "Refused", html! { "Wrong user name or password." }),
        None => error.markup(),
    };
    form(console, &next, Some(problem))
}

/// Ends the login at this member, and removes the cookie.
pub fn log_out(console: &Console, headers: &HeaderMap) -> Response {
    let login = BrowserLogin::of(console, headers);
    if let Some(ticket) = login.ticket(console) {
        console.tickets.end(&ticket);
    }
    let kind = login.cookie.map_or_else(|| CookieKind::for_page(headers), |(kind, _)| kind);
    (kind.set(console, ""), Redirect::to(page("").as_str())).into_response()
}
