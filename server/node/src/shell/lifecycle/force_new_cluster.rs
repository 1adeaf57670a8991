//! The option `--force-new-cluster`: one member continues with its data when most others are lost for good.
//!
//! The member becomes the only one of a new cluster, and former members that start later wait. All entries of its log
//! are applied: a write that was acknowledged to a client is in the log, although this member may not know that the
//! entry was committed. Keys, sessions, and everything that sessions hold are kept. The revision, and therefore every
//! later token, is higher than all that the old cluster has issued.
//!
//! The data of the new member is created beside the old data, and replaces it in the last step. The old data is kept.
//!
//! Only the first start with the option can force. It *spends* the option, whatever comes of it, until a start without
//! it. Otherwise a supervisor would repeat the attempt until a few lost packets let it through. A member that is refused
//! starts normally: if it exited, settings that all members share would stop two of them, and then force the third.

use super::rebuild::is_noted_diverged;
use super::stores::{log_options, rocks_options};
use super::{MemberIdentity, MemberStartError, Stores, local_without_identity, recovery_notes};
use crate::core::consensus::{self, SnapshotMeta};
use crate::core::initial_cluster::InitialCluster;
use crate::planted_bugs::planted;
use crate::shell::peer::HandshakeIdentity;
use crate::shell::peer::probe::probe;
use crate::storage::data_dir::{DataDir, DirectoryOwner};
use crate::storage::dir_changes::sync_parent;
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::rocks::{RocksBase, verify_tables};
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::{BaseStore, LogStore, StorageError, StorageResult, io_error};
use futures::future::join_all;
use oarlock_base::config::{Config, Founders, Url};
use oarlock_base::observe::Metrics;
use oarlock_proto::unstable::peer::ProbeReply;
use oarlock_state::{Machine, RecoveryKind, RecoveryPlan};
use oarlock_types::command::{ClusterMember, QueryReply};
use oarlock_types::{Command, EntryBody, MemberId, Query};
use slog::{Logger, info, warn};
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which a member looks for a majority before it goes on alone, so that members that start together meet.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// Timeout of one probe within that time, and the pause after a round of probes.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// File in the data directory that says that the option is spent. It is outside of `member`, which gets replaced.
const SPENT: &str = "force-spent";

/// Result of the first start with the option.
enum ForceOutcome {
    /// The member goes on alone. Its former data is at this path.
    Forced(PathBuf),
    /// There is nothing to force, for this reason.
    Needless(&'static str),
    /// Forcing would do harm, for this reason.
    Refused(String),
}

/// Makes this member the only one of a new cluster, if the option is set and not spent.
///
/// # Errors
/// This member's data cannot be used. Nothing was changed then, and the option is not spent.
pub async fn force_new_cluster(
    config: &Config,
    version: &'static str,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    const AGAIN: &str = "Remove the flag. To use it again, first start this member once without it";
    let spent = config.data_dir.join(SPENT);
    if !config.force_new_cluster {
        return Ok(rearm(&spent)?);
    }
    if spent.exists() || DataDir::read_marker(&config.data_dir)?.is_some_and(|marker| marker.went_alone) {
        warn!(logger, "--force-new-cluster was spent by an earlier start, and changes nothing now"; "advice" => AGAIN);
        return Ok(());
    }

    let outcome = try_to_force(config, version, logger).await?;
    spend(&config.data_dir, &spent)?;
    match outcome {
        ForceOutcome::Refused(_) if planted("refusal_not_spent") => rearm(&spent)?,
        ForceOutcome::Needless(_) if planted("joiner_stays_armed") => rearm(&spent)?,
        ForceOutcome::Forced(before) => {
            warn!(logger, "this member goes on alone, as a new cluster with all its data. \
            Remove --force-new-cluster, and add other members with empty data directories";
            "data_of_before" => before.display().to_string())
        }
        ForceOutcome::Needless(why) => {
            warn!(logger, "--force-new-cluster changes nothing: {}", why; "advice" => AGAIN)
        }
        ForceOutcome::Refused(why) => {
            warn!(logger, "--force-new-cluster is refused, and this member starts as usual: {}", why; "advice" => AGAIN);
        }
    }
    Ok(())
}

fn spend(data_dir: &Path, spent: &Path) -> StorageResult<()> {
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
    made.and_then(|()| std::fs::File::create(spent)).map_err(|error| io_error("write", spent, error))?;
    sync_parent(spent)
}

fn rearm(spent: &Path) -> StorageResult<()> {
    if !spent.exists() {
        return Ok(());
    }
    std::fs::remove_file(spent).map_err(|error| io_error("remove", spent, error))?;
    sync_parent(spent)
}

async fn try_to_force(
    config: &Config,
    version: &'static str,
    logger: &Logger,
) -> Result<ForceOutcome, MemberStartError> {
    let Some(marker) = DataDir::read_marker(&config.data_dir)? else {
        return Ok(ForceOutcome::Needless("this member has no data to go on with"));
    };
    if is_noted_diverged(&config.data_dir) {
        let why = "this member's state is damaged; go on with another member, or with a saved state";
        return Ok(ForceOutcome::Refused(why.to_owned()));
    }

    let identity = MemberIdentity::returning(config, &marker)?;
    let (to_open, to_log) = (config.clone(), logger.clone());
    let (stores, listed) = blocking(move || open(&to_open, &identity, &to_log)).await?;
    let own = MemberId(marker.member_id);
    if listed.in_log.is_empty() {
        return Ok(ForceOutcome::Refused(
            "this member has received nothing yet; go on with another one".to_owned(),
        ));
    }
    if listed.in_log.iter().chain(&listed.in_state).all(|member| member.node == own) {
        return Ok(ForceOutcome::Needless("this member is the only one already"));
    }

    info!(logger, "--force-new-cluster first looks for the other members"; "seconds" => SEARCH_TIME.as_secs());
    let local = HandshakeIdentity {
        cluster_id: marker.cluster_id,
        node: own,
        ..local_without_identity(config, version)
    };
    if let Some(why) = search_for_objection(&local, &listed).await {
        return Ok(ForceOutcome::Refused(why));
    }

    let to_make = config.clone();
    let to_log = logger.clone();
    blocking(move || create_successor(&to_make, stores, &listed.in_log, &to_log))
        .await
        .map(ForceOutcome::Forced)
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
    /// Further addresses at which members may be: from moves in the log, and from `--initial-cluster`.
    other_urls: Vec<Url>,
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
    let mut other_urls = config.addresses.other_founders.clone();
    consensus::replay(&*stores.log, machine.applied(), &mut |entry| {
        match consensus::decode_entry(entry, &conf_state)?.body {
            EntryBody::Membership(change) => {
                let is_changed =
                    |node| change.remove.contains(&node) || change.put.iter().any(|put| put.node == node);
                in_log.retain(|member| !is_changed(member.node));
                in_log.extend(change.put);
                conf_state = change.conf_state;
            }
            EntryBody::Proposals { proposals, .. } => {
                for proposal in proposals {
                    if let Command::UpdateMember { peer_urls, .. } = proposal.command {
                        other_urls.extend(valid_urls(&peer_urls));
                    }
                }
            }
            EntryBody::Empty => {}
        }
        Ok(())
    })?;
    Ok((stores, ListedMembers { in_state, in_log, other_urls }))
}

fn valid_urls(texts: &[String]) -> impl Iterator<Item = Url> {
    texts.iter().filter_map(|url| Url::parse("peer-urls", url).ok())
}

/// Asks the other members again and again. Returns a reason to refuse as soon as there is one: the operator may not know
/// that they work, and would split the cluster in two.
async fn search_for_objection(local: &HandshakeIdentity, listed: &ListedMembers) -> Option<String> {
    let others = listed.in_log.iter().chain(&listed.in_state).filter(|member| member.node != local.node);
    let urls = others.flat_map(|member| valid_urls(&member.peer_urls));
    let urls: BTreeSet<Url> = urls.chain(listed.other_urls.iter().cloned()).collect();

    let deadline = Instant::now() + SEARCH_TIME;
    loop {
        // The last round begins after the deadline, so that it finds a member that has started meanwhile.
        let is_last_round = Instant::now() >= deadline;
        let probes = urls.iter().map(|url| tokio::time::timeout(PROBE_TIMEOUT, probe(local, url)));
        let replies: Vec<ProbeReply> = join_all(probes).await.into_iter().flatten().flatten().collect();
        let objection = objection(local, listed, &replies);
        if objection.is_some() || is_last_round {
            return objection;
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}

fn objection(local: &HandshakeIdentity, listed: &ListedMembers, replies: &[ProbeReply]) -> Option<String> {
    if let Some(forced) = replies.iter().find(|reply| reply.former_cluster == local.cluster_id) {
        return Some(format!(
            "the member at {} has gone on as a new cluster already",
            forced.peer_urls.join(",")
        ));
    }

    let able = replies.iter().filter(|reply| reply.cluster_id == local.cluster_id && !reply.is_waiting);
    let able: Vec<MemberId> = able.map(|reply| MemberId(reply.member_id)).chain([local.node]).collect();
    let count = |members: &[ClusterMember]| {
        let voters = members.iter().filter(|member| !member.learner);
        (voters.clone().filter(|member| able.contains(&member.node)).count(), voters.count())
    };
    let is_majority = |(alive, voters): (usize, usize)| 2 * alive > voters;

    // The last changes in the log may never be committed, so the cluster works only if both lists have a majority.
    let (alive, voters) = count(&listed.in_log);
    let works =
        is_majority((alive, voters)) && (listed.in_state.is_empty() || is_majority(count(&listed.in_state)));
    works.then(|| format!("{alive} of {voters} members are there, this one included, and can go on together"))
}

/// Creates the new member, and replaces the old one by it. Returns the new path of the old data.
fn create_successor(
    config: &Config,
    stores: Stores,
    members: &[ClusterMember],
    logger: &Logger,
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
    if let Err(error) = verify_tables(&successor.state(), &mut |_| ControlFlow::Continue(())) {
        // Forcing goes on, because this member may have the last copy of the data.
        warn!(logger, "the data is damaged, so the new cluster can neither grow nor save a backup"; "error" => %error);
    }
    let meta = copy_state(config, &successor.state(), &*log, &founding, state_options, logger)?;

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
    logger: &Logger,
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
    let index = machine.applied().get();
    let term = machine.applied_term().get();
    let plan = RecoveryPlan {
        kind: RecoveryKind::Force,
        above: config.recovery.above,
        pause_ms: config.recovery.pause_ms,
        ..RecoveryPlan::default()
    };
    let needed_pause_ms = Machine::needed_pause_ms(&state);
    state.write(machine.refound(&state, members, conf_state.clone(), *cluster_id, &plan), index);
    flush(&mut state, true)?;

    for note in recovery_notes(&Machine::load(&state)?, &plan, needed_pause_ms) {
        warn!(logger, "about this recovery"; "note" => note);
    }
    Ok(SnapshotMeta { index, term, conf_state: conf_state.clone() })
}

fn flush(state: &mut StateStore, at_once: bool) -> StorageResult<()> {
    let job = if at_once { state.freeze_now() } else { state.maybe_freeze() };
    if let Some(job) = job {
        drop(state.flushed(job.run()?));
    }
    Ok(())
}
