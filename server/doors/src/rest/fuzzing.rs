//! Fuzz target `rest_urls`: the URLs of the REST API.

use super::keys::{HttpKeyWrite, PUT_PARAMETERS};
use super::lock_token::LockToken;
use super::locks::acquire_options;
use http::{Request, Uri};

/// Checks that no URL causes a panic, and that an accepted write has a condition for each of its parameters.
pub fn check(input: &[u8]) {
    let Ok(uri) = Uri::try_from(input) else { return };
    let query = uri.query().unwrap_or_default().to_owned();
    let (head, ()) = Request::put(uri).body(()).expect("a valid URI").into_parts();

    if let Ok(write) = HttpKeyWrite::parse(&head, PUT_PARAMETERS) {
        let others = usize::from(write.if_revision.is_some()) + usize::from(write.if_absent.is_some());
        assert_eq!(write.guards.len() + others, query.split('&').filter(|pair| !pair.is_empty()).count());
    }
    if let Ok(options) = acquire_options(&head) {
        assert!(!options.ttl.is_zero() && (options.ttl + options.wait).as_secs() <= 48 * 3600);
    }
    if let Some(token) = query.strip_prefix("token=").and_then(LockToken::parse) {
        assert!(token.fencing_token.get() > 0 && token.session.get() > 0);
    }
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let urls = [
        "/v1/kv//a%2Fb?guard=lock:a=7&guard=shard:p/3=9&if_revision=4&if_absent=true",
        "/v1/elections/a?ttl=1m+30s&wait=5&lock_delay=1s&value=%ff&priority=3",
        "/v1/locks/a?token=7-9-0123456789abcdef0123456789abcdef",
    ];
    urls.map(Vec::from).into()
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
