//! Protection of the console against other web pages. `--cors` does not apply here: no other page may read the
//! console, post to it, or show it in a frame.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use oarlock_base::net::remote;
use oarlock_doors::port::origin::{self, Origins};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Returns why a request is refused; `None` if it is not.
pub fn refusal(origins: &Origins, request: &Request) -> Option<&'static str> {
    // After DNS rebinding, the browser takes a foreign page for one of the console's own.
    if !origins.is_trusted_host(request) {
        return Some(
            "the console is not served under this host name; use the member's address, or list the name in \
             --host-whitelist\n",
        );
    }
    let field = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
    // Browsers send Sec-Fetch-Site only with TLS, and to their own machine.
    let is_own = match field("sec-fetch-site") {
        Some(site) => Some(site == b"same-origin" || site == b"none"),
        None => field("origin").map(|page| own_origin(request).is_some_and(|own| own.as_bytes() == page)),
    };
    let is_allowed = match *request.method() {
        // A link on another page may lead here.
        Method::GET | Method::HEAD => is_own != Some(false) || field("sec-fetch-dest") == Some(b"document"),
        _ => is_own == Some(true),
    };
    (!is_allowed).then_some("only the console's own pages may send this request; nothing was done\n")
}

fn own_origin(request: &Request) -> Option<String> {
    let scheme = if remote::is_secure() { "https" } else { "http" };
    origin::asked(request.uri(), request.headers()).map(|host| format!("{scheme}://{host}"))
}

/// Adds the headers that every response of the console has.
pub fn protect(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("x-frame-options", "DENY"),
        ("cross-origin-resource-policy", "same-origin"),
        // With `no-referrer`, browsers would not name the origin of the console's own forms.
        ("referrer-policy", "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}
