//! Remembers the certificate that each client has shown last, for the findings about clients' certificates.
//!
//! A client is a name at an address. Its latest handshake counts, also one with another member. So a renewed file ends
//! a finding with the next connection, while older connections stay open until their certificate expires.

use super::trust::TrustSummary;
use oarlock_tls::facts::Facts;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

/// Remaining validity below which a certificate ends soon, as in the finding `certificate-ends`.
const SOON: Duration = Duration::from_secs(14 * 86_400);
/// Divisor of a short lifetime that replaces [`SOON`].
const LAST_PART: u32 = 4;
/// Lifetime up to which a program is assumed to renew a certificate. Connections of healthy clients outlive those.
const AUTOMATIC_LIFETIME: Duration = Duration::from_secs(7 * 86_400);
/// Time for which a client is remembered without a connection. It covers a daily job.
const KEPT: Duration = Duration::from_secs(25 * 3600);
/// The same for clients with current certificates, while half of the room is used. Within this time, the other members
/// learn that the client has a new certificate.
const KEPT_IF_CROWDED: Duration = Duration::from_secs(60);
/// Number of clients above which further ones are not remembered.
const CLIENTS_MAX: usize = 20_000;

/// The common name in a client's certificate, and the client's address.
pub type ClientKey = (String, IpAddr);

/// The latest handshake of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientHandshake {
    /// Time of the handshake.
    pub time: SystemTime,
    /// Expiry of the certificate.
    pub until: SystemTime,
    /// True if the client has used the certificate shortly before its expiry.
    pub ends_soon: bool,
    /// True if the certificate is of a CA that is being replaced.
    pub is_of_old_authority: bool,
}

impl ClientHandshake {
    /// Returns whether the client needs a new certificate.
    pub fn is_outdated(&self) -> bool {
        self.ends_soon || self.is_of_old_authority
    }
}

/// Keeps a client in [`ClientCertificates`] while its connection is open.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionGuard(Arc<()>);

#[derive(Debug)]
struct KnownClient {
    handshake_time: SystemTime,
    since: SystemTime,
    until: SystemTime,
    serial: Vec<u8>,
    /// Name of the CA, if `oarlock certs` has made it.
    authority: Option<String>,
    /// Last time at which the client had a connection.
    connected: SystemTime,
    connections: ConnectionGuard,
}

impl KnownClient {
    fn handshake(&self, trust: &TrustSummary) -> ClientHandshake {
        let lifetime = self.until.duration_since(self.since).unwrap_or_default();
        let used = if lifetime > AUTOMATIC_LIFETIME { self.connected } else { self.handshake_time };
        ClientHandshake {
            time: self.handshake_time,
            until: self.until,
            ends_soon: used + SOON.min(lifetime / LAST_PART) > self.until,
            is_of_old_authority: self.authority.as_ref().is_some_and(|name| trust.is_old_authority(name)),
        }
    }
}

/// The clients of one port.
#[derive(Debug, Default)]
pub struct ClientCertificates(Mutex<HashMap<ClientKey, KnownClient>>);

impl ClientCertificates {
    /// Records a handshake. `authority` is the name of the certificate's CA.
    pub(super) fn record(
        &self,
        facts: &Facts,
        authority: Option<String>,
        address: IpAddr,
        now: SystemTime,
    ) -> ConnectionGuard {
        let key = (facts.common_name.as_ref().unwrap_or(&facts.subject).clone(), address);
        let mut clients = self.lock();
        let connections = match clients.get(&key) {
            Some(known) if known.serial == facts.serial => known.connections.clone(),
            None if clients.len() >= CLIENTS_MAX => return ConnectionGuard::default(),
            _ => ConnectionGuard::default(),
        };
        let client = KnownClient {
            handshake_time: now,
            since: facts.since,
            until: facts.until,
            serial: facts.serial.clone(),
            authority,
            connected: now,
            connections: connections.clone(),
        };
        clients.insert(key, client);
        connections
    }

    /// Returns the handshakes that `is_wanted` accepts, and forgets clients that have left or are revoked. Call it
    /// about once a second.
    pub fn select(
        &self,
        trust: &TrustSummary,
        now: SystemTime,
        is_wanted: impl Fn(&ClientKey, &ClientHandshake) -> bool,
    ) -> Vec<(ClientKey, ClientHandshake)> {
        let mut selected = Vec::new();
        let mut clients = self.lock();
        let is_crowded = clients.len() > CLIENTS_MAX / 2;
        clients.retain(|key, client| {
            if Arc::strong_count(&client.connections.0) > 1 {
                client.connected = now;
            }
            let handshake = client.handshake(trust);
            let kept = if is_crowded && !handshake.is_outdated() { KEPT_IF_CROWDED } else { KEPT };
            let stays = now <= client.connected + kept && !trust.revoked.contains(&client.serial);
            if stays && is_wanted(key, &handshake) {
                selected.push((key.clone(), handshake));
            }
            stays
        });
        selected
    }

    /// Forgets a client, unless it has had a handshake here since `time`.
    pub fn forget_before(&self, key: &ClientKey, time: SystemTime) {
        let mut clients = self.lock();
        if clients.get(key).is_some_and(|client| client.handshake_time < time) {
            clients.remove(key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ClientKey, KnownClient>> {
        self.0.lock().expect("no code panics while it holds the clients")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn day(number: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400)
    }

    fn connect(clients: &ClientCertificates, validity: [u64; 2], today: u64) -> ConnectionGuard {
        let facts = Facts {
            common_name: Some("app".into()),
            subject: String::new(),
            names: Vec::new(),
            since: day(validity[0]),
            until: day(validity[1]),
            is_authority: false,
            serial: validity[1].to_be_bytes().into(),
        };
        clients.record(&facts, None, ADDRESS, day(today))
    }

    fn is_reported(clients: &ClientCertificates, today: u64) -> bool {
        !clients
            .select(&TrustSummary::default(), day(today), |_, handshake| handshake.is_outdated())
            .is_empty()
    }

    #[test]
    fn a_connected_client_is_reported_until_it_shows_a_new_certificate() {
        let clients = ClientCertificates::default();
        let _open = connect(&clients, [0, 365], 1);
        assert!(!is_reported(&clients, 351) && is_reported(&clients, 352));
        drop(connect(&clients, [352, 717], 352));
        assert!(!is_reported(&clients, 352));
    }

    #[test]
    fn a_daily_job_is_remembered_until_another_member_sees_it() {
        let clients = ClientCertificates::default();
        drop(connect(&clients, [0, 365], 360));
        clients.forget_before(&("app".into(), ADDRESS), day(360));
        assert!(is_reported(&clients, 361) && !is_reported(&clients, 362));

        drop(connect(&clients, [0, 365], 362));
        clients.forget_before(&("app".into(), ADDRESS), day(363));
        assert!(!is_reported(&clients, 363));
    }

    #[test]
    fn a_revoked_client_needs_no_new_certificate() {
        let clients = ClientCertificates::default();
        drop(connect(&clients, [0, 365], 360));
        let mut trust = TrustSummary::default();
        trust.revoked.insert(365_u64.to_be_bytes().into());
        assert_eq!(clients.select(&trust, day(360), |_, _| true), []);
    }

    #[test]
    fn a_short_certificate_counts_only_in_a_handshake() {
        let clients = ClientCertificates::default();
        let _open = connect(&clients, [0, 7], 1);
        assert!(!is_reported(&clients, 6));
        drop(connect(&clients, [0, 7], 6));
        assert!(is_reported(&clients, 6));
    }
}
