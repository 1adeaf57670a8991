//! export, import: copy the keys below a prefix to a file, and back.
//!
//! The file is one JSON document, so a file that was cut off is never valid. It has one line for each key, in key
//! order, and no revision or time, so it changes only where the keys change:
//!
//! ```text
//! {"oarlock_export": 1, "prefix": "/config/", "keys": [
//! {"key": "/config/limit", "value": "100"},
//! {"key": "/config/seed", "value_base64": "/wA="}
//! ]}
//! ```
//!
//! An import reads the file ([`encoding`], [`parse`]), sorts its keys on disk ([`sort`]), gives them their new names
//! ([`rename`]), and compares them with the cluster's ([`changes`], [`prune`]). Only then does it write.

mod changes;
mod encoding;
pub mod export;
pub mod import;
mod parse;
mod prune;
mod rename;
mod sort;

/// Value of the field `oarlock_export`.
const FORMAT_VERSION: u64 = 1;
/// Maximum length of a key in every cluster.
const KEY_BYTES_MAX: usize = 16 * 1024;
/// Maximum length of a value, whatever `--max-request-bytes` a cluster has.
const VALUE_BYTES_MAX: usize = 10 * 1024 * 1024;
