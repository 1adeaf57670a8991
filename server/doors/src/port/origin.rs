//! Protection against requests from foreign web pages (CORS and DNS rebinding).
//!
//! A browser lets any page send requests to any address that the user's machine can reach, and names the page's origin
//! in the header `Origin`. The server accepts such a request if the operator has allowed the origin, or if the page is
//! the server's own, under a host name that is known to be the server's. Other programs send no `Origin`.
//!
//! If the operator has listed the server's host names, requests over HTTP/1.1 must use one of them. HTTP/2 is exempt:
//! browsers speak it only with TLS, where the certificate proves the name, and gRPC clients often send an address.

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use oarlock_base::config::{Names, Web};
use oarlock_base::net::remote;
use oarlock_node::shell::handle::Handle;
use std::net::IpAddr;

/// Rules for requests from web pages.
#[derive(Clone)]
pub struct Origins {
    handle: Handle,
    web: Web,
}

impl Origins {
    /// Creates the rules for a server: its own pages are allowed, and so are the origins in `web`.
    pub fn new(handle: Handle, web: Web) -> Self {
        Self { handle, web }
    }

    /// Returns true if the request uses a host name that the operator allows.
    fn is_called_right(&self, request: &Request) -> bool {
        if self.web.hosts == Names::Unset || request.version() == Version::HTTP_2 {
            return true;
        }
        asked(request.uri(), request.headers()).is_none_or(|asked| self.web.hosts.name(asked.host()))
    }

    /// Returns true if the page comes from the host that the request was sent to, and the host name is known to be the
    /// server's. Without the second condition, the owner of any domain could point it at this server for a moment (DNS
    /// rebinding).
    fn is_own(&self, origin: &str, request: &Request) -> bool {
        let scheme = if remote::is_secure() { "https://" } else { "http://" };
        let Some(page) = origin.strip_prefix(scheme).and_then(|page| page.parse::<Authority>().ok()) else {
            return false;
        };
        asked(request.uri(), request.headers()).is_some_and(|asked| asked == page)
            && self.is_known(page.host())
    }

    /// Returns true if the request uses a host name that no stranger can point at this server: a listed one, or
    /// without a list one that the cluster knows or that a certificate proves.
    pub fn is_trusted_host(&self, request: &Request) -> bool {
        let Some(asked) = asked(request.uri(), request.headers()) else { return false };
        match self.web.hosts {
            Names::These(_) => self.web.hosts.name(asked.host()),
            Names::Unset | Names::All => remote::is_secure() || self.is_known(asked.host()),
        }
    }

    fn is_known(&self, host: &str) -> bool {
        if is_fixed(host) {
            return true;
        }
        let status = self.handle.status_now();
        let is_named = |url: &String| url.parse::<Uri>().is_ok_and(|url| url.host() == Some(host));
        status.members.iter().any(|member| member.name == host || member.client_urls.iter().any(is_named))
    }
}

/// Returns true if the host does not depend on DNS.
fn is_fixed(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Host and port that the request was sent to.
pub fn asked(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    let host = || headers.get(header::HOST)?.to_str().ok()?.parse().ok();
    uri.authority().cloned().or_else(host)
}

/// Middleware that passes a request on, or refuses it.
pub async fn check(State(origins): State<Origins>, request: Request, next: Next) -> Response {
    if !origins.is_called_right(&request) {
        let why = "this server is not known by the name that it was called; see --host-whitelist\n";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    let Some(origin) = request.headers().get(header::ORIGIN).cloned() else {
        return next.run(request).await;
    };
    let name = String::from_utf8_lossy(origin.as_bytes()).into_owned();
    if origins.web.origins.name(&name) {
        // An OPTIONS request is the browser's question whether the page may send the real request (preflight).
        let mut response = match request.method() == Method::OPTIONS {
            true => StatusCode::NO_CONTENT.into_response(),
            false => next.run(request).await,
        };
        permit(response.headers_mut(), origin);
        return response;
    }
    if origins.is_own(&name, &request) {
        return next.run(request).await;
    }
    let why = format!(
        "a web page of {name:?} sent this request, and may not. If it should, start the server with \
         --cors={name}\n"
    );
    (StatusCode::FORBIDDEN, why).into_response()
}

/// Adds the headers that let the page read the response.
fn permit(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::VARY, HeaderValue::from_static("origin"));
    let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    let fields = "accept, authorization, content-type, idempotency-key, if-match, token";
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(fields));
    let exposed = "oarlock-fencing-token, oarlock-mod-revision, oarlock-ttl-ms";
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_localhost_need_no_dns() {
        for host in ["localhost", "127.0.0.1", "10.0.0.7", "[::1]"] {
            assert!(is_fixed(host), "{host}");
        }
        for host in ["evil.example", "localhost.evil.example", "", "127.0.0.1.evil.example"] {
            assert!(!is_fixed(host), "{host}");
        }
    }
}
