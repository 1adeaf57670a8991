//! Checks before the first write that the result of a restore fits the quotas. Otherwise it would delete the new keys,
//! and bring back only some of the earlier ones.

use crate::error::CommandError;
use crate::output;
use oarlock_client::wire::{ErrorCode, Quota, quota_of::Of};
use oarlock_client::{Client, Error, KeyValue};

/// A quota of a prefix, and its usage after the changes so far.
struct ForecastQuota {
    prefix: Vec<u8>,
    quota: Quota,
    keys: u64,
    bytes: u64,
}

/// Usage of the quotas after a restore.
pub struct QuotaForecast(Vec<ForecastQuota>);

impl QuotaForecast {
    /// Begins with the present usage. The forecast is empty for a user who may not see quotas.
    pub async fn begin(client: &Client) -> Result<Self, Error> {
        let quotas = match client.quotas().await {
            Err(Error::Rejected { .. }) => Vec::new(),
            listed => listed?,
        };
        let of_prefix = |quota: Quota| {
            let Of::Prefix(prefix) = quota.of.as_ref()?.of.as_ref()? else { return None };
            Some(ForecastQuota {
                prefix: prefix.to_vec(),
                keys: quota.keys_used,
                bytes: quota.bytes_used,
                quota,
            })
        };
        Ok(Self(quotas.into_iter().filter(|quota| !quota.counting).filter_map(of_prefix).collect()))
    }

    /// Counts that the record `now` of a key is replaced by `then`.
    pub fn replace(&mut self, key: &[u8], now: Option<&KeyValue>, then: Option<&KeyValue>) {
        let keys = |record: Option<&KeyValue>| u64::from(record.is_some());
        let bytes =
            |record: Option<&KeyValue>| record.map_or(0, |record| (key.len() + record.value.len()) as u64);
        for forecast in self.0.iter_mut().filter(|forecast| key.starts_with(&forecast.prefix)) {
            // Others may have written since the usage was read.
            forecast.keys = (forecast.keys + keys(then)).saturating_sub(keys(now));
            forecast.bytes = (forecast.bytes + bytes(then)).saturating_sub(bytes(now));
        }
    }

    /// Fails if the restore would raise a usage above its limit.
    pub fn check(&self) -> Result<(), CommandError> {
        for ForecastQuota { prefix, quota, keys, bytes } in &self.0 {
            for (unit, needed, used, limit) in [
                ("keys", *keys, quota.keys_used, quota.keys_max),
                ("bytes", *bytes, quota.bytes_used, quota.bytes_max),
            ] {
                let Some(limit) = limit.filter(|limit| needed > used.max(*limit)) else { continue };
                let message = format!(
                    "the quota of prefix {} allows {limit} {unit}, and the restore needs {needed}; nothing was \
                     changed. Raise it with `oarlock quota set prefix`",
                    output::escaped_line(prefix)
                );
                let code = ErrorCode::Quota;
                return Err(
                    Error::Rejected { code, message, oldest_revision: 0, object: None, pool: None }.into()
                );
            }
        }
        Ok(())
    }
}
