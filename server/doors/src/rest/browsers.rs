//! Protection of stored values against web pages. Writes need none of it: a browser sends them with an `Origin`, which
//! [`crate::port::origin`] checks.

use super::RestApi;
use crate::http_api::HttpApiError;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;

/// Headers of every response. No browser may guess the type of a value, run it, embed it in a foreign page, or keep it.
const PROTECTION: [(&str, &str); 4] = [
    ("x-content-type-options", "nosniff"),
    ("content-security-policy", "default-src 'none'; sandbox"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Adds the protecting headers to a response.
pub(super) async fn protect(mut response: Response) -> Response {
    for (name, value) in PROTECTION {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Refuses a read that may come from a page whose domain was pointed at this server (DNS rebinding). Such a `GET` has no
/// `Origin`. With authentication, the page has no login. Other programs may use any host name.
pub(super) fn refuse_rebinding(api: &RestApi, request: &Request) -> Result<(), HttpApiError> {
    let is_suspect = !api.handle.auth_enabled() && is_browser_without_tls(request.headers());
    if is_suspect && !api.origins.is_trusted_host(request) {
        let text = "a web page may have sent this request, under a name that this server does not know as its own; \
                    use the server's address, or list the name in --host-whitelist";
        return Err(HttpApiError::new(StatusCode::FORBIDDEN, "denied", text));
    }
    Ok(())
}

/// Returns true if the headers look like those that a browser sends to a domain in clear text. It sends `Sec-Fetch-Mode`
/// only with TLS or to loopback, and no page can add that. `fetch` of Node.js always does.
fn is_browser_without_tls(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
    let is_browser = agent.starts_with(b"Mozilla/") || headers.contains_key(header::ACCEPT_LANGUAGE);
    is_browser && !headers.contains_key("sec-fetch-mode")
}
