//! Checks before the first write that the result of a restore fits the quotas. Otherwise it would delete the new keys,
//! and bring back only some of the earlier ones.

use crate::commands::bulk_write::is_full_step;
use crate::error::CommandError;
use crate::output;
use crate::text::shell_word;
use oarlock_client::wire::{ErrorCode, quota_of::Of};
use oarlock_client::{Client, Error, KeyValue};

/// Limit of a prefix's quota on keys or bytes, and its usage after the changes so far.
struct ForecastLimit {
    prefix: Vec<u8>,
    unit: QuotaUnit,
    limit: u64,
    needed: u64,
    /// True if some change raises the usage. A quota that is exceeded already permits all others.
    has_growth: bool,
}

#[derive(Clone, Copy)]
enum QuotaUnit {
    Keys,
    Bytes,
}

impl QuotaUnit {
    const fn word(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Bytes => "bytes",
        }
    }

    fn amount_of(self, record: Option<&KeyValue>) -> u64 {
        record.map_or(0, |record| match self {
            Self::Keys => 1,
            Self::Bytes => (record.key.len() + record.value.len()) as u64,
        })
    }
}

/// Usage of the quotas after a restore.
pub struct QuotaForecast {
    /// `None` if the user may not see quotas.
    limits: Option<Vec<ForecastLimit>>,
    /// Number of writes so far.
    writes: usize,
    /// Size of the keys and values that they put.
    bytes: u64,
}

impl QuotaForecast {
    /// Begins with the present usage.
    pub async fn begin(client: &Client) -> Result<Self, Error> {
        let quotas = match client.quotas().await {
            Err(Error::Rejected { .. }) => return Ok(Self { limits: None, writes: 0, bytes: 0 }),
            listed => listed?,
        };
        let mut limits = Vec::new();
        for quota in quotas.into_iter().filter(|quota| !quota.counting) {
            let Some(Of::Prefix(prefix)) = quota.of.and_then(|of| of.of) else { continue };
            for (unit, limit, needed) in [
                (QuotaUnit::Keys, quota.keys_max, quota.keys_used),
                (QuotaUnit::Bytes, quota.bytes_max, quota.bytes_used),
            ] {
                let Some(limit) = limit else { continue };
                limits.push(ForecastLimit {
                    prefix: prefix.to_vec(),
                    unit,
                    limit,
                    needed,
                    has_growth: false,
                });
            }
        }
        Ok(Self { limits: Some(limits), writes: 0, bytes: 0 })
    }

    /// Counts that the record `now` of a key is replaced by `then`.
    pub fn replace(&mut self, key: &[u8], now: Option<&KeyValue>, then: Option<&KeyValue>) {
        self.writes += 1;
        self.bytes += QuotaUnit::Bytes.amount_of(then);
        for forecast in self.limits.iter_mut().flatten().filter(|forecast| key.starts_with(&forecast.prefix))
        {
            let freed = forecast.unit.amount_of(now);
            let added = forecast.unit.amount_of(then);
            // Others may have written since the usage was read.
            forecast.needed = (forecast.needed + added).saturating_sub(freed);
            forecast.has_growth |= added > freed;
        }
    }

    /// Warns if a quota that the user cannot see might stop the restore halfway. One transaction is refused whole, and
    /// deletions are never refused.
    pub fn warn_if_unchecked(&self) {
        let has_several_steps = is_full_step(self.writes, usize::try_from(self.bytes).unwrap_or(usize::MAX));
        if self.limits.is_none() && self.bytes > 0 && has_several_steps {
            eprintln!(
                "warning: you may not see quotas. If the result exceeds one, this restore stops halfway. To find out \
                 first, have a user with the role root run it with --dry-run"
            );
        }
    }

    /// Fails if a quota would refuse a write of the restore.
    pub fn check(&self) -> Result<(), CommandError> {
        let exceeded = self
            .limits
            .iter()
            .flatten()
            .find(|forecast| forecast.has_growth && forecast.needed > forecast.limit);
        let Some(ForecastLimit { prefix, unit, limit, needed, .. }) = exceeded else { return Ok(()) };
        let prefix = shell_word(&output::escaped_line(prefix));
        let unit = unit.word();
        let message = format!(
            "the quota of prefix {prefix} allows {limit} {unit}, and the restore needs {needed}; nothing was changed. \
             To raise it, run: oarlock quota set prefix {prefix} --{unit} {needed}"
        );
        Err(Error::Rejected { code: ErrorCode::Quota, message, oldest_revision: 0, object: None, pool: None }
            .into())
    }
}
