//! Options of an offline store, and its start.

use super::cache::CachedRange;
use super::file::{LockedFolder, MEMBERS};
use super::outbox::DiskOutbox;
use super::sender::OutboxSender;
use super::state::OutboxKeys;
use super::{AbortOnDrop, Offline, OfflineError, OpenOffline, blocking};
use crate::client::Client;
use crate::members_file::MembersFile;
use crate::types::{KeyRange, prefix};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

const ROOT_DEFAULT: &str = "/oarlock/offline";
const MAX_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;

/// Options of an offline store. Created by [`Client::offline`].
#[must_use = "nothing happens until it is opened"]
pub struct OfflineBuilder {
    client: Client,
    folder: PathBuf,
    ranges: Vec<KeyRange>,
    root: String,
    max_bytes: u64,
}

impl Client {
    /// Prepares a [cache and an outbox](crate::offline) in a folder, which is created if necessary. To start while no
    /// member is reachable, create the client with [`connect_lazy`](crate::ClientBuilder::connect_lazy). The folder
    /// also serves as the client's [members file](crate::ClientBuilder::members_file).
    pub fn offline(&self, folder: impl Into<PathBuf>) -> OfflineBuilder {
        OfflineBuilder {
            client: self.clone(),
            folder: folder.into(),
            ranges: Vec::new(),
            root: ROOT_DEFAULT.to_owned(),
            max_bytes: MAX_BYTES_DEFAULT,
        }
    }
}

impl OfflineBuilder {
    /// Keeps a copy of a key or a range on disk and in memory. Can be given several times.
    pub fn prefetch(mut self, range: impl Into<KeyRange>) -> Self {
        let range = range.into();
        if !self.ranges.contains(&range) {
            self.ranges.push(range);
        }
        self
    }

    /// Sets the prefix of the outbox's own keys in the cluster, which the client must be allowed to read and write. A
    /// change is refused while the folder has writes that are not covered. Default: `/oarlock/offline`.
    pub fn root(mut self, root: impl Into<String>) -> Self {
        self.root = root.into();
        self
    }

    /// Sets the total size of the writes that are not covered yet, beyond which new ones are refused. They are in
    /// memory, too. Default: 256 MiB.
    pub fn max_bytes(mut self, bytes: u64) -> Self {
        self.max_bytes = bytes;
        self
    }

    /// Opens the folder, and begins to send and fetch in the background. Does not wait for the cluster. Also succeeds
    /// if the outbox's file is damaged, so that the program can read, and the readable writes are sent.
    ///
    /// # Errors
    /// [`OfflineError::InUse`] if the folder is open elsewhere, and the errors of the disk.
    pub async fn open(self) -> Result<Offline, OfflineError> {
        let Self { client, folder, ranges, root, max_bytes } = self;
        let keys = OutboxKeys::new(&root)?;
        let folder = Arc::new(blocking(move || LockedFolder::open(folder)).await?);
        let (locked, root) = (folder.clone(), keys.root_hash());
        let outbox = Arc::new(blocking(move || DiskOutbox::open(locked, root, max_bytes)).await?);
        let path = folder.path.join(MEMBERS);
        let members = Arc::new(blocking(move || MembersFile::read(path)).await);
        client.remember_members(&members);
        client.save_members().await;
        let opening = ranges.into_iter().map(|range| CachedRange::open(&client, &folder, range));
        let prefetched: Arc<[CachedRange]> = futures::future::join_all(opening).await.into();
        let id = outbox.state.borrow().header.id;
        let conflicts = CachedRange::open(&client, &folder, prefix(keys.conflicts(id))).await;
        let conflicts = Arc::new(Mutex::new(Arc::new(conflicts)));
        let sender = OutboxSender {
            client: client.clone(),
            keys: keys.clone(),
            outbox: outbox.clone(),
            prefetched: prefetched.clone(),
            conflicts: conflicts.clone(),
        };
        let _sender = AbortOnDrop(tokio::spawn(sender.run()));
        Ok(Offline(Arc::new(OpenOffline {
            client,
            folder,
            keys,
            outbox,
            prefetched,
            conflicts,
            _members: members,
            _sender,
        })))
    }
}
