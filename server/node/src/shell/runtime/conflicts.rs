//! Conflicts with callers that the transport has refused. A conflict lasts while the calls go on.

use crate::core::io::{ADDRESS_IN_USE, CoreInput};
use crate::planted_bugs::planted;
use crate::shell::handle::Handle;
use crate::storage::data_dir::MEMBER;
use crate::storage::{StorageResult, checked_file};
use oarlock_base::config::Config;
use oarlock_findings::IdentityConflict;
use oarlock_types::MemberId;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Time after the last call for which a conflict is reported. A refused call is repeated every second.
const REPORTED_FOR: Duration = Duration::from_secs(4);
/// Limit on the reported conflicts. Anybody who reaches the port can cause one.
const CONFLICTS_MAX: usize = 16;
/// Limit on the stored addresses of twins. The oldest is forgotten first.
const TWINS_MAX: usize = 64;
/// Time in which every running member of another cluster calls an address that it lists.
pub(super) const FIRST_CALLS: Duration = Duration::from_secs(2);
/// Time after a start in which a call from an unknown member suggests an old directory.
const JUST_STARTED: Duration = Duration::from_secs(10);

/// Recent conflicts with callers, and the file `member/twins`.
pub(super) struct CallerConflicts {
    handle: Handle,
    /// Each conflict, with the time of its last call.
    recent: Mutex<BTreeMap<IdentityConflict, Instant>>,
    twins_path: PathBuf,
    /// Ids of members, each with a URL at which a copy of it has run.
    twins: Mutex<VecDeque<(u64, String)>>,
    has_explicit_address: bool,
    /// Time until which this member counts as just founded.
    new_until: Mutex<Instant>,
    started: Instant,
}

impl CallerConflicts {
    /// Reads the addresses of twins. `is_founder` says whether this process has founded its cluster.
    ///
    /// # Errors
    /// The file is damaged.
    pub(super) fn open(config: &Config, handle: Handle, is_founder: bool) -> StorageResult<Self> {
        let twins_path = config.data_dir.join(MEMBER).join("twins");
        let new_for = if is_founder { FIRST_CALLS } else { Duration::ZERO };
        Ok(Self {
            handle,
            recent: Mutex::default(),
            twins: Mutex::new(checked_file::read(&twins_path)?.unwrap_or_default()),
            twins_path,
            has_explicit_address: config.addresses.has_explicit_peer_urls,
            new_until: Mutex::new(Instant::now() + new_for),
            started: Instant::now(),
        })
    }

    /// Returns the conflicts that last.
    pub(super) fn current(&self) -> Vec<IdentityConflict> {
        let mut recent = lock(&self.recent);
        recent.retain(|_, called| called.elapsed() < REPORTED_FOR);
        recent.keys().cloned().collect()
    }

    /// Records a refused call, if it means something for this member.
    pub(super) fn note(&self, conflict: IdentityConflict) {
        // With TLS, a founder whose directory went back to when it was alone refuses all its witnesses. Their calls must
        // count as they do for an emptied one.
        if matches!(conflict, IdentityConflict::UnknownHost { .. }) && self.started.elapsed() < JUST_STARTED {
            *lock(&self.new_until) = Instant::now() + FIRST_CALLS;
        }

        let status = self.handle.status_now();
        match conflict {
            // Founders that know each other have asked each other. In their cluster, the caller is a leftover.
            IdentityConflict::AddressInUse { .. } if !matches!(&*status.members, [only] if only.node == status.node) =>
            {
                return;
            }
            // The caller is of another timeline, which has its own findings.
            IdentityConflict::AddressInUse { .. } if self.handle.site_status().record.has_several_sites() => {
                return;
            }
            IdentityConflict::AddressInUse { .. } => self.refuse_clients_if_new(),
            // A leader soon tells this member of every new one.
            IdentityConflict::UnknownHost { .. } if status.leader != MemberId(0) => return,
            _ => {}
        }

        let mut recent = lock(&self.recent);
        if recent.len() < CONFLICTS_MAX || recent.contains_key(&conflict) {
            recent.insert(conflict, Instant::now());
        }
    }

    /// A cluster that was just founded, or never written to, is probably an emptied member of the caller's. One that is
    /// in use goes on, because a mistyped `member add` elsewhere must not stop it.
    fn refuse_clients_if_new(&self) {
        let mut new_until = lock(&self.new_until);
        let is_just_founded = Instant::now() < *new_until;
        if is_just_founded {
            *new_until = Instant::now() + ADDRESS_IN_USE;
        }

        // A member that has just restarted may look empty until it has applied its log, so this prolongs nothing.
        let is_empty = self.handle.revision_now().get() <= 1;
        if (is_just_founded || is_empty) && self.has_explicit_address {
            self.handle.mailbox().put_own(CoreInput::AddressInUse);
        }
    }

    /// Returns whether a copy of this member has run at one of these URLs.
    pub(super) fn is_twin(&self, node: MemberId, urls: &[String]) -> bool {
        lock(&self.twins).iter().any(|(id, url)| *id == node.get() && urls.contains(url))
    }

    /// Stores the URLs of a copy of a member.
    ///
    /// # Errors
    /// Errors of the file system. This process knows the URLs nevertheless.
    pub(super) fn store_twin(&self, node: MemberId, urls: &[String]) -> StorageResult<()> {
        if urls.is_empty() || self.is_twin(node, urls) || planted("twin_forgotten") {
            return Ok(());
        }
        let mut twins = lock(&self.twins);
        twins.extend(urls.iter().map(|url| (node.get(), url.clone())));
        let surplus = twins.len().saturating_sub(TWINS_MAX);
        twins.drain(..surplus);
        checked_file::write(&self.twins_path, &*twins)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds this")
}
