//! Names for the audit log: operations, and the keys, users and other objects that they refer to. Each subject, such as
//! locks, defines its operations and their names in its own `audit.rs`. Written values, passwords and tokens are never
//! recorded.

use crate::command::KeyRange;
use crate::ids::{MemberId, SessionId};
use crate::tree::path;
use bytes::Bytes;
use std::sync::Arc;

/// Maximum number of names in a line of the audit log. Of further names, only the number is recorded.
const AUDITED_NAMES_MAX: usize = 8;

/// Name and category of an operation in the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditedOperation {
    /// Name of the operation.
    pub name: &'static str,
    /// True for operations that administer the cluster, or that take a lock or another object away from its user. They
    /// are always recorded. Other operations are recorded only if the caller has no permission, or if they use a key
    /// or a znode that the configuration lists.
    pub is_administration: bool,
}

impl AuditedOperation {
    /// An operation that administers the cluster, or takes an object away from its user.
    pub const fn administration(name: &'static str) -> Self {
        Self { name, is_administration: true }
    }

    /// An operation of normal use.
    pub const fn usage(name: &'static str) -> Self {
        Self { name, is_administration: false }
    }
}

/// A key, user, member or other object that a request refers to.
#[derive(Clone, Debug, PartialEq)]
pub enum AuditedName {
    /// Key, or range of keys.
    Keys(KeyRange),
    /// Range of objects that are not keys, such as locks. An earlier [`Text`](Self::Text) in the list has their kind.
    Objects(KeyRange),
    /// Any other object: its kind, such as `lock`, and its name.
    Text(&'static str, Bytes),
    /// A session.
    Session(SessionId),
    /// A member of the cluster.
    Member(MemberId),
}

impl AuditedName {
    /// Maximum length of a name in bytes. Longer ones are cut.
    pub const BYTES_MAX: usize = 256;
}

/// Prefixes of the keys and znodes whose use is always recorded.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuditedPrefixes {
    /// Prefixes of keys.
    pub keys: Vec<Bytes>,
    /// Prefixes of the paths of znodes.
    pub znodes: Vec<Bytes>,
}

/// Names of the objects that a request refers to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuditedNames {
    all: Vec<AuditedName>,
    /// Number of further names that were left out. A name that is left out several times counts each time.
    more: usize,
    /// Prefixes that the configuration lists.
    listed: Option<Arc<AuditedPrefixes>>,
    /// True if the request uses a key or znode with one of these prefixes, even if its name was left out.
    has_listed_name: bool,
}

impl AuditedNames {
    /// Begins to collect the names of a request.
    pub fn new(listed: Arc<AuditedPrefixes>) -> Self {
        Self { listed: Some(listed), ..Self::default() }
    }

    /// Names that are recorded.
    pub fn all(&self) -> &[AuditedName] {
        &self.all
    }

    /// Number of further names that were left out.
    pub const fn more(&self) -> usize {
        self.more
    }

    /// Returns whether the request uses a key or znode whose use is always recorded.
    pub const fn has_listed_name(&self) -> bool {
        self.has_listed_name
    }

    /// Copies the names, so that they do not keep the memory of a large request.
    pub fn copied(mut self) -> Self {
        // One byte more than the maximum shows that the name was too long.
        let copy = |text: &mut Bytes| {
            *text = Bytes::copy_from_slice(&text[..text.len().min(AuditedName::BYTES_MAX + 1)]);
        };
        for name in &mut self.all {
            match name {
                AuditedName::Keys(range) | AuditedName::Objects(range) => match range {
                    KeyRange::Key(key) => copy(key),
                    KeyRange::Span { start, end } => {
                        copy(start);
                        end.iter_mut().for_each(copy);
                    }
                },
                AuditedName::Text(_, text) => copy(text),
                AuditedName::Session(_) | AuditedName::Member(_) => {}
            }
        }
        self
    }

    /// Adds the name of a range of keys.
    pub fn keys(&mut self, range: &KeyRange) {
        self.add(AuditedName::Keys(range.clone()));
    }

    /// Adds the name of a key.
    pub fn key(&mut self, key: &Bytes) {
        self.add(AuditedName::Keys(KeyRange::Key(key.clone())));
    }

    /// Adds the path of a znode.
    pub fn znode(&mut self, path: &Bytes) {
        if let Some(listed) = &self.listed {
            self.has_listed_name |= listed.znodes.iter().any(|prefix| path.starts_with(prefix));
        }
        self.text("znode", path);
    }

    /// Adds the path of a znode that stands for its descendants, too.
    pub fn znode_subtree(&mut self, top: &Bytes) {
        if let Some(listed) = &self.listed {
            let overlaps = |prefix: &Bytes| top.starts_with(prefix) || path::is_within(prefix, top);
            self.has_listed_name |= listed.znodes.iter().any(overlaps);
        }
        self.text("znodes", top);
    }

    /// Adds a range of objects that are not keys, with their kind.
    pub fn objects(&mut self, kind: &'static str, range: &KeyRange) {
        self.text_if_any("kind", kind);
        self.add(AuditedName::Objects(range.clone()));
    }

    /// Adds the name of another object, with its kind.
    pub fn text(&mut self, kind: &'static str, text: &Bytes) {
        self.add(AuditedName::Text(kind, text.clone()));
    }

    /// Adds the name of another object, with its kind, unless the name is empty.
    pub fn text_if_any(&mut self, kind: &'static str, text: &str) {
        if !text.is_empty() {
            self.add(AuditedName::Text(kind, Bytes::copy_from_slice(text.as_bytes())));
        }
    }

    /// Adds a session.
    pub fn session(&mut self, session: SessionId) {
        self.add(AuditedName::Session(session));
    }

    /// Adds a member, unless its id is zero.
    pub fn member(&mut self, node: MemberId) {
        if node != MemberId(0) {
            self.add(AuditedName::Member(node));
        }
    }

    /// Adds the name and the addresses of a member that joins.
    pub fn new_member(&mut self, name: &str, peer_urls: &[String]) {
        self.text_if_any("member_name", name);
        peer_urls.iter().for_each(|url| self.text_if_any("peer_url", url));
    }

    /// Adds a name, unless the list already has it: a transaction may use the same key several times.
    fn add(&mut self, name: AuditedName) {
        if self.all.contains(&name) {
            return;
        }
        if let (AuditedName::Keys(range), Some(listed)) = (&name, &self.listed) {
            self.has_listed_name |= listed.keys.iter().any(|prefix| has_keys_of(range, prefix));
        }
        if self.all.len() < AUDITED_NAMES_MAX {
            self.all.push(name);
        } else {
            self.more += 1;
        }
    }
}

/// Returns whether keys of this range can have the prefix.
fn has_keys_of(range: &KeyRange, prefix: &Bytes) -> bool {
    match range {
        KeyRange::Key(key) => key.starts_with(prefix),
        KeyRange::Span { start, end } => {
            let is_before = end.as_ref().is_some_and(|end| end <= prefix);
            !is_before && (start.starts_with(prefix) || start < prefix)
        }
    }
}
