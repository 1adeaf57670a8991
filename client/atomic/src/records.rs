//! Records in Oarlock, below the root of an application. They are JSON, except for the payloads of deliveries, which
//! are stored unchanged. Releases ignore fields that later releases have added.
//!
//! ```text
//! domain                           id of the root's domain, id of the cluster, settings
//! coordinators/{name}              owned by a session; its create revision is the coordinator's epoch
//! resources/{name}                 kind and address of a resource, without credentials
//! epochs/{epoch}                   databases that the epoch's coordinator uses: only they can have its receipts
//! decisions/{epoch}/{n}            commit or abort, branches, deciding process; never changes
//! deliveries/{name}/{epoch}/{n}    payload for a follower, until it confirms
//! damage/{epoch}/{n}/{name}        damage of a branch: forced, missing or mismatched
//! compared/{name}                  time of the last comparison of a resource's receipts
//! in-doubt/{session}               owned by a resolver's session: its branches in doubt
//! ```

use crate::id::{BranchName, Domain, TxId};
use crate::resource::Decision;
use crate::settings::Settings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Record `compared/{name}`: the time at which the last comparison of a resource's receipts began. It ensures that only
/// one process at a time compares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ComparedRecord {
    /// Microseconds since 1970.
    pub(crate) at: u64,
}

/// Keys of all records below a root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransactionKeys {
    root: String,
}

/// Record `domain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DomainRecord {
    #[serde(with = "text")]
    pub(crate) id: Domain,
    /// Id of the cluster that has all decisions. A copy of the cluster, or a cluster that was restored from a backup,
    /// has another id.
    pub(crate) cluster: String,
    #[serde(default)]
    pub(crate) settings: Settings,
    /// Time in microseconds since 1970. Receipts of transactions before it may be purged, even if `keep` is longer now.
    #[serde(default)]
    pub(crate) purged_before: u64,
}

/// Record `coordinators/{name}`. When it changes, aborts that are based on older reads start over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CoordinatorRecord {
    /// Number of decisions that the coordinator has forgotten.
    #[serde(default)]
    pub(crate) forgotten: u64,
}

/// Record `resources/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ResourceRecord {
    /// Kind and address of the resource.
    pub(crate) address: String,
    /// True if the resource is a follower. Followers cannot prepare, and are not asked for receipts.
    #[serde(default)]
    pub(crate) follows: bool,
}

/// Record `epochs/{epoch}`. Coordinators of release 0.2.0 do not write it. Without it, all databases of the root may
/// have taken part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EpochRecord {
    /// Resources that vote.
    pub(crate) resources: Vec<String>,
    /// Time at which the epoch was first seen to be over, in microseconds since 1970; 0 before that.
    #[serde(default)]
    pub(crate) ended: u64,
}

/// Record `decisions/{epoch}/{n}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DecisionRecord {
    pub(crate) decision: Decision,
    /// Resources that voted. Empty in an abort that another process than the coordinator has written.
    #[serde(default)]
    pub(crate) branches: Vec<String>,
    /// Followers with a delivery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) followers: Vec<String>,
    /// Process that made the decision.
    #[serde(default)]
    pub(crate) by: String,
}

/// Record `damage/{epoch}/{n}/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DamageRecord {
    pub(crate) what: String,
    /// Microseconds since 1970.
    pub(crate) at: u64,
    /// True if an operator has acknowledged the damage. The record stays as long as the damage could be found again.
    #[serde(default)]
    pub(crate) acknowledged: bool,
}

/// Record `in-doubt/{session}`. It is only for operators; the protocol never reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InDoubtRecord {
    /// Number of branches in doubt; 0 unless one of them has been so for some seconds.
    pub(crate) branches: u64,
    /// Time since which the oldest has been in doubt, in microseconds since 1970.
    pub(crate) since: u64,
    /// Number of databases that did not answer. Their branches are not counted.
    pub(crate) unreachable: u64,
    /// Names of those databases. Release 0.4 writes and reads only their number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unreachable_names: Vec<String>,
}

impl TransactionKeys {
    pub(crate) fn new(root: impl Into<String>) -> Self {
        Self { root: root.into().trim_end_matches('/').to_owned() }
    }

    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    pub(crate) fn domain(&self) -> String {
        self.of("domain")
    }

    pub(crate) fn coordinators(&self) -> String {
        self.of("coordinators/")
    }

    pub(crate) fn coordinator(&self, name: &str) -> String {
        self.of(&format!("coordinators/{name}"))
    }

    pub(crate) fn resources(&self) -> String {
        self.of("resources/")
    }

    pub(crate) fn resource(&self, name: &str) -> String {
        self.of(&format!("resources/{name}"))
    }

    pub(crate) fn epochs(&self) -> String {
        self.of("epochs/")
    }

    pub(crate) fn epoch(&self, epoch: u64) -> String {
        self.of(&format!("epochs/{epoch}"))
    }

    pub(crate) fn decisions(&self) -> String {
        self.of("decisions/")
    }

    /// Returns the prefix of all decisions of an epoch.
    pub(crate) fn decisions_of(&self, epoch: u64) -> String {
        self.of(&format!("decisions/{epoch}/"))
    }

    /// Returns the key of a decision. Until the year 2286, numbers have sixteen digits, so that keys and numbers have
    /// the same order.
    pub(crate) fn decision(&self, tx: TxId) -> String {
        self.of(&format!("decisions/{}/{:016}", tx.epoch, tx.number))
    }

    /// Returns the prefix of all deliveries to a follower.
    pub(crate) fn deliveries_to(&self, follower: &str) -> String {
        self.of(&format!("deliveries/{follower}/"))
    }

    pub(crate) fn delivery(&self, branch: &BranchName) -> String {
        let BranchName { tx, resource } = branch;
        self.of(&format!("deliveries/{resource}/{}/{:016}", tx.epoch, tx.number))
    }

    pub(crate) fn compared(&self, resource: &str) -> String {
        self.of(&format!("compared/{resource}"))
    }

    pub(crate) fn all_damage(&self) -> String {
        self.of("damage/")
    }

    pub(crate) fn damage(&self, branch: &BranchName) -> String {
        let BranchName { tx, resource } = branch;
        self.of(&format!("damage/{}/{:016}/{resource}", tx.epoch, tx.number))
    }

    pub(crate) fn in_doubt(&self, session: u64) -> String {
        self.of(&format!("in-doubt/{session}"))
    }

    fn of(&self, rest: &str) -> String {
        format!("{}/{rest}", self.root)
    }
}

/// Parses the transaction in `{epoch}/{n}`.
pub(crate) fn tx(domain: Domain, rest: &str) -> Option<TxId> {
    let (epoch, number) = rest.split_once('/')?;
    Some(TxId { domain, epoch: epoch.parse().ok()?, number: number.parse().ok()? })
}

/// Parses the branch in `{epoch}/{n}/{name}`.
pub(crate) fn branch(domain: Domain, rest: &str) -> Option<BranchName> {
    let (rest, resource) = rest.rsplit_once('/')?;
    Some(tx(domain, rest)?.branch(resource))
}

/// Formats a cluster's id.
pub(crate) fn cluster_name(id: u64) -> String {
    format!("{id:016x}")
}

/// Encodes a record.
pub(crate) fn write<T: Serialize>(record: &T) -> Vec<u8> {
    serde_json::to_vec(record).expect("a record has only text for keys")
}

/// Decodes the record under `key`.
///
/// # Errors
/// [`crate::Error::Invalid`] if the value is not such a record.
pub(crate) fn read<T: DeserializeOwned>(key: &str, value: &[u8]) -> Result<T, crate::Error> {
    let invalid =
        |error| crate::Error::Invalid { message: format!("{key} holds no record of this: {error}") };
    serde_json::from_slice(value).map_err(invalid)
}

/// Serde functions for ids, which are stored as text.
mod text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use std::fmt::Display;
    use std::str::FromStr;

    pub(super) fn serialize<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TX: TxId = TxId { domain: Domain(7), epoch: 12, number: 1_797_750_000_000_000 };

    #[test]
    fn a_key_says_whose_it_is() {
        let keys = TransactionKeys::new("/atomic/shop/");
        assert_eq!(keys.decision(TX), "/atomic/shop/decisions/12/1797750000000000");
        let rest = |key: String, part: String| key.strip_prefix(&part).expect("a part of it").to_owned();
        assert_eq!(tx(TX.domain, &rest(keys.decision(TX), keys.decisions())), Some(TX));
        let bank = TX.branch("bank");
        assert_eq!(branch(TX.domain, &rest(keys.damage(&bank), keys.all_damage())), Some(bank.clone()));
        assert_eq!(tx(TX.domain, &rest(keys.delivery(&bank), keys.deliveries_to("bank"))), Some(TX));
        assert_eq!(tx(TX.domain, "12"), None);
    }

    #[test]
    fn records_of_other_releases_can_be_read() {
        let later = br#"{"decision": "commit", "branches": ["bank"], "by": "a", "colour": "red"}"#;
        let record: DecisionRecord = read("k", later).expect("unknown fields are left alone");
        assert_eq!(record.branches, ["bank"]);
        let earlier = br#"{"id": "0000000000000007", "cluster": "00000000000000ab"}"#;
        let record: DomainRecord = read("k", earlier).expect("missing fields have defaults");
        assert_eq!((record.id, record.settings), (TX.domain, Settings::default()));
        assert!(
            read::<DomainRecord>("k", b"hello").expect_err("no record").to_string().starts_with("k holds")
        );
    }
}
