//! The option `--force-new-cluster`: one member continues with its data when most others are lost for good.
//!
//! The member becomes the only one of a new cluster, and former members stop when they reach it. All entries of its log
//! are applied: a write that was acknowledged to a client is in the log, although this member may not know that the
//! entry was committed. Keys, sessions, and everything that sessions hold are kept. The revision, and therefore every
//! later token, is higher than all that the old cluster has issued.
//!
//! The data of the new member is created beside the old data, and replaces it in the last step. The old data is kept.

use super::rebuild::is_noted_diverged;
use super::stores::{log_options, rocks_options};
use super::{MemberIdentity, MemberStartError, Stores, local_without_identity};
use crate::consensus::{self, SnapshotMeta};
use crate::initial_cluster::InitialCluster;
use crate::peer::HandshakeIdentity;
use crate::peer::probe::probe;
use crate::storage::data_dir::{DataDir, DirectoryOwner};
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::rocks::RocksBase;
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::{BaseStore, LogStore, StorageError, StorageResult};
use futures::future::join_all;
use oarlock_base::config::{Config, Founders, Url};
use oarlock_base::observe::Metrics;
use oarlock_state::Machine;
use oarlock_types::command::{ClusterMember, QueryReply};
use oarlock_types::{EntryBody, MemberId, Query};
use slog::{Logger, info, warn};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Makes this member the only one of a new cluster, if the option is set and was not carried out before.
///
/// # Errors
/// A majority responds, or this member's data cannot be used. In both cases, nothing was changed.
pub async fn force_new_cluster(
    config: &Config,
    version: &'static str,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    if !config.force_new_cluster {
        return Ok(());
    }
    let Some(marker) = DataDir::read_marker(&config.data_dir)? else {
        warn!(logger, "--force-new-cluster changes nothing: this member has no data to go on with");
        return Ok(());
    };
    if marker.went_alone {
        warn!(
            logger,
            "--force-new-cluster was carried out before and changes nothing now; take it away. To do it \
            again, start this member once without it"
        );
        return Ok(());
    }
    if is_noted_diverged(&config.data_dir) {
        return Err(refused(
            "this member's state is damaged; go on with another member, or with a saved state",
        ));
    }
    let identity = MemberIdentity::returning(config, &marker)?;
    let (to_open, to_log) = (config.clone(), logger.clone());
    let (stores, ListedMembers { in_state, in_log: members }) =
        blocking(move || open(&to_open, &identity, &to_log)).await?;
    let own = MemberId(marker.member_id);
    if members.is_empty() {
        return Err(refused("this member has received nothing yet; go on with another one"));
    }
    if members.iter().chain(&in_state).all(|member| member.node == own) {
        info!(logger, "--force-new-cluster changes nothing: this member is the only one already");
        return Ok(());
    }
    let local = HandshakeIdentity {
        cluster_id: marker.cluster_id,
        node: own,
        ..local_without_identity(config, version)
    };
    // The last changes in the log may never be committed, so the cluster works only if both lists have a majority.
    if let Some(why) = majority_that_responds(&local, &members).await
        && (in_state.is_empty() || majority_that_responds(&local, &in_state).await.is_some())
    {
        return Err(refused(why));
    }
    let to_make = config.clone();
    let before = blocking(move || create_successor(&to_make, stores, &members)).await?;
    warn!(logger, "this member goes on alone, as a new cluster with all its data. Take --force-new-cluster \
        away, and add other members with empty data directories"; "data_of_before" => before.display().to_string());
    Ok(())
}

fn refused(why: impl Into<String>) -> MemberStartError {
    MemberStartError::System { what: "--force-new-cluster is refused", source: io::Error::other(why.into()) }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MemberStartError> + Send + 'static,
) -> Result<T, MemberStartError> {
    // The job is never cancelled, and a panic in it ends the process.
    tokio::task::spawn_blocking(work).await.map_err(|error| refused(error.to_string()))?
}

/// Members of the old cluster. The state on disk may be far behind the log.
struct ListedMembers {
    in_state: Vec<ClusterMember>,
    /// Members after all changes in the log.
    in_log: Vec<ClusterMember>,
}

fn open(
    config: &Config,
    identity: &MemberIdentity,
    logger: &Logger,
) -> Result<(Stores, ListedMembers), MemberStartError> {
    let stores = Stores::open(config, identity, &Metrics::default(), Arc::new(|chore| chore()), logger)?;
    let state = StateStore::open(stores.base.clone(), stores.state_options)?;
    let machine = Machine::load(&state)?;
    let in_state = match machine.read(&state, &Query::Members) {
        Ok(QueryReply::Members(members)) => members,
        Ok(_) | Err(_) => Vec::new(),
    };
    let (mut in_log, mut conf_state) = (in_state.clone(), machine.conf_state().clone());
    consensus::replay(&*stores.log, machine.applied(), &mut |entry| {
        if let EntryBody::Membership(change) = consensus::decode_entry(entry, &conf_state)?.body {
            let is_changed =
                |node| change.remove.contains(&node) || change.put.iter().any(|put| put.node == node);
            in_log.retain(|member| !is_changed(member.node));
            in_log.extend(change.put);
            conf_state = change.conf_state;
        }
        Ok(())
    })?;
    Ok((stores, ListedMembers { in_state, in_log }))
}

/// Returns a reason to refuse if a majority of these members responds. The operator may not know that the other members
/// work, and would split the cluster in two.
async fn majority_that_responds(local: &HandshakeIdentity, members: &[ClusterMember]) -> Option<String> {
    let voters: Vec<&ClusterMember> = members.iter().filter(|member| !member.learner).collect();
    let answers = join_all(voters.iter().map(|member| is_reachable(local, member))).await;
    let alive = answers.into_iter().filter(|answers| *answers).count();
    if 2 * alive <= voters.len() {
        return None;
    }
    Some(format!(
        "{alive} of {} members are there, this one included, and can go on together. Start it without the flag",
        voters.len()
    ))
}

async fn is_reachable(local: &HandshakeIdentity, member: &ClusterMember) -> bool {
    if member.node == local.node {
        return true;
    }
    let urls: Vec<Url> =
        member.peer_urls.iter().filter_map(|url| Url::parse("peer-urls", url).ok()).collect();
    let replies = join_all(urls.iter().map(|url| probe(local, url))).await;
    let is_it = |(cluster_id, node)| (cluster_id, MemberId(node)) == (local.cluster_id, member.node);
    replies.into_iter().flatten().any(|reply| is_it((reply.cluster_id, reply.member_id)))
}

/// Creates the new member, and replaces the old one by it. Returns the new path of the old data.
fn create_successor(
    config: &Config,
    stores: Stores,
    members: &[ClusterMember],
) -> Result<PathBuf, MemberStartError> {
    let Stores { dir, log, base, snapshots, state_options } = stores;
    let founding = new_cluster(config, &dir, members);
    let identity = DirectoryOwner {
        cluster_id: founding.cluster_id,
        member_id: founding.members[0].node.get(),
        name: config.name.clone(),
    };
    let mut successor = dir.begin_successor(&identity)?;
    base.checkpoint(&successor.state())?;
    let meta = copy_state(config, &successor.state(), &*log, &founding, state_options)?;
    let options = LogOptions { window_bytes: 0, ..log_options(config) };
    let (mut new_log, _) = SegmentedLog::open(Box::new(RealDisk::default()), &successor.log(), options)?;
    consensus::finish_install(&mut new_log, &meta)?;
    successor.finish_setup()?;
    drop((successor, new_log, log, base, snapshots));
    Ok(dir.replace()?)
}

/// Creates a cluster that consists of this member. Its id is unique, even if several clusters are made from the same
/// data.
fn new_cluster(config: &Config, dir: &DataDir, members: &[ClusterMember]) -> InitialCluster {
    let marker = dir.marker();
    let known = members.iter().find(|member| member.node.get() == marker.member_id);
    let known = known.map(|member| member.peer_urls.join(",")).unwrap_or_default();
    let urls = match Url::parse_list("peer-urls", &known) {
        Ok(known) if !config.addresses.has_explicit_peer_urls => known,
        Ok(_) | Err(_) => config.addresses.advertise_peer.clone(),
    };
    let token = format!("{:016x} goes on as {:016x}", marker.cluster_id, rand::random::<u64>());
    InitialCluster::new(&token, &Founders::from([(config.name.clone(), urls)]))
}

/// Applies the whole log to the copied state, and converts the result into the initial state of the new cluster.
fn copy_state(
    config: &Config,
    path: &Path,
    log: &dyn LogStore,
    founding: &InitialCluster,
    options: StateOptions,
) -> Result<SnapshotMeta, MemberStartError> {
    let base: Arc<dyn BaseStore> = Arc::new(RocksBase::open(path, &rocks_options(config))?);
    let mut state = StateStore::open(base, options)?;
    let mut machine = Machine::load(&state)?;
    consensus::replay(log, machine.applied(), &mut |entry| {
        let entry = consensus::decode_entry(entry, machine.conf_state())?;
        let applied = machine.apply(&state, &entry);
        if applied.digest_check.is_some_and(|check| check.ours.is_some_and(|ours| ours != check.theirs)) {
            let what = "it differs from what the last leader had; go on with another member".to_owned();
            return Err(StorageError::State(what));
        }
        state.write_with_events(applied.events, applied.mutations, entry.index.get());
        flush(&mut state, false)
    })?;
    let InitialCluster { cluster_id, members, conf_state } = founding;
    let (index, term) = (machine.applied().get(), machine.applied_term().get());
    state.write(machine.refound_keeping_sessions(&state, members, conf_state.clone(), *cluster_id), index);
    flush(&mut state, true)?;
    Ok(SnapshotMeta { index, term, conf_state: conf_state.clone() })
}

fn flush(state: &mut StateStore, at_once: bool) -> StorageResult<()> {
    let job = if at_once { state.freeze_now() } else { state.maybe_freeze() };
    if let Some(job) = job {
        drop(state.flushed(job.run()?));
    }
    Ok(())
}
