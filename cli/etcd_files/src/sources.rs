//! Chooses the newest database among the sources, and refuses it if any member's log has a write that it may lack.

use crate::directory::{self, MemberFiles};
use crate::file::open_database;
use crate::wal::WalTail;
use crate::{EtcdDatabase, EtcdFileError, OpenEvent, Reporter, SourceKind};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const SNAPSHOT_ADVICE: &str = "Start etcd, save a snapshot with `etcdctl snapshot save`, and import that";

/// Opens one snapshot or database, which may be compressed by gzip, or the data directories of stopped members.
///
/// If etcd ran with `--wal-dir`, those directories are sources, too. A compressed file is unpacked into a nameless
/// file in the directory `scratch`.
pub fn open(
    sources: &[PathBuf],
    scratch: &Path,
    report: &mut dyn FnMut(OpenEvent<'_>),
) -> Result<EtcdDatabase, EtcdFileError> {
    let database = match sources {
        [] => return Err(EtcdFileError::new(Path::new("etcd"), "name a snapshot or a data directory")),
        [file] if !file.is_dir() => open_file(file, scratch, report)?,
        directories => open_directories(directories, scratch, report)?,
    };

    if let Some(version) = &database.storage_version
        && !["3.5.", "3.6.", "3.7."].iter().any(|known| version.starts_with(known))
    {
        report(OpenEvent::Warning(&format!(
            "the data comes from etcd {version}, and only 3.4 to 3.7 are tested. Compare the result with the running \
             etcd by `oarlock etcd verify`"
        )));
    }
    Ok(database)
}

fn open_file(path: &Path, scratch: &Path, report: Reporter<'_>) -> Result<EtcdDatabase, EtcdFileError> {
    let database = open_database(path, scratch, report)?;
    if database.kind == SourceKind::Snapshot {
        return Ok(database);
    }
    if let Some(wal) = directory::wal_beside(path)? {
        return newest_complete(vec![database], &[wal], report);
    }

    report(OpenEvent::Warning(&format!(
        "{} is a database without a checksum and without its log. If etcd was running or had crashed when it was \
         copied, acknowledged writes may be missing. Prefer a snapshot, or the whole data directory",
        path.display()
    )));
    Ok(database)
}

fn open_directories(
    sources: &[PathBuf],
    scratch: &Path,
    report: Reporter<'_>,
) -> Result<EtcdDatabase, EtcdFileError> {
    let mut databases = Vec::new();
    let mut wals = Vec::new();
    let mut without_wal = None;
    for source in sources {
        if !source.metadata().map_err(|error| EtcdFileError::new(source, error))?.is_dir() {
            let reason =
                "a file must be the only source. Name one snapshot, or the members' data directories";
            return Err(EtcdFileError::new(source, reason));
        }
        let files = MemberFiles::in_directory(source)?;
        if let Some(path) = files.database {
            databases.push(open_database(&path, scratch, report)?);
        }
        match files.wal {
            Some(wal) => wals.push(wal),
            None => without_wal = Some(source),
        }
    }

    if databases.is_empty() {
        return Err(EtcdFileError::new(&sources[0], "this is only etcd's log. Name its data directory, too"));
    }
    if let Some(source) = without_wal
        && wals.len() < databases.len()
    {
        let reason = "the log member/wal is missing, so the database may lack acknowledged writes. If etcd ran with \
                      --wal-dir, name that directory, too, for each member. To go without this check, name the file db";
        return Err(EtcdFileError::new(source, reason));
    }

    let mut database = newest_complete(databases, &wals, report)?;
    database.kind = SourceKind::DataDirectory;
    Ok(database)
}

/// Returns the newest database, if it has the writes of all logs. There is at least one of each.
///
/// A member that has crashed does no harm if another one went on, so no log is compared with an older database.
fn newest_complete(
    mut databases: Vec<EtcdDatabase>,
    wals: &[PathBuf],
    report: Reporter<'_>,
) -> Result<EtcdDatabase, EtcdFileError> {
    let consistent_index = databases.iter().map(|database| database.consistent_index).max().unwrap_or(0);
    databases.retain(|database| database.consistent_index == consistent_index);
    let raft_snapshot = directory::numbered_files(&databases[0].path.with_file_name("."), "snap")?.pop();
    let snapshot_index = raft_snapshot.as_ref().map_or(0, |snapshot| snapshot.index);

    let mut logs = Vec::new();
    for wal in wals {
        logs.push((wal.as_path(), WalTail::read(wal, consistent_index, snapshot_index, report)?));
    }
    check_same_cluster(&logs)?;

    // In etcd 3.4, databases with the same index can differ in leases, alarms and compaction.
    let rank = |database: &EtcdDatabase| {
        (check_complete(database, &logs).is_ok(), database.is_frozen(), database.contents().compacted)
    };
    let database = databases.into_iter().max_by_key(rank).expect("one database has the highest index");
    check_complete(&database, &logs)?;

    let members: BTreeSet<u64> = logs.iter().map(|(_, log)| log.owner.member_id).collect();
    if members.len() < database.member_count {
        report(OpenEvent::Warning(&format!(
            "you named the data of {} of {} members. Another member may have later writes, so name all data \
             directories. If etcd 3.4 was restored from a snapshot, the count includes its former members",
            members.len(),
            database.member_count
        )));
    }

    let mut has_v2_data = logs.iter().any(|(_, log)| log.has_v2_writes);
    if let Some(snapshot) = raft_snapshot {
        has_v2_data |= directory::has_v2_keys(&snapshot.path)
            .map_err(|error| EtcdFileError::new(&snapshot.path, error))?;
    }
    if has_v2_data {
        report(OpenEvent::Warning(
            "clients have written keys through etcd's v2 API. Those keys are not imported",
        ));
    }
    Ok(database)
}

fn check_same_cluster(logs: &[(&Path, WalTail)]) -> Result<(), EtcdFileError> {
    let (first_path, first) = &logs[0];
    let Some((path, other)) = logs.iter().find(|(_, log)| log.owner.cluster_id != first.owner.cluster_id)
    else {
        return Ok(());
    };
    let reason = format!(
        "the directories belong to different clusters: this one to {:x}, and {} to {:x}. Name the members of one cluster",
        other.owner.cluster_id,
        first_path.display(),
        first.owner.cluster_id
    );
    Err(EtcdFileError::new(path, reason))
}

fn check_complete(database: &EtcdDatabase, logs: &[(&Path, WalTail)]) -> Result<(), EtcdFileError> {
    let applied = database.consistent_index;
    for (path, log) in logs {
        if let Some((index, subject)) = log.missing_change(database) {
            let reason = format!(
                "the log is ahead of the database, which may lack acknowledged writes: the database ends at entry \
                 {applied}, and entry {index} may change {subject}. {SNAPSHOT_ADVICE}"
            );
            return Err(EtcdFileError::new(path, reason));
        }
    }

    // A log that has lost its end proves nothing about later writes.
    if logs.iter().all(|(_, log)| log.last_index < applied) {
        let reason = format!(
            "the log ends before entry {applied}, which the database has. It is cut off, or was copied while etcd ran. \
             {SNAPSHOT_ADVICE}"
        );
        return Err(EtcdFileError::new(logs[0].0, reason));
    }
    Ok(())
}
