//! Settings of the audit log, which records who did what.

use super::setting_sources::expand_home;
use super::{ConfigError, Settings};
use std::path::PathBuf;

const LOG: &str = "audit-log";
const KEYS: &str = "audit-keys";
const ZNODES: &str = "audit-znodes";
/// Value of `--audit-log` that stands for standard error.
const STANDARD_ERROR: &str = "-";

/// Settings of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auditing {
    /// File of the audit log; `None` for standard error.
    pub file: Option<PathBuf>,
    /// Key prefixes. Reads and writes of matching keys are recorded, too.
    pub keys: Vec<String>,
    /// Prefixes of paths. Reads and writes of matching znodes are recorded, too.
    pub znodes: Vec<String>,
}

impl Auditing {
    pub(super) fn from_settings(settings: &Settings) -> Result<Option<Self>, ConfigError> {
        let Some(log) = settings.audit_log.as_deref() else {
            let what = "needs an audit log; say where it goes, by --audit-log FILE";
            if settings.audit_keys.is_some() {
                return Err(ConfigError::bad(KEYS, what.into()));
            }
            if settings.audit_znodes.is_some() {
                return Err(ConfigError::bad(ZNODES, what.into()));
            }
            return Ok(None);
        };
        if log.trim().is_empty() {
            let what = "is empty; name a file, or - for standard error, or leave it out".into();
            return Err(ConfigError::bad(LOG, what));
        }
        let file = if log == STANDARD_ERROR { None } else { Some(expand_home(log)?) };
        let znodes = prefixes(settings.audit_znodes.as_deref());
        if let Some(prefix) = znodes.iter().find(|prefix| !prefix.is_empty() && !prefix.starts_with('/')) {
            let what = format!("has {prefix:?}, which matches no znode; paths begin with /");
            return Err(ConfigError::bad(ZNODES, what));
        }
        Ok(Some(Self { file, keys: prefixes(settings.audit_keys.as_deref()), znodes }))
    }
}

/// Splits a list of prefixes at its commas, without empty ones. An entirely empty text means one empty prefix,
/// which matches everything.
fn prefixes(text: Option<&str>) -> Vec<String> {
    match text {
        None => Vec::new(),
        Some("") => vec![String::new()],
        Some(text) => text.split(',').filter(|prefix| !prefix.is_empty()).map(str::to_owned).collect(),
    }
}
