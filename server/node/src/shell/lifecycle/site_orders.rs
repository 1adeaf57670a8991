//! Orders of operators that a member carries out by a restart: to begin a timeline, or to return to a newer one.
//!
//! A running member writes the order into its data directory and ends. Each start looks for orders, so a crash at any
//! moment changes nothing.

use super::MemberStartError;
use super::member_identity::write_first_members;
use super::stores::{log_options, rocks_options};
use crate::core::log_format::member_from_proto;
use crate::core::sites::FailoverOrder;
use crate::core::sites::wire::{order_from_proto, order_to_proto};
use crate::storage::data_dir::{DataDir, DirectoryOwner, MEMBER};
use crate::storage::disk::RealDisk;
use crate::storage::log::SegmentedLog;
use crate::storage::rocks::RocksBase;
use crate::storage::{StorageError, StorageResult, checked_file, io_error};
use oarlock_base::config::Config;
use oarlock_proto::unstable::peer as pb;
use oarlock_types::MemberId;
use prost::Message;
use slog::{Logger, warn};
use std::io::Write;
use std::path::Path;

/// The last order to begin a timeline. It stays, for members of the site that have missed it.
const FAILOVER_ORDER: &str = "failover-order";
const RETURN_ORDER: &str = "return-order";
/// File in the old data of a returned member, with the last revision that the new timeline has kept.
pub const KEPT_UNTIL: &str = "kept-until.json";

/// Stores an order to begin a timeline.
///
/// # Errors
/// Errors of the file system.
pub fn store_failover_order(data_dir: &Path, order: &FailoverOrder) -> StorageResult<()> {
    checked_file::write(&data_dir.join(MEMBER).join(FAILOVER_ORDER), &order_to_proto(order).encode_to_vec())
}

/// Stores an order to begin anew in a newer timeline.
///
/// # Errors
/// Errors of the file system.
pub fn store_return_order(data_dir: &Path, order: &pb::ReturnOrder) -> StorageResult<()> {
    checked_file::write(&data_dir.join(MEMBER).join(RETURN_ORDER), &order.encode_to_vec())
}

/// Reads the last order to begin a timeline.
///
/// # Errors
/// The file is damaged.
pub fn read_failover_order(data_dir: &Path) -> StorageResult<Option<FailoverOrder>> {
    Ok(read(data_dir, FAILOVER_ORDER)?.map(order_from_proto))
}

fn read<M: Message + Default>(data_dir: &Path, name: &str) -> StorageResult<Option<M>> {
    let bytes: Option<Vec<u8>> = checked_file::read(&data_dir.join(MEMBER).join(name))?;
    let order = bytes.map(|bytes| M::decode(bytes.as_slice())).transpose();
    order.map_err(|error| StorageError::State(format!("the file {name} cannot be read: {error}")))
}

/// Gives the data directory the identity that its orders require. Consensus does the rest of a failover.
pub(super) fn carry_out_orders(config: &Config, logger: &Logger) -> Result<(), MemberStartError> {
    let Some(marker) = DataDir::read_marker(&config.data_dir)? else { return Ok(()) };
    let owner = DirectoryOwner {
        cluster_id: marker.cluster_id,
        member_id: marker.member_id,
        name: config.name.clone(),
    };
    if let Some(order) = read(&config.data_dir, RETURN_ORDER)? {
        return begin_anew(config, DataDir::open(&config.data_dir, &owner)?, order, logger);
    }
    if let Some(order) =
        read_failover_order(&config.data_dir)?.filter(|order| order.cluster_id != marker.cluster_id)
    {
        warn!(logger, "this member's site takes over"; "timeline" => order.timeline.0);
        DataDir::open(&config.data_dir, &owner)?.change_cluster(order.cluster_id)?;
    }
    Ok(())
}

/// Replaces the member by an empty one with the ids of the order, and keeps the old data.
fn begin_anew(
    config: &Config,
    dir: DataDir,
    order: pb::ReturnOrder,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    let path = config.data_dir.join(MEMBER).join(KEPT_UNTIL);
    let note = serde_json::json!({
        "revision": order.kept_revision, "index": order.kept_index, "stamp_ms": order.kept_stamp_ms,
    });
    let written = std::fs::File::create(&path).and_then(|mut file| {
        writeln!(file, "{note}")?;
        file.sync_all()
    });
    written.map_err(|error| io_error("write", &path, error))?;
    let owner = DirectoryOwner {
        cluster_id: order.cluster_id,
        member_id: order.member_id,
        name: config.name.clone(),
    };
    let mut successor = dir.begin_replacement(&owner)?;
    drop(SegmentedLog::open(Box::new(RealDisk::default()), &successor.log(), log_options(config))?);
    drop(RocksBase::create(&successor.state(), &rocks_options(config))?);
    let members: Vec<_> = order.members.into_iter().map(member_from_proto).collect();
    write_first_members(&members, successor.root())?;
    successor.finish_setup()?;
    drop(successor);
    let before = dir.replace()?;
    warn!(logger, "this member returns to a newer timeline, empty and under a new id";
        "id" => %MemberId(order.member_id), "data_of_before" => before.display().to_string());
    Ok(())
}
