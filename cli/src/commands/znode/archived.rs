//! Reads a subtree from an archive or a backup. Whoever can read these files has passed every access list.

use super::ZnodeMap;
use super::later::LaterChanges;
use super::restore::SavedSubtree;
use crate::args::ZnodeRestoreArgs;
use crate::commands::{archive, snapshot_files};
use crate::error::CommandError;
use crate::stop::StopSignal;
use bytes::Bytes;
use oarlock_client::wire::znode::Kind;
use oarlock_doors::native::convert::znode;
use oarlock_node::recovery::archive::{Archive, ArchiveError, ArchivedState, RestoreTarget};
use oarlock_types::command::{Query, QueryReply};
use oarlock_types::event::{Event, EventKind, Keyspace};
use oarlock_types::tree::acl::{self, Identities};
use oarlock_types::tree::subtree::VisibleZnode;
use oarlock_types::tree::{SubtreeRead, TreeQuery, TreeReply, path};
use std::path::Path;

/// Reads the subtree of the arguments from their archive or backup, which is at `source`.
pub(super) fn read(
    source: &Path,
    args: &ZnodeRestoreArgs,
    cluster_id: u64,
    stop: &StopSignal,
) -> Result<SavedSubtree, CommandError> {
    let top = Bytes::from(args.znode.path.clone());
    let saved_in = |state: &ArchivedState| -> Result<_, CommandError> {
        Ok(SavedSubtree {
            revision: state.revision(),
            znodes: lasting_znodes(state, &top)?,
            is_of_this_cluster: state.cluster_id() == cluster_id,
            later: LaterChanges::default(),
            later_until: state.revision(),
        })
    };
    let target = match (&args.at, args.revision) {
        (Some(moment), _) => RestoreTarget::Time(moment.unix_ms()),
        (None, Some(revision)) => RestoreTarget::Revision(revision),
        (None, None) => return saved_in(&snapshot_files::read(source, stop, ArchivedState::from_backup)?),
    };

    let explain = |error| archive::explain(error, args.at.as_ref());
    let mut archive = archive::open(source)?;
    let state = archive.state_at(target, &|| stop.is_requested()).map_err(explain)?;
    let mut saved = SavedSubtree { is_of_this_cluster: archive.has_cluster(cluster_id), ..saved_in(&state)? };
    let from_ms = state.stamp_ms();
    drop(state);
    add_later_changes(&mut archive, from_ms, &top, &mut saved, stop).map_err(explain)?;
    Ok(saved)
}

/// Replays the rest of the archive, for the counters that znodes had when they were deleted.
fn add_later_changes(
    archive: &mut Archive,
    from_ms: u64,
    top: &[u8],
    saved: &mut SavedSubtree,
    stop: &StopSignal,
) -> Result<(), ArchiveError> {
    let mut lacks_counters = false;
    let mut visit = |event: &Event, _| {
        if event.keyspace != Keyspace::Tree
            || event.revision.get() <= saved.revision
            || !path::is_within(&event.key, top)
        {
            return;
        }
        match &event.znode {
            Some(recorded) => {
                let visible = VisibleZnode { content: recorded.content.clone(), lacks_hashes: false };
                saved.later.add(znode::change(event, visible));
            }
            None => lacks_counters |= event.kind == EventKind::Delete,
        }
    };
    archive.changes(from_ms, u64::MAX, &|| stop.is_requested(), &mut visit)?;

    // Only now are damaged files known, which end a range.
    let range = archive
        .ranges()
        .into_iter()
        .find(|range| (range.from.revision..=range.to.revision).contains(&saved.revision));
    if let (Some(range), false) = (range, lacks_counters) {
        saved.later_until = range.to.revision;
    }
    Ok(())
}

fn lasting_znodes(state: &ArchivedState, top: &Bytes) -> Result<ZnodeMap, CommandError> {
    let mut identities = Identities::default();
    identities.add(acl::SUPER, b"");
    let mut all = ZnodeMap::new();
    // Each page is a parent, and the name after which its children are still unread.
    let mut pages = vec![(top.clone(), Bytes::new())];

    while let Some((parent, after)) = pages.pop() {
        let of = SubtreeRead { path: parent.clone(), identities: identities.clone(), want_data: true };
        let (znodes, more) =
            match state.read(&Query::Tree(TreeQuery::List { of, children_after: Some(after) })) {
                Ok(QueryReply::Tree(TreeReply::List { znodes, more })) => (znodes, more),
                Ok(other) => unreachable!("a list of znodes was answered with {other:?}"),
                Err(rejection) => return Err(CommandError::Usage(rejection.to_string())),
            };
        if let (Some((_, name)), true) = (znodes.last().and_then(|last| path::split(&last.path)), more) {
            pages.push((parent.clone(), Bytes::copy_from_slice(name)));
        }
        for listed in znodes.into_iter().map(znode::listing) {
            if listed.children > 0 && listed.path != parent {
                pages.push((listed.path.clone(), Bytes::new()));
            }
            all.extend(
                listed
                    .znode
                    .filter(|znode| znode.kind() != Kind::Ephemeral)
                    .map(|znode| (listed.path, znode)),
            );
        }
    }
    Ok(all)
}
