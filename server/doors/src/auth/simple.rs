//! Tokens that are signed with a secret of the cluster. The secret is drawn when authentication is turned on, or later.
//!
//! A token contains the user, the auth revision and the time of its issue, so any member can check it without having
//! heard of it. A token expires when it has not been used for its time to live, and at the end of its lifetime in any
//! case. Members report uses to each other, see `token_exchange`. A token is in use while a call or stream has a clone
//! of its [`Caller`], so nothing else may keep one for long.
//!
//! Format before base64: version 1 in one byte, auth revision, milliseconds since 1970, eight random bytes, and the
//! name; then the HMAC-SHA256 of these and the cluster's id. Numbers are big-endian.

use super::token_cache::TokenCache;
use super::token_uses::ReportedUses;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use oarlock_node::planted_bugs::planted;
use oarlock_state::auth::AuthSettings;
use oarlock_types::Caller;
use ring::hmac;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const VERSION: u8 = 1;
const TAG_BYTES: usize = 32;
/// Maximum number of tokens whose last use is noted. Further tokens expire as if they had never been used.
const NOTED_MAX: usize = 100_000;

/// Longest time between two reports of the uses.
const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Issues and checks simple tokens.
pub struct SimpleTokens {
    ttl_ms: u64,
    lifetime_ms: u64,
    report_interval: Duration,
    seen: Mutex<SeenTokens>,
}

/// Tokens that were checked, with the secret at that time. A new secret ends them all.
struct SeenTokens {
    secret: Bytes,
    tokens: TokenCache<TokenUse>,
    reported: ReportedUses,
}

/// User of a token, with the times of its issue and its last use at this member.
struct TokenUse {
    id: u64,
    caller: Caller,
    issued_ms: u64,
    last_ms: u64,
}

impl TokenUse {
    /// Returns whether a call or stream that began with this token is still open.
    fn has_open_call(&self) -> bool {
        matches!(&self.caller, Caller::User(principal) if Arc::strong_count(principal) > 1)
    }
}

impl SimpleTokens {
    /// Creates tokens that expire when they are not used for `ttl`, and after `lifetime` at the latest.
    pub fn new(ttl: Duration, lifetime: Duration) -> Self {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let report_interval = (ttl / 4).min(REPORT_INTERVAL_MAX);
        // A reported use counts for longer, because the report of the next use may still be due.
        let reported = ReportedUses::new(ms(ttl.saturating_add(report_interval)));
        let seen = SeenTokens { secret: Bytes::new(), tokens: TokenCache::new(NOTED_MAX), reported };
        Self { ttl_ms: ms(ttl), lifetime_ms: ms(lifetime), report_interval, seen: Mutex::new(seen) }
    }

    /// Time after which a token expires even if it is in use.
    pub fn lifetime_ms(&self) -> u64 {
        self.lifetime_ms
    }

    /// Time after which other members need a new report of the uses.
    pub fn report_interval(&self) -> Duration {
        self.report_interval
    }

    /// Issues a token for a user who has proved a password at the auth revision `proven_at`.
    pub fn issue(
        &self,
        name: &str,
        proven_at: u64,
        settings: &AuthSettings,
        cluster_id: u64,
        now_ms: u64,
    ) -> String {
        let random: [u8; 8] = rand::random();
        let mut bytes = vec![VERSION];
        bytes.extend_from_slice(&proven_at.to_be_bytes());
        bytes.extend_from_slice(&now_ms.to_be_bytes());
        bytes.extend_from_slice(&random);
        bytes.extend_from_slice(name.as_bytes());
        let tag = hmac::sign(&key(settings), &signed_bytes(&bytes, cluster_id));
        bytes.extend_from_slice(tag.as_ref());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns the user that the token proves, or `None` if it is not valid or has expired.
    pub fn check(
        &self,
        token: &str,
        settings: &AuthSettings,
        cluster_id: u64,
        now_ms: u64,
    ) -> Option<Caller> {
        let mut seen = self.seen();
        let SeenTokens { secret, tokens, reported } = &mut *seen;
        if *secret != settings.secret.0 {
            *secret = settings.secret.0.clone();
            tokens.clear();
        }

        if let Some(used) = tokens.get_mut(token) {
            if !self.is_valid(used, reported, now_ms) {
                tokens.remove(token);
                return None;
            }
            used.last_ms = now_ms;
            return Some(used.caller.clone());
        }

        let SimpleToken { id, name, proven_at, issued_ms } = decode(token, settings, cluster_id)?;
        let mut first = TokenUse { id, caller: Caller::user(name, proven_at), issued_ms, last_ms: issued_ms };
        if !self.is_valid(&first, reported, now_ms) {
            return None;
        }
        first.last_ms = now_ms;
        let caller = first.caller.clone();
        tokens.insert(token, first, now_ms, |used| self.is_valid(used, reported, now_ms));
        Some(caller)
    }

    /// Encodes the latest uses that this member has seen or learned. Also forgets the tokens that have expired.
    pub fn report_uses(&self, now_ms: u64) -> Bytes {
        let mut seen = self.seen();
        let SeenTokens { tokens, reported, .. } = &mut *seen;
        tokens.retain(|used| {
            if used.has_open_call() {
                used.last_ms = now_ms;
            }
            reported.note(used.id, used.last_ms, now_ms);
            self.is_valid(used, reported, now_ms)
        });
        reported.report(now_ms)
    }

    /// Adds the uses that another member has reported, or this member before its restart.
    pub fn learn_uses(&self, report: &[u8], now_ms: u64) {
        self.seen().reported.merge(report, now_ms);
    }

    fn seen(&self) -> MutexGuard<'_, SeenTokens> {
        self.seen.lock().expect("no code panics while it holds the tokens")
    }

    fn is_valid(&self, used: &TokenUse, reported: &ReportedUses, now_ms: u64) -> bool {
        if now_ms.saturating_sub(used.issued_ms) > self.lifetime_ms && !planted("expired_token_renews") {
            return false;
        }
        self.is_fresh(used.last_ms, now_ms) || used.has_open_call() || reported.is_recent(used.id, now_ms)
    }

    /// Returns true if `at_ms` is no more than the time to live away from now. Members' clocks differ, so a time in the
    /// future is valid, too.
    fn is_fresh(&self, at_ms: u64, now_ms: u64) -> bool {
        at_ms.abs_diff(now_ms) <= self.ttl_ms
    }
}

/// Content of a token.
struct SimpleToken {
    /// The random bytes.
    id: u64,
    name: String,
    proven_at: u64,
    issued_ms: u64,
}

fn decode(token: &str, settings: &AuthSettings, cluster_id: u64) -> Option<SimpleToken> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let (bytes, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
    // An empty secret is known to everybody, so a signature proves nothing.
    if settings.secret.0.is_empty() {
        return None;
    }
    hmac::verify(&key(settings), &signed_bytes(bytes, cluster_id), tag).ok()?;
    let (version, rest) = bytes.split_first()?;
    let (proven_at, rest) = rest.split_first_chunk::<8>()?;
    let (issued_ms, rest) = rest.split_first_chunk::<8>()?;
    let (random, name) = rest.split_first_chunk::<8>()?;
    let name = String::from_utf8(name.to_vec()).ok().filter(|_| *version == VERSION)?;
    Some(SimpleToken {
        id: u64::from_be_bytes(*random),
        name,
        proven_at: u64::from_be_bytes(*proven_at),
        issued_ms: u64::from_be_bytes(*issued_ms),
    })
}

/// Returns the bytes that are signed. They include the cluster's id, because snapshots of earlier releases contain the
/// secret. A cluster that is founded from such a snapshot has another id, and does not accept the old tokens.
pub(super) fn signed_bytes(bytes: &[u8], cluster_id: u64) -> Vec<u8> {
    [b"oarlock token".as_slice(), &cluster_id.to_be_bytes(), bytes].concat()
}

fn key(settings: &AuthSettings) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &settings.secret.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::auth::AuthSecret;

    const TTL_MS: u64 = 300_000;
    const LIFE_MS: u64 = 24 * 60 * 60 * 1000;

    fn settings(secret: &'static str) -> AuthSettings {
        let secret = AuthSecret(Bytes::from_static(secret.as_bytes()));
        AuthSettings { enabled: true, revision: 9, secret, ..AuthSettings::default() }
    }

    fn tokens() -> SimpleTokens {
        SimpleTokens::new(Duration::from_millis(TTL_MS), Duration::from_millis(LIFE_MS))
    }

    #[test]
    fn every_member_knows_a_token_of_its_cluster() {
        let own = settings("secret");
        let token = tokens().issue("alice", 7, &own, 1, 1_000_000);
        let expected = Some(Caller::user("alice", 7));
        assert_eq!(tokens().check(&token, &own, 1, 1_000_001), expected);
        assert_eq!(tokens().check(&token, &own, 2, 1_000_001), None, "another cluster");
        assert_eq!(tokens().check(&token, &settings("other"), 1, 1_000_001), None, "another secret");
        assert_eq!(tokens().check(&token, &settings(""), 1, 1_000_001), None, "no secret");
    }

    #[test]
    fn a_changed_token_proves_nothing() {
        let own = settings("secret");
        let token = tokens().issue("alice", 7, &own, 1, 1_000);
        for at in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).expect("still text");
            assert_eq!(tokens().check(&changed, &own, 1, 1_000), None, "changed at {at}");
        }
        for bad in ["", "x", "root", &token[1..]] {
            assert_eq!(tokens().check(bad, &own, 1, 1_000), None);
        }
    }

    #[test]
    fn a_token_ends_when_it_is_not_used() {
        let (own, member) = (settings("secret"), tokens());
        let begun = 10 * TTL_MS;
        let token = member.issue("alice", 7, &own, 1, begun);
        let check = |now_ms| member.check(&token, &own, 1, now_ms).is_some();
        assert!(check(begun + TTL_MS));
        assert!(check(begun + 2 * TTL_MS));
        assert!(!check(begun + 3 * TTL_MS + 1));
        assert!(!check(begun + 3 * TTL_MS + 2), "it does not come back");
        let stranger = tokens();
        assert_eq!(stranger.check(&token, &own, 1, begun + TTL_MS + 1), None, "never used there");
        assert_eq!(stranger.check(&token, &own, 1, begun - TTL_MS - 1), None, "of the future");
    }

    #[test]
    fn a_busy_token_ends_after_a_day() {
        let (own, member) = (settings("secret"), tokens());
        let begun = 10 * LIFE_MS;
        let token = member.issue("alice", 7, &own, 1, begun);
        let ends = (begun..)
            .step_by(TTL_MS as usize)
            .find(|now_ms| member.check(&token, &own, 1, *now_ms).is_none());
        assert_eq!(ends, Some(begun + LIFE_MS + TTL_MS));
    }

    #[test]
    fn reports_extend_a_token_while_it_is_used_but_not_beyond_its_lifetime() {
        let own = settings("secret");
        let member = tokens();
        let token = member.issue("alice", 7, &own, 1, 0);
        let is_valid_elsewhere = |reported_ms, now_ms| {
            let other = tokens();
            other.learn_uses(&member.report_uses(reported_ms), reported_ms);
            member.learn_uses(&other.report_uses(now_ms), now_ms);
            other.check(&token, &own, 1, now_ms).is_some()
        };

        let _stream = member.check(&token, &own, 1, 0);
        assert!(is_valid_elsewhere(5 * TTL_MS, 6 * TTL_MS + 10_000));
        assert!(!is_valid_elsewhere(7 * TTL_MS, 8 * TTL_MS + 10_001));
        assert!(is_valid_elsewhere(LIFE_MS, LIFE_MS));
        assert!(!is_valid_elsewhere(LIFE_MS, LIFE_MS + 1));
    }

    #[test]
    fn a_new_secret_ends_what_was_seen() {
        let member = tokens();
        let token = member.issue("alice", 7, &settings("old"), 1, 1_000);
        assert!(member.check(&token, &settings("old"), 1, 1_000).is_some());
        assert!(member.check(&token, &settings("new"), 1, 1_000).is_none());
    }
}
