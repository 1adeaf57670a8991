//! Logins from a history that a recovery or a failover has lost.
//!
//! A token names the auth revision of its login, and counts if its user's password is not newer. If the lost history's
//! auth revisions were used again, its tokens would look newer than each new password or key. A JSON web token has no
//! other link to the state, so nothing could end it.
//!
//! So the auth revision jumps to the first revision of the keys, which is higher than any in the lost history. The
//! auth revisions in between are *void*: the state refuses their logins.

use super::records::AuthSettings;
use crate::entry::overlay::EntryOverlay;
use oarlock_types::ids::Revision;

/// Logins that end when the auth revision jumps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EndedLogins {
    /// Every login so far.
    All,
    /// Logins at auth revisions that this state has never had.
    Lost,
    /// No login. Later changes of passwords and keys end them as usual.
    None,
}

/// Raises the auth revision to `first`, a revision of the keys that the lost history has not reached. Returns the new
/// settings.
pub(crate) fn skip_lost_revisions(
    overlay: &mut EntryOverlay<'_>,
    first: Revision,
    ended: EndedLogins,
) -> AuthSettings {
    let mut settings = AuthSettings::load(overlay);
    let next = settings.revision + 1;
    settings.revision = next.max(first.get());

    match ended {
        EndedLogins::All => settings.void_revisions = vec![(0, settings.revision)],
        EndedLogins::Lost => settings.void_revisions.push((next, settings.revision)),
        EndedLogins::None => {}
    }
    settings.store(overlay);
    settings
}
