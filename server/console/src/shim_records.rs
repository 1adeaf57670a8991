//! Records of calls at a shim, as `client/replicated/src/shim/records.rs` writes them. The server does not link that
//! crate, so a test settles a call of a real shim to keep the two in step.

use crate::error::PageResult;
use crate::visit::Visit;
use bytes::Bytes;
use oarlock_types::Revision;
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::KeyValue;
use serde_json::Value;

/// Keys of one call.
pub struct ShimCallKeys {
    /// Record of the call: a line of JSON, then the body of the response.
    pub record: Bytes,
    /// Record that lists the call as open.
    pub open: Bytes,
}

impl ShimCallKeys {
    /// Returns the keys of the call with this name, at the shim with this root.
    pub fn new(root: &[u8], call: &[u8]) -> Self {
        Self { record: [root, b"/", call].concat().into(), open: [root, b"/open/", call].concat().into() }
    }

    /// Returns whether the caller may write both keys.
    pub async fn are_writable(&self, visit: &Visit) -> bool {
        visit.may_write(ResourceKind::Key, &self.record).await
            && visit.may_write(ResourceKind::Key, &self.open).await
    }

    /// Reads the call's record, with its first line. `None` if there is no such record.
    pub async fn read(&self, visit: &Visit) -> PageResult<Option<(KeyValue, Value)>> {
        Ok(visit.key_at(&self.record, Revision(0)).await?.and_then(|record| {
            let line = &record.value[..record.value.iter().position(|byte| *byte == b'\n')?];
            let header = serde_json::from_slice(line).ok().filter(Value::is_object)?;
            Some((record, header))
        }))
    }
}

/// Returns whether an operator may settle a call with this first line: no shim is sending it, and it has no response.
pub fn can_be_settled(header: &Value) -> bool {
    matches!(text(header, "state"), "unknown" | "interrupted")
}

/// Returns a text field of a record; empty if it is missing.
pub fn text<'v>(record: &'v Value, field: &str) -> &'v str {
    record[field].as_str().unwrap_or_default()
}
