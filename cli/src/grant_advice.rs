//! Widens the grant that a refusal advises to everything that the command needs.
//!
//! The server knows only the request that it refuses. A command that reads and then writes, or that uses several keys,
//! would be refused again after that grant.

use crate::args::{BarrierVerb, ElectVerb, LockVerb, PoolVerb, QueueVerb, ServiceVerb, Verb};
use crate::error::CommandError;
use crate::text::shell_word;
use oarlock_client::Error;
use oarlock_client::wire::ErrorCode;

/// Start of the command with which the server's message ends.
const GRANT: &str = "oarlock auth grant ";
/// Note of the server, which does not tell the user whether a name belongs to a lock or to an election.
const KIND_NOTE: &str = " (for an election, change --kind)";

/// The permission that a command needs for the objects that it names.
pub struct NeededPermission {
    /// `None` if the right in the server's advice is enough.
    right: Option<&'static str>,
    names: Vec<String>,
    flags: &'static str,
}

impl NeededPermission {
    /// Returns the permission for a verb; `None` if the server's advice is always enough.
    pub fn of(verb: &Verb) -> Option<Self> {
        let readwrite =
            |names: &[String], flags| Self { right: Some("readwrite"), names: names.to_vec(), flags };
        let one = |name: &String, flags| readwrite(std::slice::from_ref(name), flags);
        let key = |name: &String| one(name, "--kind key");
        let folder = |path: &String| Self::for_folder(path);
        Some(match verb {
            Verb::Add(add) => key(&add.key.to_string()),
            Verb::Cas(cas) => key(&cas.key.to_string()),
            Verb::Ephemeral(ephemeral) => key(&ephemeral.key),
            Verb::Barrier(BarrierVerb::Raise { key: name, .. }) => key(name),
            Verb::Barrier(BarrierVerb::Enter(enter)) => folder(&enter.path),
            Verb::Barrier(BarrierVerb::Leave { path, .. })
            | Verb::Queue(QueueVerb::Revive { path, .. } | QueueVerb::Discard { path, .. }) => folder(path),
            Verb::Queue(QueueVerb::Run(run)) => folder(&run.path),
            Verb::Barrier(BarrierVerb::Ls { path })
            | Verb::Queue(
                QueueVerb::Put { path, .. } | QueueVerb::Ls { path, .. } | QueueVerb::Stats { path },
            ) => Self { right: None, ..folder(path) },
            Verb::Lock(lock) => match &lock.verb {
                None => readwrite(&lock.run.names, "--kind lock"),
                Some(LockVerb::Run(run)) => readwrite(&run.names, "--kind lock"),
                Some(_) => return None,
            },
            Verb::Elect(
                ElectVerb::Leader { name } | ElectVerb::Observe { name } | ElectVerb::Ls { name: Some(name) },
            ) => Self { right: None, ..one(name, "--kind election") },
            Verb::Service(ServiceVerb::Register(register)) => one(&register.service, "--kind service"),
            Verb::Pool(PoolVerb::Join(join)) => one(&join.pool, "--kind pool"),
            Verb::Restore(restore) if !restore.dry_run => one(&restore.prefix, "--prefix --kind key"),
            _ => return None,
        })
    }

    /// Returns the permission to read and write all keys in a folder.
    pub fn for_folder(path: &str) -> Self {
        let names = vec![format!("{}/", path.trim_end_matches('/'))];
        Self { right: Some("readwrite"), names, flags: "--prefix --kind key" }
    }

    /// Replaces the advice in a refusal. Leaves other errors as they are.
    pub fn advise(&self, failure: &mut CommandError) {
        if let CommandError::Client(Error::Rejected { code: ErrorCode::PermissionDenied, message, .. }) =
            failure
            && let Some(widened) = self.widen(message)
        {
            *message = widened;
        }
    }

    /// Returns the message with the wider advice; `None` if it is about another object, or is ambiguous.
    pub fn widen(&self, message: &str) -> Option<String> {
        let (refusal, advice) = message.split_once(GRANT)?;
        let (role, advice) = advice.split_once(' ')?;
        let (right, object) = advice.split_once(' ')?;
        let is_plain = !role.starts_with('\'') && !object.contains(GRANT);
        // A name that begins with a dash needs another order of the arguments.
        let has_dash = self.names.iter().any(|name| name.starts_with('-'));
        let is_ours = self.names.iter().any(|name| object.trim_start_matches('\'').starts_with(name));
        if !is_plain || has_dash || !is_ours {
            return None;
        }
        let right = self.right.unwrap_or(right);
        let grant = |name: &String| format!("{GRANT}{role} {right} {} {}", shell_word(name), self.flags);
        let grants: Vec<String> = self.names.iter().map(grant).collect();
        Some(refusal.replace(KIND_NOTE, "") + &grants.join(" && "))
    }
}
