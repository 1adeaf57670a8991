//! Reports clients with outdated certificates, and tells the other members which of theirs have a new one.

use super::lock;
use oarlock_base::tls::CertificateStore;
use oarlock_base::tls::client_certificates::{ClientHandshake, ClientKey};
use oarlock_base::wall_clock::to_unix_ms;
use oarlock_findings::{ClientCertificateFacts, MemberFacts, TrustFacts};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

/// Number of outdated certificates that a member reports. Members exchange their facts every second.
const REPORTED_MAX: usize = 32;

/// The clients that other members have reported in the last survey.
#[derive(Default)]
pub(super) struct ClientReports(Mutex<BTreeSet<ClientKey>>);

impl ClientReports {
    /// Returns the outdated certificates that expire first, and the current ones of clients that others report.
    pub(super) fn collect(&self, store: &CertificateStore) -> Vec<ClientCertificateFacts> {
        let Some(trust) = store.trust() else { return Vec::new() };
        let reported = lock(&self.0).clone();
        let is_wanted =
            |key: &ClientKey, handshake: &ClientHandshake| handshake.is_outdated() || reported.contains(key);
        let selected = store.clients().select(&trust, SystemTime::now(), is_wanted);

        let (mut outdated, current): (Vec<_>, Vec<_>) =
            selected.into_iter().partition(|(_, handshake)| handshake.is_outdated());
        outdated.sort_by(|a, b| (a.1.until, &a.0).cmp(&(b.1.until, &b.0)));
        outdated.truncate(REPORTED_MAX);
        let facts = |((name, address), handshake): (ClientKey, ClientHandshake)| ClientCertificateFacts {
            name,
            address: address.to_string(),
            shown_ms: to_unix_ms(handshake.time),
            ends_ms: to_unix_ms(handshake.until),
            ends_soon: handshake.ends_soon,
            is_of_old_authority: handshake.is_of_old_authority,
        };
        outdated.into_iter().chain(current).map(facts).collect()
    }

    /// Takes the reports of the other members. A client that has shown them a current certificate is forgotten here.
    pub(super) fn merge<'a>(&self, store: &CertificateStore, others: impl Iterator<Item = &'a MemberFacts>) {
        let mut reported = BTreeSet::new();
        for client in others.flat_map(|facts| &facts.client_certificates) {
            let Ok(address) = client.address.parse() else { continue };
            let key = (client.name.clone(), address);
            if client.ends_soon || client.is_of_old_authority {
                reported.insert(key);
            } else {
                let shown = SystemTime::UNIX_EPOCH + Duration::from_millis(client.shown_ms);
                store.clients().forget_before(&key, shown);
            }
        }
        *lock(&self.0) = reported;
    }
}

/// Returns the CAs and revocations of a port; `None` if it asks for no certificates.
pub(super) fn trust_facts(store: &CertificateStore) -> Option<TrustFacts> {
    let trust = store.trust()?;
    let (since, until) = trust.validity?;
    Some(TrustFacts {
        own_authorities: trust.own_authorities(),
        begins_ms: to_unix_ms(since),
        ends_ms: to_unix_ms(until),
        revoked: trust.revoked.len() as u64,
    })
}
