//! zookeeper export: converts a snapshot of Oarlock into a `dataDir` of ZooKeeper.

use super::{BUILT_IN, handover};
use crate::args::CommonArgs;
use crate::commands::scratch_state::{ScratchResult, ScratchState};
use crate::commands::snapshot::{UnfinishedSnapshot, directory};
use crate::commands::way_back::{OarlockPosition, check_dropped, describe_counts, warn_unless_frozen};
use crate::error::CommandError;
use crate::output::{self, escaped_line, say};
use crate::stop::StopSignal;
use bytes::Bytes;
use oarlock_state::etcd_move::ForeignData;
use oarlock_state::keys::Space;
use oarlock_state::tree::ImportedZnode;
use oarlock_state::{Machine, View};
use oarlock_types::Revision;
use oarlock_types::command::FreezeCause;
use oarlock_types::tree::{ZnodeKind, acl, path};
use oarlock_zookeeper_files::settings::REQUEST_BYTES_DEFAULT;
use oarlock_zookeeper_files::{PersistedStat, PersistedZnode, ZooKeeperSnapshotWriter};
use serde_json::json;
use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::ops::ControlFlow;
use std::path::Path;

/// The highest epoch of an export. An epoch has 31 bits, and each election takes one.
const EPOCH_MAX: u64 = (1 << 31) - (1 << 20);

/// Writes `version-2/snapshot.ZXID` below `to`.
pub(super) fn run(
    common: &CommonArgs,
    snapshot: &Path,
    to: &Path,
    may_drop: bool,
) -> Result<(), CommandError> {
    let folder = to.join("version-2");
    if folder.symlink_metadata().is_ok() {
        let folder = folder.display();
        return Err(CommandError::Usage(format!(
            "{folder} exists already, and ZooKeeper must not mix its files with the export; name another directory"
        )));
    }

    eprintln!("reading {}", snapshot.display());
    let scratch = if to.is_dir() { to } else { directory(to) };
    let (state, machine) = ScratchState::unpack(snapshot, scratch, &StopSignal::listen()?)?;
    let zxid = export_zxid(machine.revision())?;
    let tree = ExportedTree::of(&state.store)?;
    let dropped = unsupported_data(&machine, &state.store);
    check_dropped("ZooKeeper", &dropped, may_drop)?;

    // The folder is made last, because ZooKeeper would start from an empty one with an empty tree.
    eprintln!("writing the znodes");
    let file = folder.join(format!("snapshot.{zxid:x}"));
    let mut unfinished = UnfinishedSnapshot::beside(&scratch.join("export"))?;
    tree.write(&state, zxid, &mut unfinished).map_err(|error| CommandError::local("write", &file, error))?;
    fs::create_dir_all(&folder)
        .and_then(|()| [to, scratch].iter().try_for_each(|parent| File::open(parent)?.sync_all()))
        .map_err(|error| CommandError::local("create", &folder, error))?;
    // In this order, an origin that is left from an earlier export never describes this one.
    handover::write_origin(
        to,
        OarlockPosition { cluster_id: machine.cluster_id(), revision: machine.revision().get() },
    )?;
    unfinished.finish(&file)?;

    let needs = tree.needs();
    if common.is_json() {
        output::print_json(&json!({
            "file": file.display().to_string(), "revision": machine.revision().get(), "zxid": format!("{zxid:#x}"),
            "znodes": tree.znodes, "dropped_ephemerals": tree.ephemerals, "dropped": dropped, "needs": needs,
            "frozen": machine.freeze() == Some(FreezeCause::Alarm),
        }));
    } else {
        say!("wrote {}: {} znodes, zxid {zxid:#x}", file.display(), tree.znodes);
        say!("left out: all sessions, and {} ephemeral znodes", tree.ephemerals);
        dropped.iter().for_each(|line| say!("left out: {line}"));
        needs.iter().for_each(|line| say!("ZooKeeper needs {line}"));
    }
    eprintln!(
        "On every server, move version-2 out of dataDir and dataLogDir. Then copy {} into dataDir, and give it to \
         ZooKeeper's user",
        folder.display()
    );
    warn_unless_frozen(&machine, "oarlock zookeeper freeze");
    Ok(())
}

/// Returns the zxid with which the next epoch begins. ZooKeeper reads the upper half of a zxid as its epoch, and refuses
/// clients that have seen a higher zxid. After a restore or a failover, both halves of a revision may be high.
fn export_zxid(revision: Revision) -> Result<i64, CommandError> {
    let epoch = (revision.get() >> 32) + 1;
    if epoch > EPOCH_MAX {
        return Err(CommandError::ConditionFailed(format!(
            "the revision {revision} is too high to leave room for ZooKeeper's later zxids"
        )));
    }
    Ok((epoch << 32).cast_signed())
}

/// Lists what a state has beside znodes and sessions.
fn unsupported_data(machine: &Machine, view: &dyn View) -> Vec<String> {
    let mut keys = 0;
    view.scan(&Space::Kv.start(), &Space::Kv.end(), false, &mut |_, _| {
        keys += 1;
        ControlFlow::Continue(())
    });

    let ForeignData { locks, pools, quotas, .. } = ForeignData::of(machine, view);
    let mut lines = describe_counts(&[
        ("keys", keys),
        ("locks and elections", locks),
        ("pools", pools),
        ("quotas", quotas),
    ]);
    if machine.auth().enabled {
        lines.push("Oarlock's users and roles, so that only ACLs protect the znodes".to_owned());
    }
    lines
}

/// The facts about a tree that must be known before its first znode is written.
#[derive(Default)]
struct ExportedTree {
    /// Exported znodes, without the root and `/zookeeper`.
    znodes: u64,
    ephemerals: u64,
    has_containers: bool,
    has_ttl_znodes: bool,
    largest_znode_bytes: usize,
    acls: BTreeSet<Bytes>,
    parents_of_ephemerals: HashSet<Vec<u8>>,
}

impl ExportedTree {
    fn of(view: &dyn View) -> Result<Self, CommandError> {
        let mut tree = Self::default();
        ImportedZnode::visit_all(view, |path, znode| tree.add(path, &znode))?;
        Ok(tree)
    }

    fn add(&mut self, path: &[u8], znode: &ImportedZnode) -> Result<(), CommandError> {
        if i32::try_from(znode.creates).is_err() {
            return Err(CommandError::ConditionFailed(format!(
                "the next sequence number of {} is {}, and ZooKeeper counts only to {}. Stop the programs that use this \
                 znode, delete it, create it again, and save a new snapshot",
                escaped_line(path),
                znode.creates,
                i32::MAX
            )));
        }

        match znode.kind {
            ZnodeKind::Ephemeral(_) => {
                self.ephemerals += 1;
                self.parents_of_ephemerals.extend(path::split(path).map(|(parent, _)| parent.to_vec()));
                return Ok(());
            }
            ZnodeKind::Container => self.has_containers = true,
            ZnodeKind::Ttl(_) => self.has_ttl_znodes = true,
            ZnodeKind::Persistent => {}
        }
        self.znodes += u64::from(path != path::ROOT && !path::is_within(path, BUILT_IN));
        self.largest_znode_bytes = self.largest_znode_bytes.max(znode.data.as_ref().map_or(0, Bytes::len));
        self.acls.insert(explicit_acl(path, &znode.acl));
        Ok(())
    }

    fn write(&self, state: &ScratchState, zxid: i64, file: &mut UnfinishedSnapshot) -> ScratchResult<()> {
        let mut writer = ZooKeeperSnapshotWriter::new(&mut file.0, &self.acls);
        ImportedZnode::visit_all(&state.store, |path, znode| {
            if !matches!(znode.kind, ZnodeKind::Ephemeral(_)) {
                let mut converted = convert(path, znode);
                // The export is like one more transaction, which ends all sessions.
                if self.parents_of_ephemerals.contains(path) {
                    converted.stat.pzxid = zxid;
                }
                writer.add(path, &converted)?;
            }
            state.check_not_stopped()
        })?;
        Ok(writer.finish()?)
    }

    /// Lists what ZooKeeper needs for this tree beyond its defaults.
    fn needs(&self) -> Vec<String> {
        let mut needs = Vec::new();
        if self.has_containers || self.has_ttl_znodes {
            needs.push("version 3.5.4 or later, for the containers or TTL znodes".to_owned());
        }
        if self.has_ttl_znodes {
            needs.push("extendedTypesEnabled=true, for the TTL znodes".to_owned());
        }
        if self.largest_znode_bytes > REQUEST_BYTES_DEFAULT {
            needs.push(format!("-Djute.maxbuffer above {}, for the largest znode", self.largest_znode_bytes));
        }
        if self.acls.iter().flat_map(acl::entries).any(|entry| entry.scheme == "sasl") {
            needs.push(
                "SASLAuthenticationProvider and a JAAS file, for the ACLs of the scheme sasl".to_owned(),
            );
        }
        needs
    }
}

/// Returns the ACL that clients see; a built-in znode stores none. It is copied, so that it keeps no data in memory.
fn explicit_acl(path: &[u8], stored: &[u8]) -> Bytes {
    match (path, stored) {
        // Whoever may write there may reconfigure the ensemble.
        (b"/zookeeper/config", _) => Bytes::from_static(acl::READ_ONLY),
        (_, []) => Bytes::from_static(acl::OPEN),
        _ => Bytes::copy_from_slice(stored),
    }
}

fn convert(path: &[u8], znode: ImportedZnode) -> PersistedZnode {
    // Clients must find the versions that they have seen. These wrap, and skip -1, which means "any".
    let version = |changes: u64| ((changes % u64::from(u32::MAX)) as u32).cast_signed();
    let stat = PersistedStat {
        czxid: znode.czxid.get().cast_signed(),
        mzxid: znode.mzxid.get().cast_signed(),
        pzxid: znode.pzxid.get().cast_signed(),
        ctime_ms: znode.ctime_ms.cast_signed(),
        mtime_ms: znode.mtime_ms.cast_signed(),
        version: version(znode.data_changes),
        creates: i32::try_from(znode.creates).expect("the first pass has refused higher counters"),
        aversion: version(znode.acl_changes),
        owner: PersistedStat::owner_of(znode.kind),
    };
    PersistedZnode { acl: explicit_acl(path, &znode.acl), data: znode.data, stat }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::Timeline;

    #[test]
    fn the_zxid_begins_an_epoch_above_the_revision() {
        assert_eq!(export_zxid(Revision(7)).ok(), Some(1 << 32));
        assert_eq!(export_zxid(Revision(0x300_ffff_ffff)).ok(), Some(0x301 << 32));
        assert!(export_zxid(Timeline::NAMED_MAX.first_revision()).is_ok());
        assert!(export_zxid(Timeline::LAST.first_revision()).is_err());
    }
}
