//! Cache of tokens that were checked, with a limit for their number.

use std::collections::HashMap;

/// Minimum time between two searches for expired tokens in a full cache. Each search looks at all tokens while other
/// requests wait for the cache.
const SEARCH_INTERVAL_MS: u64 = 1_000;

/// Tokens with what is known of them. When the cache is full, expired tokens are forgotten. If there are none, new
/// tokens are not added.
pub struct TokenCache<T> {
    tokens: HashMap<String, T>,
    tokens_max: usize,
    /// Time of the last search for expired tokens.
    searched_ms: u64,
}

impl<T> TokenCache<T> {
    /// Creates an empty cache for at most `tokens_max` tokens.
    pub fn new(tokens_max: usize) -> Self {
        Self { tokens: HashMap::new(), tokens_max, searched_ms: 0 }
    }

    /// Returns what is known of a token.
    pub fn get_mut(&mut self, token: &str) -> Option<&mut T> {
        self.tokens.get_mut(token)
    }

    /// Adds a token if there is space, or if the last search for expired tokens was long enough ago and finds some.
    pub fn insert(&mut self, token: &str, known: T, now_ms: u64, is_live: impl Fn(&T) -> bool) {
        // If the clock was set back, the last search may lie in the future.
        if self.tokens.len() >= self.tokens_max && now_ms.abs_diff(self.searched_ms) >= SEARCH_INTERVAL_MS {
            self.searched_ms = now_ms;
            self.tokens.retain(|_, known| is_live(known));
        }
        if self.tokens.len() < self.tokens_max {
            self.tokens.insert(token.to_owned(), known);
        }
    }

    /// Forgets a token.
    pub fn remove(&mut self, token: &str) {
        self.tokens.remove(token);
    }

    /// Keeps only the tokens for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        self.tokens.retain(|_, known| keep(known));
    }

    /// Forgets all tokens.
    pub fn clear(&mut self) {
        self.tokens.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_full_cache_is_searched_only_now_and_then() {
        let (mut cache, begun, looked_at) = (TokenCache::new(2), 1_000_000, Cell::new(0));
        // Each token is known by the time at which it expires.
        let mut add = |token: &str, expires_ms: u64, now_ms: u64| {
            cache.insert(token, expires_ms, now_ms, |expires_ms| {
                looked_at.set(looked_at.get() + 1);
                now_ms < *expires_ms
            });
            (cache.get_mut(token).is_some(), looked_at.take())
        };
        assert_eq!(add("a", begun + 1, begun), (true, 0));
        assert_eq!(add("b", u64::MAX, begun), (true, 0));
        assert_eq!(add("c", u64::MAX, begun), (false, 2), "all are in use");
        for later in 0..SEARCH_INTERVAL_MS {
            assert_eq!(add("c", u64::MAX, begun + later), (false, 0), "searched again after {later} ms");
        }
        assert_eq!(add("c", u64::MAX, begun + SEARCH_INTERVAL_MS), (true, 2), "one has expired");
    }
}
