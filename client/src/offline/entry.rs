//! Queue items that an outbox puts: a line with an id, and then the body.

use super::OfflineError;
use bytes::Bytes;

/// Start of the first line.
const MARKER: &str = "oarlock-offline ";
const NAME_BYTES_MAX: usize = 128;

/// Queue item that came from an outbox. Its first line is `oarlock-offline ID`, and the rest is the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineEntry {
    /// Id of the outbox and name of the entry. Unlike the item's id, it stays the same if the entry is sent again after
    /// a failover.
    pub id: String,
    /// Content that the program wrote.
    pub body: Bytes,
}

impl OfflineEntry {
    /// Splits an item's content. Returns `None` if the item did not come from an outbox.
    pub fn parse(item: &Bytes) -> Option<Self> {
        let rest = item.strip_prefix(MARKER.as_bytes())?;
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        let id = std::str::from_utf8(&rest[..end]).ok()?.to_owned();
        Some(Self { id, body: item.slice(MARKER.len() + end + 1..) })
    }
}

/// Returns the content of the item for an entry.
pub(super) fn encode(outbox: u64, name: &str, body: &[u8]) -> Result<Bytes, OfflineError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message = format!("a name has 1 to {NAME_BYTES_MAX} visible ASCII characters, unlike {name:?}");
        return Err(OfflineError::Invalid(message));
    }
    Ok([format!("{MARKER}{outbox:016x}/{name}\n").as_bytes(), body].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_body_comes_back_and_no_name_ends_the_line() {
        for body in [&b""[..], b"\n", b"oarlock-offline x\ny", b"\xff\0\r\n"] {
            let entry = OfflineEntry::parse(&encode(10, "sale/7", body).unwrap()).unwrap();
            assert_eq!((entry.id.as_str(), &entry.body[..]), ("000000000000000a/sale/7", body));
        }
        for name in ["", "a\nb", "a b", "ü", &"x".repeat(129)] {
            assert!(encode(10, name, b"").is_err(), "{name:?}");
        }
        assert_eq!(OfflineEntry::parse(&"2 coffees\n".into()), None);
    }
}
