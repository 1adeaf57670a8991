//! Protection of the console against other web pages. `--cors` does not apply here: no other page may read the
//! console, post to it, or show it in a frame.

use crate::{Console, proxy};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use oarlock_doors::port::origin;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Returns why a request is refused; `None` if it is not.
pub fn refusal(console: &Console, request: &Request) -> Option<String> {
    let headers = request.headers();
    let host = origin::asked(request.uri(), headers);
    let scheme = if proxy::has_tls(headers) { "https" } else { "http" };
    let own_origin = host.as_ref().map(|host| format!("{scheme}://{host}"));
    let is_listed_host = host.is_some_and(|host| {
        let mut listed = console.own_origins.iter().filter_map(|own| own.parse::<Uri>().ok());
        listed.any(|own| own.host().is_some_and(|own| own.eq_ignore_ascii_case(host.host())))
    });
    // After DNS rebinding, the browser takes a foreign page for one of the console's own.
    if !is_listed_host && !console.origins.is_trusted_host(request) {
        return Some(format!(
            "the console is not served under this host name. Use the member's address; or, if the name is yours, \
             start the member with --console-origins={}\n",
            own_origin.as_deref().unwrap_or("ORIGIN")
        ));
    }

    let field =
        |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let advice = match (field("sec-fetch-site"), field("origin")) {
        // Browsers send Sec-Fetch-Site only with TLS, and to their own machine.
        (Some(site), _) if site == "same-origin" || site == "none" => return None,
        (Some(_), _) => String::new(),
        (None, Some(page)) if own_origin.as_ref() == Some(&page) || console.own_origins.contains(&page) => {
            return None;
        }
        (None, Some(page)) => format!(
            ". It came from a page of {page:?}. If that is your proxy for the console, start the member with \
             --console-origins={page}"
        ),
        // Browsers name the origin of each form and of each foreign script's request.
        (None, None) if is_read(request) => return None,
        (None, None) => ". The request has no header Origin; a proxy must pass it on".to_owned(),
    };
    // A link on another page may lead here.
    if is_read(request) && field("sec-fetch-dest").as_deref() == Some("document") {
        return None;
    }
    Some(format!("only the console's own pages may send this request; nothing was done{advice}\n"))
}

fn is_read(request: &Request) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD)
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
