//! Explanation of a refusal for lack of a permission.

use super::{Duty, ResourceKind, Right, SERVICES};
use crate::command::{KeyRange, shown};
use crate::ids::SessionId;
use bytes::Bytes;
use std::fmt;

/// Maximum length of a name in the advised command, in bytes. Errors travel in HTTP headers.
const ADVISED_BYTES_MAX: usize = 200;
/// Number of digits in a row from which a name counts as generated.
const GENERATED_DIGITS: usize = 16;
/// Prefix of the locks and records of `oarlock once`.
const ONCE_JOBS: &str = "/oarlock/once/";

/// A refusal with the user, the object, and the command that would permit the request. It names only what the request
/// or the user's own record contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// Name of the user.
    pub user: String,
    /// Role to which the advised grant goes: the user's first that is not built in, if there is one.
    pub role: Option<String>,
    /// The access that the user lacks.
    pub missing: MissingAccess,
    /// True if the user may read what it may not write, or the reverse. A grant of one right would replace the other.
    pub has_other_right: bool,
}

/// Access that a user lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingAccess {
    /// A permission for a range of names.
    Permission(Right, ResourceKind, KeyRange),
    /// A permission for a lock or an election. The user must not learn which of them has the name.
    LockOrElection(Right, Bytes),
    /// A permission for something that is attached to a session. The user must not learn its name.
    Attached(Right, SessionId),
    /// Ownership of a session.
    Ownership(SessionId),
    /// A built-in role.
    Duty(Duty),
}

impl fmt::Display for MissingAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Permission(right, kind, range) => {
                let right = if *right == Right::ReadWrite { "read and write" } else { verb(*right) };
                let kind = kind.name();
                match range {
                    KeyRange::Key(name) => write!(f, "may not {right} the {kind} {}", shown(name)),
                    KeyRange::Span { .. } => match common_prefix(range) {
                        [] => write!(f, "may not {right} all {kind}s"),
                        prefix => write!(f, "may not {right} all {kind}s that begin with {}", shown(prefix)),
                    },
                }
            }
            Self::LockOrElection(right, name) => {
                write!(f, "may not {} the lock or election {}", verb(*right), shown(name))
            }
            Self::Attached(right, session) => {
                write!(f, "may not {} everything that is attached to session {session}", verb(*right))
            }
            Self::Ownership(session) => write!(f, "does not own session {session}"),
            Self::Duty(duty) => write!(f, "lacks the role {}", duty.role()),
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "permission denied: the user {:?} {}. ", self.user, self.missing)?;
        let advised = |right: &Right| if self.has_other_right { Right::ReadWrite } else { *right };
        let command = match &self.missing {
            MissingAccess::Permission(right, kind, range) => {
                self.grant(&permission(advised(right), *kind, range))
            }
            MissingAccess::LockOrElection(right, name) => {
                self.grant(&permission(advised(right), ResourceKind::Lock, &KeyRange::Key(name.clone())))
            }
            MissingAccess::Attached(right, _) => self.grant(&format!("{} '' --prefix", verb(advised(right)))),
            MissingAccess::Ownership(_) => {
                write!(f, "Only its owner and the role root may do this. ")?;
                let user = quoted(&self.user);
                return write!(
                    f,
                    "To allow it, and everything else, run: oarlock auth grant-role {user} root"
                );
            }
            MissingAccess::Duty(duty) => {
                format!("oarlock auth grant-role {} {}", quoted(&self.user), duty.role())
            }
        };
        write!(f, "To allow it")?;
        if let Some(role) = &self.role
            && !matches!(self.missing, MissingAccess::Duty(_))
        {
            write!(f, " to everybody with the role {role:?}")?;
        }
        if matches!(self.missing, MissingAccess::LockOrElection(..)) && command.contains("--kind lock") {
            write!(f, " (for an election, change --kind)")?;
        }
        write!(f, ", run: {command}")
    }
}

impl Denial {
    /// Returns the commands that give the user a permission. A user without a role gets a new one.
    fn grant(&self, permission: &str) -> String {
        let grant = |role: &str| format!("oarlock auth grant {role} {permission}");
        if let Some(role) = &self.role {
            return grant(&quoted(role));
        }
        let user = quoted(&self.user);
        // The user's name alone may be that of a built-in role.
        let role = quoted(&format!("{}-role", self.user));
        format!("oarlock auth add-role {role} && oarlock auth grant-role {user} {role} && {}", grant(&role))
    }
}

const fn verb(right: Right) -> &'static str {
    match right {
        Right::Read => "read",
        Right::Write => "write",
        Right::ReadWrite => "readwrite",
    }
}

/// Returns the longest prefix that all names in a range have.
fn common_prefix(range: &KeyRange) -> &[u8] {
    match range {
        KeyRange::Key(name) => name,
        KeyRange::Span { start, .. } if *range == KeyRange::prefix(start) => start,
        KeyRange::Span { end: None, .. } => &[],
        KeyRange::Span { start, end: Some(end) } => {
            let shared = start.iter().zip(end).take_while(|(one, other)| one == other).count();
            // A later page of a listing ends where the listed prefix ends.
            let is_rest = end.len() == shared + 1
                && start.get(shared).is_some_and(|last| last.checked_add(1) == Some(end[shared]));
            &start[..shared + usize::from(is_rest)]
        }
    }
}

/// Returns the arguments of `oarlock auth grant` after the role. A name that cannot be typed becomes a prefix.
fn permission(right: Right, kind: ResourceKind, range: &KeyRange) -> String {
    let prefix = common_prefix(range);
    let text =
        prefix[..prefix.len().min(ADVISED_BYTES_MAX)].utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let text = text.split(char::is_control).next().unwrap_or_default();
    if let Some(job) = text.strip_prefix(ONCE_JOBS) {
        // A job needs a lock and a key, and its next run has another name in the same folder.
        let folder = &text[..ONCE_JOBS.len() + job.rfind('/').map_or(0, |slash| slash + 1)];
        return format!("readwrite {} --prefix", quoted(folder));
    }
    // The holder of a lock or a shard must also watch it.
    let is_held = right == Right::Write && ResourceKind::REVOCABLE.contains(&kind);
    let right = verb(if is_held { Right::ReadWrite } else { right });
    let instance = text.as_bytes().strip_prefix(SERVICES).and_then(|rest| str::from_utf8(rest).ok());
    if let (ResourceKind::Key, Some((service, _))) = (kind, instance.and_then(|rest| rest.split_once('/'))) {
        return format!("{right} {}", with_flags(service, "--kind service"));
    }
    let text = before_generated_part(text);
    let is_exact = matches!(range, KeyRange::Key(_)) && text.len() == prefix.len();
    let flags = format!("{}--kind {}", if is_exact { "" } else { "--prefix " }, kind.name());
    format!("{right} {}", with_flags(text, &flags))
}

/// Joins a name and flags, so that the name is not read as a flag.
fn with_flags(name: &str, flags: &str) -> String {
    let word = quoted(name);
    if name.starts_with('-') { format!("{flags} -- {word}") } else { format!("{word} {flags}") }
}

/// Cuts a name before the first folder or file that contains a long number. Queues and barriers generate such names, so
/// a permission for one of them would not cover the next.
fn before_generated_part(name: &str) -> &str {
    let is_generated = |part: &str| {
        part.split(|c: char| !c.is_ascii_hexdigit()).any(|digits| digits.len() >= GENERATED_DIGITS)
    };
    let chosen: usize = name.split_inclusive('/').take_while(|part| !is_generated(part)).map(str::len).sum();
    // A permission for everything is no good advice.
    if chosen > 1 { &name[..chosen] } else { name }
}

/// Quotes a word for a shell, if it needs that.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:@%+=".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_grant_covers_the_range_and_stays_one_word() {
        let key = |key: &'static [u8]| KeyRange::Key(key.into());
        let span = |start: &'static str, end: &'static str| KeyRange::Span {
            start: start.into(),
            end: Some(end.into()),
        };
        for (range, advised) in [
            (key(b"/a"), "/a --kind key"),
            (key(b"it's $(x)"), r"'it'\''s $(x)' --kind key"),
            (key(b"/q/items/100-00000000000000000007"), "/q/items/ --prefix --kind key"),
            (key(b"/a\nb"), "/a --prefix --kind key"),
            (key(b"/a\xffb"), "/a --prefix --kind key"),
            (key(b"/oarlock/services/web/1"), "web --kind service"),
            (KeyRange::prefix(b"/a/"), "/a/ --prefix --kind key"),
            (span("/a/m\0", "/a0"), "/a/ --prefix --kind key"),
            (span("/a/b", "/a/x"), "/a/ --prefix --kind key"),
            (KeyRange::Span { start: "\0".into(), end: None }, "'' --prefix --kind key"),
        ] {
            assert_eq!(
                permission(Right::Read, ResourceKind::Key, &range),
                format!("read {advised}"),
                "{range:?}"
            );
        }
    }
}
