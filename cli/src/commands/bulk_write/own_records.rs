//! Recognizes the keys in which Oarlock's own tools record work. Commands on many keys leave them alone, because
//! older records would make finished jobs run again.

/// Prefixes of `once`, services, runbooks, transactions and shims.
const OWN_PREFIXES: [&str; 3] = ["/oarlock/", "/atomic/", "/shims/"];
/// Parts of a queue whose keys end with the id of an item.
const QUEUE_PARTS: [&[u8]; 6] = [b"items", b"claims", b"attempts", b"holds", b"dead", b"reasons"];

/// Choice of Oarlock's own records that a command includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnRecords {
    /// Records that the command's prefix names.
    Named,
    /// Every record, as with `--all-keys`.
    All,
}

impl OwnRecords {
    /// Returns true if a command on `prefix` leaves out this key, which begins with the prefix.
    pub fn leaves_out(self, key: &[u8], prefix: &str) -> bool {
        // Both prefixes begin the key, so the longer one lies within the other. The last slash may be left out.
        self == Self::Named && own_prefix(key).is_some_and(|own| prefix.len() + 1 < own.len())
    }
}

/// Returns the prefix of the tool or queue to which the key belongs, with its last slash.
pub fn own_prefix(key: &[u8]) -> Option<&[u8]> {
    if let Some(prefix) = OWN_PREFIXES.iter().find(|prefix| key.starts_with(prefix.as_bytes())) {
        return Some(&key[..prefix.len()]);
    }
    // A queue may have any path, so only the form of its keys shows it.
    let mut segments = key.rsplitn(3, |byte| *byte == b'/');
    let id = segments.next()?;
    let part = segments.next()?;
    let path = segments.next()?;
    let has_form = |lengths: &[usize]| {
        id.iter().all(|byte| byte.is_ascii_hexdigit() || *byte == b'-')
            && id.split(|byte| *byte == b'-').map(<[u8]>::len).eq(lengths.iter().copied())
    };
    let is_item = QUEUE_PARTS.contains(&part) && has_form(&[3, 20]);
    let is_delayed_item = part == b"delayed" && has_form(&[20, 3, 16]);
    (is_item || is_delayed_item).then(|| &key[..=path.len()])
}
