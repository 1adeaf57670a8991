//! Settings of the services that a replicated service calls.

use crate::core::{CalledService, CopyHandling};
use http::{HeaderName, Uri};
use oarlock_tls::Tls;
use std::sync::Arc;
use std::time::Duration;

/// Default timeout for one attempt.
const PATIENCE: Duration = Duration::from_secs(60);

/// Settings of a called service, including its handling of repeated calls.
#[derive(Clone, Debug)]
pub struct Backend {
    pub(crate) url: String,
    pub(crate) copies: CopyHandling,
    pub(crate) patience: Duration,
    pub(crate) waits: bool,
    pub(crate) has_title_case: bool,
    /// Header in which the service expects the name of a call, if not in `Idempotency-Key`.
    pub(crate) key_header: Option<HeaderName>,
    /// TLS settings, shared by clones. Two backends are equal only if they share them.
    pub(crate) tls: Option<Arc<Tls>>,
}

impl PartialEq for Backend {
    fn eq(&self, other: &Self) -> bool {
        let parts = |backend: &Self| {
            let Self { url, copies, patience, waits, has_title_case, key_header, tls } = backend.clone();
            (url, copies, patience, waits, has_title_case, key_header, tls.map(|tls| Arc::as_ptr(&tls)))
        };
        parts(self) == parts(other)
    }
}

impl Eq for Backend {}

impl Backend {
    /// Describes a service behind a shim, which forwards each call once and stores the response. If there is no shim at
    /// this address, that is reported to operators, and the service is treated as [`plain`](Self::plain).
    pub fn shim(url: impl Into<String>) -> Self {
        Self::new(url, CopyHandling::Shim)
    }

    /// Describes a service that supports `Idempotency-Key`: it responds to a repeated call as it did before, and does
    /// not execute it again. If it responds with status 425, 429, 502, 503 or 504, or to a repeated call with 409, the
    /// call is sent again until there is another response.
    pub fn idempotent(url: impl Into<String>) -> Self {
        Self::new(url, CopyHandling::Recognised)
    }

    /// Describes a service that executes each copy of a call. If the response is lost, or has status 502 or
    /// 504, the outcome of the call is [`Unknown`](crate::context::NoAnswer::Unknown).
    pub fn plain(url: impl Into<String>) -> Self {
        Self::new(url, CopyHandling::Anew)
    }

    fn new(url: impl Into<String>, copies: CopyHandling) -> Self {
        let url = url.into().trim_end_matches('/').to_owned();
        Self {
            url,
            copies,
            patience: PATIENCE,
            waits: false,
            has_title_case: false,
            key_header: None,
            tls: None,
        }
    }

    /// Sets the timeout for one attempt to call the service. Default: a minute.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Makes a request wait if the outcome of a call is unknown. An operator must then find out the outcome and enter
    /// it, and the request continues with the true response. Later requests with the same key wait, too. Default: the
    /// handler gets the error [`Unknown`](crate::context::NoAnswer::Unknown).
    ///
    /// Operators enter the outcome at the shim, or, if there is no shim, by
    /// [`ServiceOperator::settle`](crate::operator::ServiceOperator::settle).
    pub fn wait_if_unknown(mut self) -> Self {
        self.waits = true;
        self
    }

    /// Sets the trusted CAs and the client certificate for `https://…`. Default: the CAs that the operating system
    /// trusts, and no client certificate.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(Arc::new(tls));
        self
    }

    /// Sends header names in title case (`X-Request-Id`), for services that do not accept lower case (`x-request-id`).
    pub fn title_case_headers(mut self) -> Self {
        self.has_title_case = true;
        self
    }

    /// Sets the header in which this service expects the key of a call, for example `PayPal-Request-Id`. Default:
    /// `Idempotency-Key`.
    pub fn key_header(mut self, name: HeaderName) -> Self {
        self.key_header = Some(name);
        self
    }

    /// Returns the settings that the protocol needs.
    pub(crate) fn called(&self) -> CalledService {
        CalledService { copies: self.copies, waits: self.waits }
    }

    pub(crate) fn is_shim(&self) -> bool {
        self.copies == CopyHandling::Shim
    }

    /// Checks the address and the certificates.
    ///
    /// # Errors
    /// A message that describes the mistake. `name` is the name by which handlers call the service.
    pub fn check(&self, name: &str) -> Result<(), String> {
        let uri: Option<Uri> = self.url.parse().ok();
        let is_http = uri.is_some_and(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(|host| !host.is_empty())
        });
        if !is_http {
            return Err(format!(
                "the backend {name:?} needs an address like http://127.0.0.1:8080 or https://bank.example, not {:?}",
                shown(&self.url)
            ));
        }
        let usable = self.tls.as_ref().map_or(Ok(()), |tls| tls.check());
        usable.map_err(|error| format!("the backend {name:?}: {error}"))
    }
}

/// Returns an address for messages, without the password.
pub(crate) fn shown(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    format!("{scheme}://{host}{path}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_scheme_or_host_is_refused_by_name() {
        for right in ["http://h:1/", "https://h", "https://[::1]:8443/api"] {
            assert_eq!(Backend::shim(right).check("bank"), Ok(()));
        }
        for wrong in ["h:1", "ftp://h", "http:///x", ""] {
            assert!(Backend::shim(wrong).check("bank").is_err_and(|why| why.contains("bank")), "{wrong}");
        }
        let tls = Backend::plain("https://h").tls(Tls::new().authorities("/nowhere/ca.crt"));
        assert!(tls.check("bank").is_err_and(|why| why.contains("/nowhere/ca.crt")));
        assert_eq!(tls.clone(), tls);
        assert_eq!(shown("https://user:p@ss@bank:1/a@b"), "https://bank:1/a@b");
    }
}
