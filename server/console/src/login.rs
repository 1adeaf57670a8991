//! Login with a password or a client certificate, and the cookie that keeps the token. No other API reads cookies.

use crate::address::{FormFields, ROOT, page};
use crate::error::PageError;
use crate::text::name;
use crate::widgets::{Tone, notice};
use crate::{Console, frame};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use oarlock_base::net::remote;
use oarlock_types::auth::AuthRejection;
use oarlock_types::{Caller, Rejection};

/// The proofs of identity that came with a request. A live page presents them again for each update.
#[derive(Clone)]
pub struct BrowserLogin {
    token: Option<String>,
    certificate_user: Option<String>,
}

impl BrowserLogin {
    /// Takes the token from the cookie, and the user from the connection's certificate.
    pub fn of(console: &Console, headers: &HeaderMap) -> Self {
        let start = format!("{}=", cookie_name(console));
        let lines = headers.get_all(header::COOKIE).into_iter();
        // Other programs on the same host may have set cookies that are not text.
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let token = cookies.filter_map(|cookie| cookie.trim_ascii().strip_prefix(start.as_bytes())).next();
        let token = token.map(|token| String::from_utf8_lossy(token).into_owned());
        Self { token, certificate_user: remote::user(str::to_owned) }
    }

    /// Returns the user of the token while it is valid, or else the user of the certificate.
    pub fn caller(&self, console: &Console) -> Caller {
        match &self.token {
            Some(token) => console.authenticator.caller_of_token(token).unwrap_or_default(),
            None => {
                self.certificate_user.as_ref().map(|user| Caller::user(user, u64::MAX)).unwrap_or_default()
            }
        }
    }
}

/// Browsers share cookies among all ports of a host, so the name tells clusters apart.
fn cookie_name(console: &Console) -> String {
    let prefix = if remote::is_secure() { "__Host-" } else { "" };
    format!("{prefix}oarlock-{:x}", console.authenticator.origin())
}

/// Returns the header that stores a token, or removes it if the token is empty.
fn set_cookie(console: &Console, token: &str) -> [(header::HeaderName, String); 1] {
    let scope = if remote::is_secure() { "Path=/; Secure" } else { "Path=/console/" };
    let end = if token.is_empty() { "; Max-Age=0" } else { "" };
    [(
        header::SET_COOKIE,
        format!("{}={token}; {scope}; HttpOnly; SameSite=Strict{end}", cookie_name(console)),
    )]
}

/// Returns `next` if it is an address of the console, and else the first page.
fn own_address(next: &str) -> &str {
    let is_own = next.starts_with(ROOT) && next.bytes().all(|byte| byte.is_ascii_graphic());
    if is_own { next } else { ROOT }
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
    frame::bare(StatusCode::UNAUTHORIZED, "Log in", body)
}

/// Responds with the login form to a request without a valid login, and removes a token that has expired.
pub fn ask_for(console: &Console, login: &BrowserLogin, next: &str) -> Response {
    if login.token.is_none() {
        return form(console, next, None);
    }
    let ended = notice(Tone::Plain, "Logged out", html! { "Your login has ended." });
    (set_cookie(console, ""), form(console, next, Some(ended))).into_response()
}

/// Checks the posted password, and stores the token in the cookie.
pub async fn log_in(console: &Console, fields: &FormFields) -> Response {
    let (user, password, next) = (fields.text("user"), fields.text("password"), fields.text("next"));
    // Brings the state up to date if a majority answers. Otherwise the member's own state has to do.
    console.confirm_state().await;
    let error = match console.authenticator.log_in_at_this_member(&user, password).await {
        Ok(token) => return (set_cookie(console, &token), Redirect::to(own_address(&next))).into_response(),
        Err(refusal) => PageError::from(refusal),
    };
    let problem = match error.rejection() {
        Some(Rejection::Auth(AuthRejection::NotEnabled)) => {
            return Redirect::to(own_address(&next)).into_response();
        }
        Some(_) => notice(Tone::Bad, "Refused", html! { "Wrong user name or password." }),
        None => error.markup(),
    };
    form(console, &next, Some(problem))
}

/// Removes the cookie.
pub fn log_out(console: &Console) -> Response {
    (set_cookie(console, ""), Redirect::to(ROOT)).into_response()
}
