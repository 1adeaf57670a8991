//! Compares the servers that the operator has named with an ensemble's own list, the znode `/zookeeper/config`.
//!
//! The list need not have the ports for clients, so it cannot supply the missing addresses.

use super::connection::{ZnodeRead, ZnodeReader, ZnodeServer};
use crate::error::CommandError;
use oarlock_zookeeper_files::LoadedEnsemble;
use std::collections::BTreeSet;
use std::io;

const CONFIG: &[u8] = b"/zookeeper/config";
const NO_LIST: &str = "warning: ZooKeeper does not list its servers, as in 3.4 or with a single server. Only those that \
    you have named are checked";

/// A line `server.ID=ADDRESSES` of the list.
struct ListedServer {
    id: u64,
    is_voter: bool,
    /// `HOST:PORT` of its ports for elections, on which it listens as long as it runs.
    election_addresses: Vec<String>,
}

fn parse(config: &[u8]) -> Vec<ListedServer> {
    let of_line = |line: &str| {
        let (id, addresses) = line.strip_prefix("server.")?.split_once('=')?;
        let (for_peers, role) = addresses.split(';').next()?.rsplit_once(':')?;
        let election_addresses = for_peers.split('|').filter_map(election_address).collect();
        Some(ListedServer { id: id.parse().ok()?, is_voter: role != "observer", election_addresses })
    };
    String::from_utf8_lossy(config).lines().filter_map(of_line).collect()
}

/// Leaves the quorum port out of `HOST:QUORUM_PORT:ELECTION_PORT`. Only the leader listens on it.
fn election_address(for_peers: &str) -> Option<String> {
    let (rest, port) = for_peers.rsplit_once(':')?;
    let (host, _quorum_port) = rest.rsplit_once(':')?;
    Some(format!("{host}:{port}"))
}

fn listed_in(ensemble: &LoadedEnsemble) -> Vec<ListedServer> {
    parse(ensemble.tree.znodes.get(CONFIG).and_then(|znode| znode.data.as_deref()).unwrap_or_default())
}

/// Returns the addresses at which the servers of the ensemble in the files hold elections.
pub(super) fn election_addresses(ensemble: &LoadedEnsemble) -> Vec<String> {
    listed_in(ensemble).into_iter().flat_map(|server| server.election_addresses).collect()
}

/// Checks that the stopped servers, and the copied ones, are each a majority of the ensemble in the files. Then the ensemble
/// takes no more writes, and the copies have all that it has taken.
pub(super) fn check_majority_named(
    ensemble: &LoadedEnsemble,
    stopped: &[String],
    directories: usize,
) -> Result<(), CommandError> {
    let listed = listed_in(ensemble);
    if listed.is_empty() {
        eprintln!("{NO_LIST}");
        return Ok(());
    }

    // Any of the named servers may be an observer.
    let voters = listed.iter().filter(|server| server.is_voter).count();
    let needed = listed.len() - voters + voters / 2 + 1;
    let stopped = BTreeSet::from_iter(stopped).len();
    let counts = format!(
        "ZooKeeper has {} servers, but you have named {stopped} in --stopped, and the directories of {directories}",
        listed.len()
    );
    if stopped.min(directories) < needed {
        return Err(CommandError::ConditionFailed(format!(
            "{counts}. The others may have later writes, so name all"
        )));
    }
    if stopped < listed.len() {
        eprintln!("warning: {counts}. Keep the others stopped, too");
    }
    Ok(())
}

/// Checks that `named` has every server of the running ensemble. One that has started from old data joins unnoticed.
pub(super) async fn check_all_named(named: &[ZnodeServer]) -> Result<(), CommandError> {
    let mut answered = BTreeSet::new();
    let mut listed = BTreeSet::new();
    for server in named {
        let (id, config) = read_config(server).await.map_err(|error| {
            CommandError::Local(format!("cannot ask {} for ZooKeeper's servers: {error}", server.address))
        })?;
        answered.insert(id);
        listed.extend(config.iter().map(|one| one.id));
    }
    if listed.is_empty() {
        eprintln!("{NO_LIST}");
    }

    listed.retain(|id| !answered.contains(&id.to_le_bytes()[0]));
    if listed.is_empty() {
        return Ok(());
    }
    let missing = Vec::from_iter(listed.iter().map(|id| format!("server.{id}"))).join(", ");
    Err(CommandError::ConditionFailed(format!(
        "ZooKeeper also has {missing}. Name all its servers in --server"
    )))
}

async fn read_config(server: &ZnodeServer) -> io::Result<(u8, Vec<ListedServer>)> {
    let mut reader = ZnodeReader::connect(server).await?;
    reader.request(ZnodeRead::Data, CONFIG);
    let config = match reader.reply().await? {
        Ok(mut reply) => reply.nullable().map_err(io::Error::other)?,
        Err(_) => None,
    };
    let id = reader.server_id();
    reader.close().await;
    Ok((id, parse(&config.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_voters_and_observers() {
        let config =
            b"server.1=a:2888:3888:participant\nserver.12=b:2888:3888:observer;0.0.0.0:2181\nversion=0";
        let listed = Vec::from_iter(parse(config).iter().map(|server| (server.id, server.is_voter)));
        assert_eq!(listed, [(1, true), (12, false)]);
    }

    #[test]
    fn a_server_may_have_several_election_addresses() {
        let listed = parse(b"server.1=a:2888:3888|[::1]:2889:3889:participant;0.0.0.0:2181");
        assert_eq!(listed[0].election_addresses, ["a:3888", "[::1]:3889"]);
    }
}
