//! Tickets: the proof of a login to the console, which the browser keeps in a cookie.
//!
//! The APIs' tokens suit programs, which log in again by themselves: they end within minutes, and only the member that
//! sees their use extends them. A ticket carries the time of its last renewal, so every member judges it alike, also
//! after a restart. It is signed with the cluster's secret, and no API accepts it.
//!
//! Format: `console.`, then in base64 the login's id, the times of the login and of the renewal, the auth revision,
//! the user's name, and the HMAC-SHA256 of these and the cluster's id. Numbers have eight bytes, big-endian.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::shell::handle::Handle;
use oarlock_types::Caller;
use ring::hmac;
use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// Start of each ticket, which no token has.
const START: &str = "console.";
const TAG_BYTES: usize = 32;
/// Time after which a login ends even if it is in use. A longer time to live extends it.
const LIFE_MS: u64 = 24 * 60 * 60 * 1000;
/// Age from which a ticket is renewed, unless its time to live is short.
const RENEWAL_MS: u64 = 60_000;
/// Number of ended logins that a member remembers.
const ENDED_MAX: usize = 100_000;

/// Content of a ticket.
pub struct LoginTicket {
    /// Random number that all tickets of one login share.
    id: u64,
    began_ms: u64,
    renewed_ms: u64,
    proven_at: u64,
    user: String,
}

impl LoginTicket {
    /// The user that the ticket proves. The state refuses it once the user's password has changed.
    pub fn caller(&self) -> Caller {
        Caller::user(self.user.as_str(), self.proven_at)
    }
}

/// Issues and checks tickets.
pub struct LoginTickets {
    handle: Handle,
    ttl_ms: u64,
    /// Ids of the logins that were ended at this member, with the times of their beginning.
    ended: Mutex<HashMap<u64, u64>>,
}

impl LoginTickets {
    /// Creates tickets that expire when they are not renewed for `ttl`.
    pub fn new(handle: Handle, ttl: Duration) -> Self {
        Self { handle, ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX), ended: Mutex::default() }
    }

    /// Issues the first ticket of a login. Returns `None` if the cluster has no secret.
    pub fn issue(&self, caller: &Caller, cluster_id: u64) -> Option<String> {
        let Caller::User(user) = caller else { return None };
        let ticket = LoginTicket {
            id: rand::random(),
            began_ms: now_ms(),
            renewed_ms: now_ms(),
            proven_at: user.proven_at,
            user: user.name.clone(),
        };
        self.encode(&ticket, cluster_id)
    }

    /// Returns the successor of a ticket; `None` while the ticket is new.
    pub fn renew(&self, ticket: LoginTicket, cluster_id: u64) -> Option<String> {
        if now_ms().saturating_sub(ticket.renewed_ms) < RENEWAL_MS.min(self.ttl_ms / 100) {
            return None;
        }
        self.encode(&LoginTicket { renewed_ms: now_ms(), ..ticket }, cluster_id)
    }

    /// Returns the content of a ticket; `None` if the text is no valid ticket, or its login has ended.
    pub fn check(&self, text: &str, cluster_id: u64) -> Option<LoginTicket> {
        let ticket = self.decode(text, cluster_id)?;
        // Members' clocks differ, so a time in the future is valid, too.
        let is_fresh = now_ms().abs_diff(ticket.renewed_ms) <= self.ttl_ms;
        let is_valid = is_fresh && !self.is_old(ticket.began_ms) && !self.ended().contains_key(&ticket.id);
        is_valid.then_some(ticket)
    }

    /// Makes this member refuse all tickets of a login.
    pub fn end(&self, ticket: &LoginTicket) {
        let mut ended = self.ended();
        ended.retain(|_, began_ms| !self.is_old(*began_ms));
        if ended.len() < ENDED_MAX {
            ended.insert(ticket.id, ticket.began_ms);
        }
    }

    fn is_old(&self, began_ms: u64) -> bool {
        now_ms().saturating_sub(began_ms) > LIFE_MS.max(self.ttl_ms)
    }

    fn ended(&self) -> MutexGuard<'_, HashMap<u64, u64>> {
        self.ended.lock().expect("no code panics while it holds the logins")
    }

    /// Returns the key for signatures; `None` while the secret is empty, and so known to everybody.
    fn key(&self) -> Option<hmac::Key> {
        let settings = self.handle.auth();
        (!settings.secret.0.is_empty()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &settings.secret.0))
    }

    fn encode(&self, ticket: &LoginTicket, cluster_id: u64) -> Option<String> {
        let numbers = [ticket.id, ticket.began_ms, ticket.renewed_ms, ticket.proven_at];
        let mut bytes = numbers.map(u64::to_be_bytes).concat();
        bytes.extend_from_slice(ticket.user.as_bytes());
        let tag = hmac::sign(&self.key()?, &signed_bytes(&bytes, cluster_id));
        bytes.extend_from_slice(tag.as_ref());
        Some(format!("{START}{}", URL_SAFE_NO_PAD.encode(bytes)))
    }

    fn decode(&self, text: &str, cluster_id: u64) -> Option<LoginTicket> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(START)?).ok()?;
        let (content, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        hmac::verify(&self.key()?, &signed_bytes(content, cluster_id), tag).ok()?;
        let (id, rest) = content.split_first_chunk::<8>()?;
        let (began_ms, rest) = rest.split_first_chunk::<8>()?;
        let (renewed_ms, rest) = rest.split_first_chunk::<8>()?;
        let (proven_at, user) = rest.split_first_chunk::<8>()?;
        Some(LoginTicket {
            id: u64::from_be_bytes(*id),
            began_ms: u64::from_be_bytes(*began_ms),
            renewed_ms: u64::from_be_bytes(*renewed_ms),
            proven_at: u64::from_be_bytes(*proven_at),
            user: String::from_utf8(user.to_vec()).ok()?,
        })
    }
}

/// Returns the bytes that are signed. Their start keeps the signature from being valid for anything else.
fn signed_bytes(content: &[u8], cluster_id: u64) -> Vec<u8> {
    [b"oarlock console login".as_slice(), &cluster_id.to_be_bytes(), content].concat()
}
