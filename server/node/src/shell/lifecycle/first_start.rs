//! Start-up checks for a member with an empty data directory.
//!
//! A new member may create a cluster or join one. A member that lost its data must not reuse its id, because it has
//! forgotten its Raft votes and acknowledgements. The other members recognize it by its earlier connections, or by the
//! program version that it published in the replicated state.

use super::member_identity::{MemberIdentity, PAUSE};
use super::{MemberStartError, local_without_identity};
use crate::planted_bugs::planted;
use crate::shell::peer::probe::probe;
use crate::storage::StorageError;
use crate::storage::data_dir::{DataDir, DirectoryOwner, MEMBER};
use futures::future::join_all;
use oarlock_base::config::{Config, Founders, Url, texts};
use oarlock_proto::unstable::peer::ProbeReply;
use oarlock_types::ClusterId;
use oarlock_types::command::ClusterMember;
use slog::{Logger, info};
use std::path::Path;

/// Number of attempts between two log lines about members that do not answer.
const ATTEMPTS_PER_LOG_LINE: usize = 10;

const START_MISSING: &str =
    "start the missing members; with the packages, run `systemctl start oarlock` there";
const LOST_DATA: &str =
    "has taken part in the cluster before, and its data directory is empty now (is its disk mounted?)";

/// Refuses a data directory of etcd, in which a member would start without any keys.
///
/// # Errors
/// The directory has etcd's data, and none of Oarlock.
pub fn refuse_etcd_directory(path: &Path) -> Result<(), StorageError> {
    let has = |folder: &str| path.join(MEMBER).join(folder).is_dir();
    if !(has("wal") || has("snap")) || DataDir::has_member(path) {
        return Ok(());
    }
    Err(StorageError::WrongDirectory {
        path: path.to_owned(),
        what: "belongs to etcd, and Oarlock cannot read etcd's files".into(),
        advice: "Nothing was changed. Give --data-dir a new directory, and import the data as docs/from-etcd.md shows \
                 (installed in /usr/share/doc/oarlock)",
    })
}

/// Asks the other founding members whether this one ran before.
///
/// Normally asks each member once, and ignores those that it cannot reach. With `--wait-for-all-members`, or if
/// `--join-token-file` names a missing file, waits until all of them answer. Otherwise this member could vote, or found a
/// second cluster with another empty one, while the members that know it are down.
pub(super) async fn refuse_lost_data(
    config: &Config,
    own: &DirectoryOwner,
    founders: &Founders,
    version: &'static str,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    let local = local_without_identity(config, version);
    let mut unconfirmed: Vec<(&String, &Vec<Url>)> =
        founders.iter().filter(|(name, _)| **name != own.name).collect();
    for attempt in 0.. {
        let urls: Vec<(&String, &Url)> =
            unconfirmed.iter().flat_map(|(name, urls)| urls.iter().map(|url| (*name, url))).collect();
        let answers = join_all(urls.iter().map(|(_, url)| probe(&local, url))).await;
        let mut reasons = Vec::new();
        for ((name, url), answer) in urls.into_iter().zip(answers) {
            match answer.map(|reply| check_founder(config, own, url, &reply)) {
                Ok(Ok(FounderCheck::Allowed)) => unconfirmed.retain(|(other, _)| *other != name),
                Ok(Ok(FounderCheck::AddressInUse)) => {
                    return Err(MemberStartError::address_in_use(&url.to_string(), &own.name));
                }
                Ok(Ok(FounderCheck::Unknown)) => {
                    reasons.push(format!("{name} at {url}: it has not received the state yet"))
                }
                Ok(Err(what)) => return Err(MemberStartError::not_joined(what)),
                Err(error) => reasons.push(format!("{name} at {url}: {error}")),
            }
        }
        let waits = config.wait_for_all_members || config.missing_invitation.is_some();
        if unconfirmed.is_empty() || !waits || planted("new_directory_votes") {
            break;
        }
        if let Some(file) = config.missing_invitation.as_deref().filter(|file| file.exists()) {
            let what = format!("{} exists now; start this member again to join with it", file.display());
            return Err(MemberStartError::not_joined(what));
        }
        if attempt % ATTEMPTS_PER_LOG_LINE == 0 {
            info!(logger, "waiting for all members of --initial-cluster, because one of them may have data";
                "missing" => reasons.join("; "), "advice" => START_MISSING);
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Refuses the id that a newcomer has found by its peer addresses, if a member has run under that id before.
///
/// Asks all other members as well: the one that gave the list may be behind, and a member connects before it publishes
/// its version. A newcomer that is listed as a voter waits until it and the silent voters are no majority. They could
/// have committed a write of which no other member knows.
pub(super) async fn refuse_reused_id(
    config: &Config,
    newcomer: &MemberIdentity,
    version: &'static str,
    logger: &Logger,
) -> Result<(), MemberStartError> {
    let own = &newcomer.owner;
    let local = local_without_identity(config, version);
    let voters: Vec<&ClusterMember> = newcomer.members.iter().filter(|member| !member.learner).collect();
    let is_voter = voters.iter().any(|member| member.node.get() == own.member_id);
    let others = newcomer.members.iter().filter(|member| member.node.get() != own.member_id);
    let urls: Vec<Url> = others
        .flat_map(|member| &member.peer_urls)
        .filter_map(|url| Url::parse("peer-urls", url).ok())
        .collect();
    let mut silent: Vec<&ClusterMember> =
        voters.iter().copied().filter(|member| member.node.get() != own.member_id).collect();
    for attempt in 0.. {
        let replies = join_all(urls.iter().map(|url| probe(&local, url))).await;
        let replies: Vec<ProbeReply> =
            replies.into_iter().flatten().filter(|reply| reply.cluster_id == own.cluster_id).collect();
        if newcomer.has_published() || replies.iter().any(|reply| has_taken_part(own, reply)) {
            let name = &own.name;
            return Err(MemberStartError::not_joined(format!(
                "{name:?} {LOST_DATA}. Its member id cannot be reused: run `oarlock member replace {name}`, and start this member with the \
                 invitation that it prints. With a plan, run `oarlock plan FOLDER --replace {name}` instead"
            )));
        }
        silent.retain(|member| replies.iter().all(|reply| reply.member_id != member.node.get()));
        let has_enough_answers = silent.is_empty() || 2 * (silent.len() + 1) <= voters.len();
        if !is_voter || has_enough_answers || planted("new_directory_votes") {
            break;
        }
        if attempt % ATTEMPTS_PER_LOG_LINE == 0 {
            let names: Vec<&str> = silent.iter().map(|member| member.name.as_str()).collect();
            info!(logger, "waiting for more voters, because one of them may know that this member had data";
                "missing" => names.join(", "), "advice" => START_MISSING);
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

fn has_taken_part(own: &DirectoryOwner, reply: &ProbeReply) -> bool {
    let has_published =
        reply.members.iter().any(|member| member.node == own.member_id && !member.version.is_empty());
    has_published || reply.heard.contains(&own.member_id)
}

/// Result of asking another member whether this one may be a founder.
enum FounderCheck {
    Allowed,
    /// The other member has not received the state yet.
    Unknown,
    /// The other member is of another cluster, which has a member at this one's address. After a restore, or a change
    /// of the founding flags, they no longer compute the id of the running cluster.
    AddressInUse,
}

/// Checks, by the reply of another member, whether this member may be a founder.
///
/// # Errors
/// The reason why this member must not be a founder, with advice.
fn check_founder(
    config: &Config,
    own: &DirectoryOwner,
    url: &Url,
    reply: &ProbeReply,
) -> Result<FounderCheck, String> {
    let (name, file) = (&own.name, config.missing_invitation.as_deref().map(Path::display));
    // A member that was started with `--force-new-cluster` belongs to another cluster now.
    if ![reply.cluster_id, reply.former_cluster].contains(&own.cluster_id) {
        let own_urls = texts(&config.addresses.advertise_peer);
        let is_listed =
            reply.members.iter().flat_map(|member| &member.peer_urls).any(|url| own_urls.contains(url));
        return match file {
            Some(file) if reply.cluster_id != 0 => Err(format!(
                "{url} is a member of the running cluster {}, and this member would found another one. To join, put \
                 the output of `oarlock member invite {name} --peer-urls {}` or `oarlock member replace {name}` into {file}",
                ClusterId(reply.cluster_id),
                own_urls.join(",")
            )),
            Some(_) | None if is_listed && !planted("founder_ignores_address") => {
                Ok(FounderCheck::AddressInUse)
            }
            Some(_) | None => Ok(FounderCheck::Allowed),
        };
    }
    if reply.members.is_empty() {
        return Ok(FounderCheck::Unknown);
    }
    let (what, command) = if reply.members.iter().all(|member| member.node != own.member_id) {
        let urls = texts(&config.addresses.advertise_peer).join(",");
        ("was removed from the cluster", format!("invite {name} --peer-urls {urls}"))
    } else if has_taken_part(own, reply) {
        (LOST_DATA, format!("replace {name}"))
    } else {
        return Ok(FounderCheck::Allowed);
    };
    Err(match file {
        Some(file) => format!(
            "{name:?} {what}. Its member id cannot be reused: put the output of `oarlock member {command}` into {file}"
        ),
        None => format!(
            "{name:?} {what}. Its member id cannot be reused: run `oarlock member {command}`, and start this member with the \
             invitation that it prints. Or remove the member if it is still listed, and add it anew (`oarlock member \
             add`, then --initial-cluster-state existing). With a plan, use `oarlock plan FOLDER` with --replace or --add"
        ),
    })
}
