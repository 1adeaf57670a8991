//! Reads the headers of a proxy between the browser and the member.
//!
//! Any client can send these headers. So they change only the response to that client: its links, its cookie, and a
//! warning. They never grant access.

use axum::http::HeaderMap;
use oarlock_base::net::remote;

tokio::task_local! {
    static PREFIX: ProxyPrefix;
}

/// The path that a proxy puts before `/console/`, such as `/oarlock`; empty without one.
#[derive(Clone, Default)]
pub struct ProxyPrefix(String);

impl ProxyPrefix {
    /// Reads `X-Forwarded-Prefix`. Anything but a plain path is ignored, because links must not leave the host.
    pub fn of(headers: &HeaderMap) -> Self {
        let path = text(headers, "x-forwarded-prefix").unwrap_or_default().trim_end_matches('/');
        let is_plain = |part: &str| {
            !matches!(part, "" | "." | "..")
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
        };
        match path.strip_prefix('/') {
            Some(parts) if parts.split('/').all(is_plain) => Self(path.to_owned()),
            _ => Self::default(),
        }
    }

    /// Returns the prefix of the request that is being served.
    pub fn current() -> Self {
        PREFIX.try_with(Clone::clone).unwrap_or_default()
    }

    /// Runs `work` with this prefix as the current one.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        PREFIX.scope(self, work)
    }

    /// Returns the browser's address for one of the member's paths.
    pub fn before(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

/// Returns whether the request says that it came through a proxy.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    let names = ["forwarded", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x-real-ip", "via"];
    names.into_iter().any(|name| headers.contains_key(name))
}

/// Returns whether the browser's connection has TLS, according to the proxy or else to the member's own connection.
pub fn has_tls(headers: &HeaderMap) -> bool {
    // Each further proxy appends its own scheme.
    text(headers, "x-forwarded-proto").map_or_else(remote::is_secure, |schemes| schemes.starts_with("https"))
}

/// Returns whether the browser's page has an `https` address. A posted form names it, whatever the proxy tells.
pub fn is_page_secure(headers: &HeaderMap) -> bool {
    text(headers, "origin").map_or_else(|| has_tls(headers), |page| page.starts_with("https://"))
}
