//! Journal of changes of names that are not durable yet, with the means to undo them.
//!
//! As in a file system with a single journal, a sync that makes one change durable also makes all earlier ones durable.

use nix::errno::Errno;
use nix::fcntl::{AtFlags, RenameFlags, renameat, renameat2};
use nix::sys::stat::{FileStat, SFlag, fstatat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::ffi::{OsStr, OsString};
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// A name in a directory.
#[derive(Clone, Debug)]
pub(super) struct NameInDir {
    pub(super) dir: Arc<OwnedFd>,
    pub(super) name: OsString,
}

impl NameInDir {
    pub(super) fn new(dir: &Arc<OwnedFd>, name: &OsStr) -> Self {
        Self { dir: dir.clone(), name: name.to_owned() }
    }

    /// Returns the attributes of the named file. If the name is a symbolic link, returns those of the link.
    pub(super) fn stat(&self) -> Result<FileStat, Errno> {
        fstatat(&self.dir, self.name.as_os_str(), AtFlags::AT_SYMLINK_NOFOLLOW)
    }

    fn rename(&self, to: &Self) -> Result<(), Errno> {
        renameat(&self.dir, self.name.as_os_str(), &to.dir, to.name.as_os_str())
    }

    /// Removes the name and its file.
    pub(super) fn remove(&self) -> Result<(), Errno> {
        let kind = if is_dir(&self.stat()?) { UnlinkatFlags::RemoveDir } else { UnlinkatFlags::NoRemoveDir };
        unlinkat(&self.dir, self.name.as_os_str(), kind)
    }
}

/// Returns whether these are the attributes of a directory.
pub(super) fn is_dir(stat: &FileStat) -> bool {
    SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT == SFlag::S_IFDIR
}

/// A change of the names in a directory.
#[derive(Debug)]
enum Change {
    Added(NameInDir),
    /// A removed name. Its file stays in the trash until the change is durable.
    Removed {
        from: NameInDir,
        trashed: NameInDir,
    },
    Moved {
        from: NameInDir,
        to: NameInDir,
    },
    /// A rename onto an existing name, whose file stays in the trash. A power cut keeps both parts, or neither.
    Replaced {
        from: NameInDir,
        to: NameInDir,
        trashed: NameInDir,
    },
    Exchanged(NameInDir, NameInDir),
}

/// Changes of names since the last durable one.
#[derive(Debug)]
pub(super) struct NameJournal {
    /// Changes in their order, each with the inode number of the affected file.
    changes: Vec<(u64, Change)>,
    trash: Arc<OwnedFd>,
    removed_count: u64,
}

impl NameJournal {
    /// Creates an empty journal that keeps removed files in the directory `trash` while they may come back.
    pub(super) fn new(trash: OwnedFd) -> Self {
        Self { changes: Vec::new(), trash: Arc::new(trash), removed_count: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.changes.len()
    }

    /// Returns whether the journal has a change of this file's names.
    pub(super) fn is_about(&self, inode: u64) -> bool {
        self.changes.iter().any(|(about, _)| *about == inode)
    }

    /// Records that a name was created.
    pub(super) fn added(&mut self, inode: u64, entry: NameInDir) {
        self.changes.push((inode, Change::Added(entry)));
    }

    /// Removes a name, and moves the file to the trash.
    pub(super) fn remove(&mut self, from: NameInDir) -> Result<(), Errno> {
        let inode = from.stat()?.st_ino;
        let trashed = self.move_to_trash(&from)?;
        self.changes.push((inode, Change::Removed { from, trashed }));
        Ok(())
    }

    fn move_to_trash(&mut self, entry: &NameInDir) -> Result<NameInDir, Errno> {
        self.removed_count += 1;
        let trashed = NameInDir { dir: self.trash.clone(), name: self.removed_count.to_string().into() };
        entry.rename(&trashed)?;
        Ok(trashed)
    }

    /// Renames a file. A file that had the new name is removed.
    pub(super) fn rename(&mut self, from: NameInDir, to: NameInDir) -> Result<(), Errno> {
        let moved = from.stat()?;
        let change = match to.stat() {
            // Both names belong to the same file, and rename(2) leaves both in place.
            Ok(there) if there.st_ino == moved.st_ino => return Ok(()),
            Ok(_) => {
                let trashed = self.move_to_trash(&to)?;
                if let Err(error) = from.rename(&to) {
                    trashed.rename(&to)?;
                    return Err(error);
                }
                Change::Replaced { from, to, trashed }
            }
            Err(Errno::ENOENT) => {
                from.rename(&to)?;
                Change::Moved { from, to }
            }
            Err(error) => return Err(error),
        };
        self.changes.push((moved.st_ino, change));
        Ok(())
    }

    /// Exchanges two names.
    pub(super) fn exchange(&mut self, a: NameInDir, b: NameInDir) -> Result<(), Errno> {
        let inode = a.stat()?.st_ino;
        exchange(&a, &b)?;
        self.changes.push((inode, Change::Exchanged(a, b)));
        Ok(())
    }

    /// Records that all changes are durable. Returns the files in the trash that are not needed any more.
    pub(super) fn synced(&mut self) -> Vec<NameInDir> {
        let trashed = |(_, change)| match change {
            Change::Removed { trashed, .. } | Change::Replaced { trashed, .. } => Some(trashed),
            Change::Added(_) | Change::Moved { .. } | Change::Exchanged(..) => None,
        };
        self.changes.drain(..).filter_map(trashed).collect()
    }

    /// Undoes all changes except for the first `kept`.
    pub(super) fn take_back(&mut self, kept: usize) -> Result<(), Errno> {
        while self.changes.len() > kept {
            self.take_back_last()?;
        }
        self.synced().iter().try_for_each(NameInDir::remove)
    }

    fn take_back_last(&mut self) -> Result<(), Errno> {
        match self.changes.pop() {
            None => Ok(()),
            Some((_, Change::Added(entry))) => entry.remove(),
            Some((_, Change::Removed { from, trashed })) => trashed.rename(&from),
            Some((_, Change::Moved { from, to })) => to.rename(&from),
            Some((_, Change::Replaced { from, to, trashed })) => {
                to.rename(&from)?;
                trashed.rename(&to)
            }
            Some((_, Change::Exchanged(a, b))) => exchange(&a, &b),
        }
    }
}

fn exchange(a: &NameInDir, b: &NameInDir) -> Result<(), Errno> {
    let flags = RenameFlags::RENAME_EXCHANGE;
    renameat2(&a.dir, a.name.as_os_str(), &b.dir, b.name.as_os_str(), flags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;

    struct Test {
        _dir: tempfile::TempDir,
        tree: std::path::PathBuf,
        top: Arc<OwnedFd>,
        journal: NameJournal,
    }

    impl Test {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let (tree, trash) = (dir.path().join("tree"), dir.path().join("trash"));
            fs::create_dir(&tree).unwrap();
            fs::create_dir(&trash).unwrap();
            let open = |path: &Path| OwnedFd::from(fs::File::open(path).unwrap());
            let (top, journal) = (Arc::new(open(&tree)), NameJournal::new(open(&trash)));
            Self { _dir: dir, tree, top, journal }
        }

        fn entry(&self, name: &str) -> NameInDir {
            NameInDir::new(&self.top, OsStr::new(name))
        }

        fn make(&mut self, name: &str) {
            fs::write(self.tree.join(name), name).unwrap();
            let entry = self.entry(name);
            self.journal.added(entry.stat().unwrap().st_ino, entry);
        }

        /// Returns each name with the content of its file, which is the name under which the test created it.
        fn all(&self) -> Vec<(String, String)> {
            let mut all: Vec<_> = fs::read_dir(&self.tree)
                .unwrap()
                .map(|entry| entry.unwrap())
                .map(|entry| {
                    (entry.file_name().into_string().unwrap(), fs::read_to_string(entry.path()).unwrap())
                })
                .collect();
            all.sort();
            all
        }
    }

    fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
        all.iter().map(|(name, contents)| ((*name).to_owned(), (*contents).to_owned())).collect()
    }

    #[test]
    fn a_chain_of_changes_is_taken_back_in_reverse() {
        let mut test = Test::new();
        test.make("a");
        test.make("b");
        test.journal.synced();
        test.make("c");
        test.journal.rename(test.entry("a"), test.entry("b")).unwrap();
        test.journal.remove(test.entry("c")).unwrap();
        test.make("c");
        test.journal.exchange(test.entry("b"), test.entry("c")).unwrap();
        assert_eq!(test.all(), pairs(&[("b", "c"), ("c", "a")]));
        test.journal.take_back(0).unwrap();
        assert_eq!(test.all(), pairs(&[("a", "a"), ("b", "b")]));
    }

    #[test]
    fn the_first_changes_can_survive() {
        let mut test = Test::new();
        test.make("a");
        test.make("b");
        test.journal.rename(test.entry("a"), test.entry("c")).unwrap();
        test.journal.take_back(1).unwrap();
        assert_eq!(test.all(), pairs(&[("a", "a")]));
        assert_eq!(test.journal.len(), 0);
    }

    #[test]
    fn a_name_that_a_rename_replaces_is_never_missing() {
        for (kept, expected) in [(0, &[("a", "a"), ("b", "b")][..]), (1, &[("b", "a")])] {
            let mut test = Test::new();
            test.make("a");
            test.make("b");
            test.journal.synced();
            test.journal.rename(test.entry("a"), test.entry("b")).unwrap();
            test.journal.take_back(kept).unwrap();
            assert_eq!(test.all(), pairs(expected));
        }
    }

    #[test]
    fn a_file_is_buried_once_its_end_is_durable() {
        let mut test = Test::new();
        test.make("a");
        assert!(test.journal.synced().is_empty());
        test.journal.remove(test.entry("a")).unwrap();
        assert_eq!(test.journal.len(), 1);
        test.journal.synced().iter().for_each(|trashed| trashed.remove().unwrap());
        assert_eq!(fs::read_dir(test.tree.with_file_name("trash")).unwrap().count(), 0);
        test.journal.take_back(0).unwrap();
        assert_eq!(test.all(), []);
    }

    #[test]
    fn a_rename_that_fails_changes_nothing() {
        let mut test = Test::new();
        test.make("a");
        let gone = test.entry("gone");
        assert_eq!(test.journal.rename(gone, test.entry("a")), Err(Errno::ENOENT));
        assert_eq!(test.all(), pairs(&[("a", "a")]));
        assert_eq!(test.journal.len(), 1);
    }
}
