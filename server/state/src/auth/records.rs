//! Stored records of users, roles and authentication settings.

use super::duty;
use crate::codec::{Codec, RecordReader, RecordWriter, damaged, impl_codec};
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::auth::kind::ResourceKind;
use oarlock_types::auth::op::{AuthSecret, Password, Permission, Right};
use oarlock_types::auth::{ROOT_ROLE, ROOT_USER};
use oarlock_types::command::KeyRange;
use std::ops::ControlFlow;

const FORMAT: u8 = 1;
/// Format of a role that has a permission for a single kind of resources. It is not used before
/// [`Gate::PermissionKinds`](oarlock_types::level::Gate::PermissionKinds) is open.
const FORMAT_WITH_KINDS: u8 = 2;
/// Format of settings that have void auth revisions. It is not used before
/// [`Gate::LostLogins`](oarlock_types::level::Gate::LostLogins) is open.
const FORMAT_WITH_VOID_REVISIONS: u8 = 2;

/// Settings of authentication. The machine keeps them in memory, so that requests cost nothing extra while
/// authentication is off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSettings {
    /// Authentication is on.
    pub enabled: bool,
    /// Auth revision: number of changes of users, roles and permissions. Begins at 1, as in etcd.
    pub revision: u64,
    /// Key that signs login tokens; empty until authentication is first enabled.
    pub secret: AuthSecret,
    /// Ranges of auth revisions whose logins a recovery or failover has ended: the start, and the excluded end.
    pub void_revisions: Vec<(u64, u64)>,
}

impl Default for AuthSettings {
    fn default() -> Self {
        Self { enabled: false, revision: 1, secret: AuthSecret::default(), void_revisions: Vec::new() }
    }
}

impl AuthSettings {
    /// Loads the settings, or the default if none are stored.
    pub(crate) fn load(view: &dyn View) -> Self {
        view.get(keys::AUTH_SETTINGS).map(|record| Self::decode(&record)).unwrap_or_default()
    }

    pub(super) fn store(&self, overlay: &mut EntryOverlay<'_>) {
        overlay.put(Bytes::from_static(keys::AUTH_SETTINGS), self.encode());
    }

    /// Returns whether a recovery or failover has ended the logins at this auth revision.
    pub(super) fn is_void(&self, revision: u64) -> bool {
        self.void_revisions.iter().any(|(start, end)| (*start..*end).contains(&revision))
    }

    /// Returns the digest of a state with these settings and counters, as if the key were removed.
    pub(crate) fn digest_without_key(&self, mut counters: Counters) -> u128 {
        if !self.secret.0.is_empty() {
            counters.sum.remove(keys::AUTH_SETTINGS, &self.encode());
            let without_key = Self { secret: AuthSecret::default(), ..self.clone() };
            counters.sum.add(keys::AUTH_SETTINGS, &without_key.encode());
        }
        counters.digest()
    }

    fn encode(&self) -> Bytes {
        if self.void_revisions.is_empty() {
            return (self.enabled, (self.revision, self.secret.clone())).to_record(FORMAT, 48);
        }
        self.to_record(FORMAT_WITH_VOID_REVISIONS, 80)
    }

    fn decode(record: &Bytes) -> Self {
        if record.first() == Some(&FORMAT_WITH_VOID_REVISIONS) {
            return Self::of_record("auth settings", FORMAT_WITH_VOID_REVISIONS, record);
        }
        let (enabled, (revision, secret)) = Codec::of_record("auth settings", FORMAT, record);
        Self { enabled, revision, secret, void_revisions: Vec::new() }
    }
}

impl_codec! { struct AuthSettings { enabled, revision, secret, void_revisions } }

impl_codec! { struct AuthSecret(bytes) }

/// A stored user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UserRecord {
    pub(super) password: Password,
    /// Auth revision at which the user was added or last changed its password. Older logins are void.
    pub(super) proofs_since: u64,
    /// Names of the roles, in order.
    pub(super) roles: Vec<String>,
}

impl UserRecord {
    pub(super) fn is_root(&self) -> bool {
        self.roles.iter().any(|role| role == ROOT_ROLE)
    }

    pub(super) fn load(view: &dyn View, name: &str) -> Option<Self> {
        view.get(&keys::user(name)).map(|record| Self::decode(&record))
    }

    pub(super) fn store(&self, overlay: &mut EntryOverlay<'_>, name: &str) {
        overlay.put(keys::user(name), self.encode());
    }

    fn encode(&self) -> Bytes {
        self.to_record(FORMAT, 128)
    }

    fn decode(record: &Bytes) -> Self {
        Self::of_record("user", FORMAT, record)
    }
}

impl_codec! { struct UserRecord { password, proofs_since, roles } }

impl_codec! { enum Password: "kind of password" { 0 => None, 1 => Hash(hash) } }

/// A stored role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RoleRecord {
    /// Permissions, ordered by their first key.
    pub(super) permissions: Vec<Permission>,
}

impl RoleRecord {
    pub(super) fn load(view: &dyn View, name: &str) -> Option<Self> {
        view.get(&keys::role(name)).map(|record| Self::decode(&record))
    }

    pub(super) fn store(&self, overlay: &mut EntryOverlay<'_>, name: &str) {
        overlay.put(keys::role(name), self.encode());
    }

    fn encode(&self) -> Bytes {
        let capacity = 16 + 32 * self.permissions.len();
        if self.permissions.iter().any(|permission| permission.kind.is_some()) {
            return self.permissions.to_record(FORMAT_WITH_KINDS, capacity);
        }
        let plain = self.permissions.iter().map(|permission| (permission.right, permission.range.clone()));
        plain.collect::<Vec<_>>().to_record(FORMAT, capacity)
    }

    fn decode(record: &Bytes) -> Self {
        if record.first() == Some(&FORMAT_WITH_KINDS) {
            return Self { permissions: Vec::of_record("role", FORMAT_WITH_KINDS, record) };
        }
        let plain = Vec::<(Right, KeyRange)>::of_record("role", FORMAT, record);
        Self { permissions: plain.into_iter().map(|(right, range)| Permission::of(right, range)).collect() }
    }
}

impl_codec! { struct Permission { right, kind, range } }

impl_codec! { enum Right: "right" { 0 => Read, 1 => Write, 2 => ReadWrite } }

impl_codec! { number ResourceKind: "kind of permission" => ResourceKind::from_number }

/// Encodes ranges. A range without an end has a separate tag.
impl Codec for KeyRange {
    fn write(&self, writer: &mut RecordWriter) {
        match self {
            Self::Key(key) => {
                writer.byte(0);
                writer.bytes(key);
            }
            Self::Span { start, end: Some(end) } => {
                writer.byte(1);
                writer.bytes(start);
                writer.bytes(end);
            }
            Self::Span { start, end: None } => {
                writer.byte(2);
                writer.bytes(start);
            }
        }
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        match reader.byte() {
            0 => Self::Key(reader.bytes()),
            1 => Self::Span { start: reader.bytes(), end: Some(reader.bytes()) },
            2 => Self::Span { start: reader.bytes(), end: None },
            _ => reader.fail("unknown kind of range"),
        }
    }
}

/// Names of all users or roles in a span of keys, in order.
pub(super) fn names(view: &dyn View, span: (&[u8], &[u8])) -> Vec<String> {
    let mut names = Vec::new();
    view.scan(span.0, span.1, false, &mut |key, _| {
        names.push(name_in(key, span.0));
        ControlFlow::Continue(())
    });
    names
}

/// Returns the users that have a role, in order of their names.
pub(super) fn holders_of(view: &dyn View, role: &str) -> Vec<(String, UserRecord)> {
    let (from, to) = keys::USER_SPAN;
    let mut holders = Vec::new();
    view.scan(from, to, false, &mut |key, record| {
        let user = UserRecord::decode(record);
        if user.roles.iter().any(|held| held == role) {
            holders.push((name_in(key, from), user));
        }
        ControlFlow::Continue(())
    });
    holders
}

fn name_in(key: &[u8], prefix: &[u8]) -> String {
    let name = key.strip_prefix(prefix).and_then(|name| std::str::from_utf8(name).ok());
    name.unwrap_or_else(|| damaged("user or role", "its name is not UTF-8")).to_owned()
}

/// Checks the stored data: while authentication is on, the user `root` exists and has the role `root`, and all records
/// are readable.
pub(crate) fn check(view: &dyn View) -> Result<(), String> {
    let settings = AuthSettings::load(view);
    if settings.enabled && !UserRecord::load(view, ROOT_USER).is_some_and(|root| root.is_root()) {
        return Err("authentication is on without a root".to_owned());
    }
    for name in names(view, keys::USER_SPAN) {
        let user = UserRecord::load(view, &name).unwrap_or_else(|| damaged("user", "cannot be read again"));
        if !user.roles.windows(2).all(|pair| pair[0] < pair[1]) {
            return Err(format!("the roles of user {name:?} are out of order: {:?}", user.roles));
        }
        if user.proofs_since > settings.revision {
            return Err(format!("user {name:?} is of the future"));
        }
        let missing =
            |role: &&String| !duty::is_built_in(view, role) && RoleRecord::load(view, role).is_none();
        if let Some(role) = user.roles.iter().find(missing) {
            return Err(format!("user {name:?} has the role {role:?}, which does not exist"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_are_pinned() {
        let secret = AuthSecret(Bytes::from_static(b"s"));
        let settings = AuthSettings { enabled: true, revision: 300, secret, void_revisions: Vec::new() };
        assert_eq!(settings.encode(), b"\x01\x01\xac\x02\x01s".as_slice());
        assert_eq!(AuthSettings::decode(&settings.encode()), settings);
        let settings = AuthSettings { void_revisions: vec![(4, 9)], ..settings };
        assert_eq!(settings.encode(), b"\x02\x01\xac\x02\x01s\x01\x04\x09".as_slice());
        assert_eq!(AuthSettings::decode(&settings.encode()), settings);
        let user = UserRecord {
            password: Password::Hash(AuthSecret(Bytes::from_static(b"h"))),
            proofs_since: 2,
            roles: vec!["a".to_owned(), "b".to_owned()],
        };
        assert_eq!(user.encode(), b"\x01\x01\x01h\x02\x02\x01a\x01b".as_slice());
        assert_eq!(UserRecord::decode(&user.encode()), user);
        let without = UserRecord { password: Password::None, ..user };
        assert_eq!(UserRecord::decode(&without.encode()), without);
        let key = |key: &'static str| Bytes::from_static(key.as_bytes());
        let role = RoleRecord {
            permissions: vec![
                Permission::of(Right::Read, KeyRange::Key(key("k"))),
                Permission::of(Right::Write, KeyRange::Span { start: key("l"), end: Some(key("m")) }),
                Permission::of(Right::ReadWrite, KeyRange::Span { start: key("n"), end: None }),
            ],
        };
        assert_eq!(role.encode(), b"\x01\x03\x00\x00\x01k\x01\x01\x01l\x01m\x02\x02\x01n".as_slice());
        assert_eq!(RoleRecord::decode(&role.encode()), role);
        // One permission with a kind switches the whole record to the later format.
        let of = |kind, name| Permission { right: Right::Write, kind, range: KeyRange::Key(key(name)) };
        let role = RoleRecord { permissions: vec![of(None, "k"), of(Some(ResourceKind::Lock), "l")] };
        assert_eq!(role.encode(), b"\x02\x02\x01\x00\x00\x01k\x01\x01\x01\x00\x01l".as_slice());
        assert_eq!(RoleRecord::decode(&role.encode()), role);
        for (number, kind) in ResourceKind::ALL.into_iter().enumerate() {
            assert_eq!(kind.to_record(0, 0), vec![0, number as u8]);
        }
    }

    #[test]
    fn a_user_without_a_password_is_pinned() {
        let user = UserRecord { password: Password::None, proofs_since: 300, roles: Vec::new() };
        assert_eq!(user.encode(), b"\x01\0\xac\x02\0".as_slice());
    }
}
