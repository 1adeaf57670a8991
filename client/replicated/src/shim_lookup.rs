//! Finds out whether there is a shim in front of a service that is configured with one.
//!
//! This matters because, without a shim, a repeated call is executed again. Shims mark their responses to calls. Shims
//! of release 0.2.0 do not, but every shim itself responds to an acknowledgement, even for a call that was never made.
//! So the lookup sends such an acknowledgement, which has no effect on a service without a shim.

use crate::backend::Backend;
use crate::call::{CallId, SHIM_VERSION};
use crate::caller::{AcknowledgeError, HttpCaller, is_marked};
use crate::core::runtime::SendOutcome;
use http::HeaderMap;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time for which a result without marks is cached. A shim may be started or bypassed later.
const CACHE_TIME: Duration = Duration::from_secs(10);

/// Number of connections that may break before a response. A dying shim breaks one or two. Some services close the
/// connection for any request that they do not know.
const BROKEN_MAX: u32 = 3;

/// Cached result of the lookup for one service.
#[derive(Default)]
pub(crate) struct ShimLookup {
    found: Mutex<Option<KnownShim>>,
    /// Number of connections that broke since the last response.
    broken: AtomicU32,
}

#[derive(Clone, Copy)]
struct KnownShim {
    has_shim: bool,
    at: Instant,
    /// True if the last response had a mark.
    is_marked: bool,
}

impl ShimLookup {
    fn get(&self) -> Option<KnownShim> {
        *self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, found: KnownShim) -> Option<KnownShim> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner).replace(found)
    }

    /// Records whether a response to a call had a mark.
    pub(crate) fn note_response(&self, is_marked: bool) {
        let Some(found) = self.get() else { return };
        let at = if found.is_marked && !is_marked { Instant::now().checked_sub(CACHE_TIME) } else { None };
        self.set(KnownShim { has_shim: found.has_shim || is_marked, at: at.unwrap_or(found.at), is_marked });
    }

    /// Returns whether there is a shim, from the cache or by a request. Calls `tell` when the shim is missing, and when
    /// it is there again.
    ///
    /// # Errors
    /// A message if the address does not respond, or only a proxy does, so that the result is unknown.
    pub(crate) async fn has_shim(
        &self,
        caller: &HttpCaller,
        backend: &Backend,
        service: &str,
        tell: impl FnOnce(bool),
    ) -> Result<bool, String> {
        let known = self.get();
        if let Some(found) = known.filter(|found| found.is_marked || found.at.elapsed() < CACHE_TIME) {
            return Ok(found.has_shim);
        }
        // The acknowledgement is for a call that no service makes. It is sent without a token, so that another server
        // does not learn the token. A shim then refuses the request, which is enough to recognise it.
        let request = format!("{:032x}", rand::random::<u128>());
        let id = CallId { service: service.to_owned(), key: "is-there-a-shim".to_owned(), request, step: 0 };
        let headers = match caller.acknowledge(backend, &id, false, None).await {
            Ok(headers) => headers,
            // The shim behind the proxy may be down, however often the proxy says this.
            Err(AcknowledgeError::Proxy(why)) => return Err(why),
            Err(AcknowledgeError::Send(outcome)) => match outcome {
                SendOutcome::TooLarge(_) => HeaderMap::new(),
                SendOutcome::Broken(_) if self.broken.fetch_add(1, Relaxed) + 1 >= BROKEN_MAX => {
                    HeaderMap::new()
                }
                SendOutcome::Unreached(why) | SendOutcome::Broken(why) | SendOutcome::Misconfigured(why) => {
                    return Err(why);
                }
                other => return Err(format!("{other:?}")),
            },
        };

        self.broken.store(0, Relaxed);
        let has_shim = is_marked(&headers);
        let is_marked = headers.contains_key(SHIM_VERSION);
        if has_shim != known.is_none_or(|known| known.has_shim) {
            tell(has_shim);
        }
        self.set(KnownShim { has_shim, at: Instant::now(), is_marked });
        Ok(has_shim)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Responds to each connection with the next of these texts, and closes it.
    async fn serve(answers: &'static [&'static str]) -> Backend {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it listens"));
        tokio::spawn(async move {
            for answer in answers {
                let (mut socket, _) = listener.accept().await.expect("it listens");
                let _ = socket.read(&mut [0; 1024]).await;
                let _ = socket.write_all(answer.as_bytes()).await;
            }
        });
        Backend::shim(url)
    }

    async fn look(lookup: &ShimLookup, backend: &Backend) -> Result<bool, String> {
        lookup.has_shim(&HttpCaller::of(backend), backend, "shop", |_| ()).await
    }

    #[tokio::test]
    async fn shims_of_both_releases_are_known_and_others_are_none() {
        for (answer, has_shim) in [
            ("HTTP/1.1 404 Not Found\r\noarlock-shim: refused\r\ncontent-length: 0\r\n\r\n", true),
            ("HTTP/1.1 404 Not Found\r\noarlock-shim-version: 1\r\ncontent-length: 0\r\n\r\n", true),
            ("HTTP/1.0 501 Unsupported method ('DELETE')\r\n\r\n", false),
        ] {
            let backend = serve(Box::leak(Box::new([answer]))).await;
            let lookup = ShimLookup::default();
            assert_eq!(look(&lookup, &backend).await, Ok(has_shim), "{answer}");
            assert_eq!(look(&lookup, &backend).await, Ok(has_shim), "it is not asked again at once");
        }
    }

    #[tokio::test]
    async fn a_service_that_breaks_off_is_no_shim() {
        let (backend, lookup) = (serve(&["", "", ""]).await, ShimLookup::default());
        assert!(look(&lookup, &backend).await.is_err() && look(&lookup, &backend).await.is_err());
        assert_eq!(look(&lookup, &backend).await, Ok(false));
    }

    #[tokio::test]
    async fn the_errors_of_a_proxy_say_nothing_about_the_shim() {
        let backend = serve(&[
            "HTTP/1.0 502 Bad Gateway\r\n\r\n",
            "HTTP/1.0 503 Service Unavailable\r\n\r\n",
            "HTTP/1.0 504 Gateway Timeout\r\n\r\n",
            "HTTP/1.0 503 Service Unavailable\r\noarlock-shim: again\r\n\r\n",
        ])
        .await;
        let lookup = ShimLookup::default();
        for _ in 0..BROKEN_MAX {
            assert!(look(&lookup, &backend).await.is_err_and(|why| why.contains("proxy")));
        }
        assert_eq!(look(&lookup, &backend).await, Ok(true));
    }

    #[tokio::test]
    async fn an_answer_without_the_mark_leads_to_another_look() {
        const MARKED: &str = "HTTP/1.1 404 Not Found\r\noarlock-shim-version: 1\r\ncontent-length: 0\r\n\r\n";
        let (backend, lookup) = (serve(&[MARKED, "HTTP/1.0 501 No\r\n\r\n"]).await, ShimLookup::default());
        assert_eq!(look(&lookup, &backend).await, Ok(true));
        lookup.note_response(true);
        assert_eq!(look(&lookup, &backend).await, Ok(true));
        // Simulates a load balancer that has bypassed the shim.
        lookup.note_response(false);
        assert_eq!(look(&lookup, &backend).await, Ok(false));
    }
}
