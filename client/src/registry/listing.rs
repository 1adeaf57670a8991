//! Functions that read and change records without a registration or a cache, for operators and tools.

use super::{Health, Instance, Registry, check_name};
use crate::error::{Error, Result};
use crate::txn::{compare, op};
use crate::types::{KeyValue, key, prefix};
use futures::TryStreamExt;
use oarlock_proto::registry::{self as records, PREFIX, parse_key};
use std::collections::BTreeMap;

/// Instance with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Name of the instance.
    pub id: String,
    /// Record of the instance.
    pub record: Instance,
}

impl Registry {
    /// Returns the names of all services that have instances, with the number of instances.
    ///
    /// # Errors
    /// The errors of reading keys.
    pub async fn services(&self) -> Result<BTreeMap<String, usize>> {
        let mut services = BTreeMap::new();
        let mut keys = std::pin::pin!(self.client.range(prefix(PREFIX)).keys_only().stream());
        while let Some(KeyValue { key, .. }) = keys.try_next().await? {
            if let Some((service, _)) = parse_key(&key) {
                *services.entry(service.to_owned()).or_insert(0) += 1;
            }
        }
        Ok(services)
    }

    /// Returns all instances of a service, whatever their health, ordered by name. Unreadable records are left out. To
    /// call a service, use a [`resolver`](Self::resolver).
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid name; the errors of reading keys.
    pub async fn instances(&self, service: &str) -> Result<Vec<Listed>> {
        check_name("service", service)?;
        let records = self.client.range(prefix(records::prefix(service))).stream();
        let listed = |record: KeyValue| async move { Ok(listed(&record.key, &record.value)) };
        records.try_filter_map(listed).try_collect().await
    }

    /// Overrides the health that an instance reports about itself, for example to drain it for maintenance.
    /// The override lasts until `passing` is set, or until the instance registers again. For an instance with
    /// a [`Check::ttl`](super::Check::ttl) it also counts as a report. Returns the previous record, or `None`
    /// if there is no such instance.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names; the errors of reading and writing keys.
    pub async fn impose(
        &self,
        service: &str,
        instance: &str,
        health: Health,
        reason: &str,
    ) -> Result<Option<Instance>> {
        check_name("service", service)?;
        check_name("instance", instance)?;
        let key = records::key(service, instance);
        loop {
            let Some(current) = self.client.get(key.clone()).await? else { return Ok(None) };
            let before: Instance = serde_json::from_slice(&current.value).map_err(|error| {
                let message = format!("the record of {service}/{instance} cannot be read: {error}");
                Error::Invalid { message }
            })?;
            let record = Instance { health, health_reason: reason.to_owned(), ..before.clone() };
            let value = serde_json::to_vec(&record).map_err(|error| Error::Invalid {
                message: format!("the record cannot be written: {error}"),
            })?;
            let outcome = self
                .client
                .txn()
                .when(compare::mod_revision(key.clone()).eq(current.mod_revision))
                .then(op::put_keeping_owner(key.clone(), value))
                .await?;
            if outcome.succeeded {
                return Ok(Some(before));
            }
        }
    }

    /// Removes an instance that any client has registered. Returns whether the instance existed. If a process keeps the
    /// instance registered, its registration ends.
    ///
    /// # Errors
    /// [`Error::Invalid`] for invalid names; the errors of deleting keys.
    pub async fn remove(&self, service: &str, instance: &str) -> Result<bool> {
        check_name("service", service)?;
        check_name("instance", instance)?;
        Ok(self.client.delete(key(records::key(service, instance))).await?.deleted > 0)
    }
}

/// Parses a key and its value; returns `None` if they are not the record of an instance.
pub(super) fn listed(key: &[u8], value: &[u8]) -> Option<Listed> {
    let (_, id) = parse_key(key)?;
    Some(Listed { id: id.to_owned(), record: serde_json::from_slice(value).ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_record_is_not_listed() {
        let good = listed(b"/oarlock/services/web/7", br#"{"address":"a"}"#).expect("a record");
        assert_eq!((good.id.as_str(), good.record.address.as_str()), ("7", "a"));
        assert_eq!(listed(b"/oarlock/services/web/7", b"a:1"), None);
        assert_eq!(listed(b"/oarlock/services/web/7/x", br#"{"address":"a"}"#), None);
    }
}
