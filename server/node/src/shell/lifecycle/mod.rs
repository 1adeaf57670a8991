//! Start of a member: opens its stores, as its settings and its data directory require.
//!
//! ```text
//! MemberIdentity::find   ids of cluster and member: from the data directory, the settings, or the cluster
//! Stores::open           the data directory of that member, which is set up if it is new
//! Stores::into_replica   consensus and state, which continue from the data on disk
//! ```
//!
//! A founding member writes the initial state of the new cluster itself, because all founding members compute the same
//! one. Every other member begins without data, and receives the log or a snapshot.

mod entry_note;
mod first_start;
mod force_new_cluster;
mod invitation;
mod join_credentials;
mod member_identity;
mod memory_file;
mod rebuild;
mod recovery_notes;
mod replaceable_store;
mod site_orders;
mod stop_note;
mod stores;
mod table_repair;

pub(crate) use self::entry_note::{EntryNote, PlannedHalt};
pub use self::first_start::refuse_etcd_directory;
pub use self::member_identity::{IdentitySource, MemberIdentity, update_first_members};
pub use self::memory_file::MemoryFile;
pub(crate) use self::rebuild::is_noted_diverged;
pub use self::rebuild::{fetch_snapshot, note_diverged, rebuild};
pub(crate) use self::recovery_notes::recovery_notes;
pub use self::replaceable_store::ReplaceableStore;
pub use self::site_orders::{KEPT_UNTIL, read_failover_order, store_failover_order, store_return_order};
pub use self::stop_note::{OverruleError, OverruledMember, StopNote, overrule, take_overrule_order};
pub use self::stores::{BackgroundStores, Stores, disk_bytes};
pub use self::table_repair::{note_damaged_tables, repair_dir, repair_tables};

use crate::core::consensus;
use crate::shell::peer::HandshakeIdentity;
use crate::storage::StorageError;
use oarlock_base::config::Config;
use oarlock_base::net::dial::Dialer;
use oarlock_state::LoadError;
use oarlock_tls::TlsError;
use std::io;
use thiserror::Error;

/// Reason why a member cannot start.
#[derive(Debug, Error)]
pub enum MemberStartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The state cannot be opened, and no other member has replaced it.
    #[error(
        "{0}. Start this member again while an intact one runs, and it repairs itself. If there is none, keep this \
         data directory, and run `oarlock snapshot restore` with the last backup"
    )]
    Unrepaired(StorageError),
    /// Consensus refuses the data on disk.
    #[error(transparent)]
    Consensus(#[from] consensus::ReplicaStartError),
    /// The state cannot be read.
    #[error(transparent)]
    State(#[from] LoadError),
    /// An address cannot be bound.
    #[error("cannot listen on {url} ({setting}): {source}")]
    Listen {
        /// The address.
        url: String,
        /// The setting that names the address.
        setting: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// The keytab, the library or the rules for Kerberos cannot be used.
    #[error("{0}")]
    Kerberos(String),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The cluster does not contain this member, refuses it, or does not respond.
    #[error("cannot become a member: {what}")]
    NotJoined {
        /// The reason, and advice for the operator.
        what: String,
    },
    /// An earlier process of this member has found that its data must not be used.
    #[error("this member has stopped for good, because {reason}. {advice}")]
    Stopped {
        /// The proof that the earlier process had.
        reason: String,
        /// Advice for the operator.
        advice: String,
    },
    /// A basic system call failed.
    #[error("{what}: {source}")]
    System {
        /// The action that failed.
        what: &'static str,
        /// The system's error.
        source: io::Error,
    },
}

/// Identity for handshakes with members, from a process that does not know its ids yet.
fn local_without_identity(config: &Config, version: &'static str) -> HandshakeIdentity {
    HandshakeIdentity {
        version,
        dialer: Dialer::new(config.tls.outgoing_to_members()),
        ..HandshakeIdentity::default()
    }
}

impl MemberStartError {
    /// Refuses a founder at an address at which the cluster of the member at `other` has the member `name`.
    pub(crate) fn address_in_use(other: &str, name: &str) -> Self {
        Self::not_joined(format!(
            "the running cluster of {other} has a member at this one's address, and this member would found another \
             cluster, because its data directory is empty (is its disk mounted?). Run `oarlock member replace {name}`, \
             and start this member with the invitation that it prints; with a plan, run `oarlock plan FOLDER --replace \
             {name}` instead. If that cluster is obsolete, stop it first. If it is new, \
             see --initial-cluster and --initial-cluster-token of both"
        ))
    }

    fn not_joined(what: impl Into<String>) -> Self {
        Self::NotJoined { what: what.into() }
    }
}
