//! Four-letter words: commands for monitoring, which a client sends in the place of its first frame.
//!
//! Tools parse the answers strictly, so each line has ZooKeeper's format.

use crate::port::{ListedConnection, ZooKeeperPort};
use crate::request::opcode;
use bytes::Bytes;
use oarlock_base::observe::process::ProcessUsage;
use oarlock_node::core::request::{MemberReply, MemberRequest, MemberStatus, RaftRole, ZnodeRequest};
use oarlock_types::command::QueryReply;
use oarlock_types::tree::TreeReply;
use oarlock_types::{Caller, Gate};

/// The release whose protocol the port speaks. Clients choose features by it, and go-zookeeper parses the date.
const VERSION: &str = "3.9.5-oarlock, built on 02/11/2026 20:18 UTC";
/// ZooKeeper's words. Those that cannot be whitelisted get the same answer as those that are not.
const WORDS: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst", "srvr",
    "stat", "stmk", "wchc", "wchp", "wchs",
];
/// Words whose answers grow with the number of connections, sessions or watches. `stat` is left out: its lines are
/// short, and health checks use it, so it must never wait for memory.
pub(crate) const LIST_WORDS: [&str; 3] = ["cons", "dump", "wchc"];
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";
/// Number of znodes that ZooKeeper reports for a new tree. It counts the root twice.
const BUILT_IN_ZNODES: u64 = 5;

/// Answers a word; `None` if these bytes are no word.
pub(crate) async fn answer(port: &ZooKeeperPort, first_bytes: &[u8; 4]) -> Option<Bytes> {
    let word = *WORDS.iter().find(|word| word.as_bytes() == first_bytes)?;
    // ZooKeeper's start script needs `srvr`, so no whitelist can exclude it.
    if word != "srvr" && !port.settings.four_letter_words.iter().any(|listed| listed == word) {
        return Some(format!("{word} is not executed because it is not in the whitelist.\n").into());
    }
    Some(match port.list_answers.get(word) {
        Some(shared) => shared.get(answer_text(port, word)).await,
        None => answer_text(port, word).await.into(),
    })
}

async fn answer_text(port: &ZooKeeperPort, word: &str) -> String {
    match (word, serving_status(port).await) {
        ("ruok", _) => "imok".to_owned(),
        ("envi", _) => environment(port),
        ("isro", None) => "null".to_owned(),
        ("isro", Some(_)) => "rw".to_owned(),
        (_, None) => NOT_SERVING.to_owned(),
        ("srvr", Some(status)) => format!("Zookeeper version: {VERSION}\n{}", summary(port, &status)),
        ("stat", Some(status)) => {
            let clients: String = port.connections().iter().map(|listed| client_line(listed, "")).collect();
            format!("Zookeeper version: {VERSION}\nClients:\n{clients}\n{}", summary(port, &status))
        }
        ("cons", _) => {
            let line = |listed| client_line(listed, &session_details(listed));
            port.connections().iter().map(line).chain(["\n".to_owned()]).collect()
        }
        ("conf", Some(status)) => configuration(port, &status),
        ("wchs", Some(status)) => format!(
            "{} connections watching {} paths\nTotal watches:{}\n",
            status.znodes.watching_connections, status.znodes.watched_paths, status.znodes.watches
        ),
        ("dump", _) => crate::dump::answer(port).await.unwrap_or_else(|| NOT_SERVING.to_owned()),
        ("wchc", _) => watches_by_session(port).await,
        (_, Some(status)) => monitoring(port, &status),
    }
}

/// Returns the member's status; `None` if it cannot open sessions.
async fn serving_status(port: &ZooKeeperPort) -> Option<Box<MemberStatus>> {
    let handle = &port.setup.handle;
    match handle.call_as(&Caller::Server, MemberRequest::Status).await {
        Ok(MemberReply::Status(status)) if handle.takes_clients() && !handle.is_outdated() => {
            status.upgrade.level.allows(Gate::ZooKeeper).then_some(status)
        }
        _ => None,
    }
}

fn mode(status: &MemberStatus) -> &'static str {
    match status.role {
        RaftRole::Leader if status.members.len() == 1 => "standalone",
        RaftRole::Leader => "leader",
        RaftRole::Follower | RaftRole::Candidate => "follower",
        RaftRole::Learner => "observer",
    }
}

fn open_requests(port: &ZooKeeperPort) -> usize {
    port.connections().iter().map(|listed| listed.report.open_requests).sum()
}

fn summary(port: &ZooKeeperPort, status: &MemberStatus) -> String {
    let traffic = *port.setup.counts.traffic();
    format!(
        "Latency min/avg/max: {}/{:.4}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {:#x}\n\
         Mode: {}\nNode count: {}\n",
        traffic.min_latency_us / 1_000,
        traffic.average_latency_ms(),
        traffic.max_latency_us / 1_000,
        traffic.received,
        traffic.sent,
        connections(port),
        open_requests(port),
        status.revision.get(),
        mode(status),
        status.znodes.totals.znodes + BUILT_IN_ZNODES,
    )
}

/// Number of connections, with the one that asks.
fn connections(port: &ZooKeeperPort) -> u64 {
    port.setup.counts.connections() + 1
}

fn client_line(listed: &ListedConnection, details: &str) -> String {
    let ListedConnection { from, report, traffic, .. } = listed;
    format!(
        " /{from}[1](queued={},recved={},sent={}{details})\n",
        report.open_requests, traffic.received, traffic.sent
    )
}

fn session_details(listed: &ListedConnection) -> String {
    let ListedConnection { opened_ms, report, traffic, .. } = listed;
    if report.session.get() == 0 {
        return String::new();
    }
    let (opcode, xid, zxid) = report.last_reply;
    format!(
        ",sid={:#x},lop={},est={opened_ms},to={},lcxid={:#x},lzxid={:#x},lresp={},llat={},minlat={},avglat={:.0},maxlat={}",
        report.session.get(),
        operation_name(opcode),
        report.timeout_ms,
        xid.max(0),
        zxid.get(),
        report.last_reply_us / 1_000,
        report.last_latency_us / 1_000,
        traffic.min_latency_us / 1_000,
        traffic.average_latency_ms(),
        traffic.max_latency_us / 1_000,
    )
}

const fn operation_name(opcode: i32) -> &'static str {
    match opcode {
        opcode::CONNECT => "SESS",
        opcode::PING => "PING",
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => "CREA",
        opcode::DELETE => "DELE",
        opcode::SET_DATA => "SETD",
        opcode::GET_DATA => "GETD",
        opcode::EXISTS => "EXIS",
        opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => "GETC",
        opcode::MULTI => "MULT",
        opcode::SYNC => "SYNC",
        _ => "NA",
    }
}

fn monitoring(port: &ZooKeeperPort, status: &MemberStatus) -> String {
    let traffic = *port.setup.counts.traffic();
    let process = ProcessUsage::now();
    let totals = status.znodes.totals;
    let is_voter = |node| status.members.iter().any(|member| member.node == node && !member.learner);
    let mut numbers = vec![
        ("min_latency", traffic.min_latency_us / 1_000),
        ("max_latency", traffic.max_latency_us / 1_000),
        ("packets_received", traffic.received),
        ("packets_sent", traffic.sent),
        ("num_alive_connections", connections(port)),
        ("outstanding_requests", open_requests(port) as u64),
        ("znode_count", totals.znodes + BUILT_IN_ZNODES),
        ("watch_count", status.znodes.watches),
        ("ephemerals_count", totals.ephemerals),
        ("approximate_data_size", totals.bytes),
        ("open_file_descriptor_count", process.open_files),
        ("max_file_descriptor_count", process.open_files_max),
        ("auth_failed_count", port.failed_logins.load(std::sync::atomic::Ordering::Relaxed)),
        ("uptime", port.now_us() / 1_000),
        ("global_sessions", status.sessions),
        ("quorum_size", status.members.iter().filter(|member| !member.learner).count() as u64),
    ];
    if mode(status) == "leader" {
        let connected = || status.peers.iter().filter(|peer| peer.active && peer.node != status.node);
        let synced =
            |votes| connected().filter(|peer| !peer.snapshot && is_voter(peer.node) == votes).count() as u64;
        numbers.extend([
            ("learners", connected().count() as u64),
            ("synced_followers", synced(true)),
            ("synced_observers", synced(false)),
            ("pending_syncs", 0),
        ]);
    }
    let latency_ms = traffic.average_latency_ms();
    let mut head = format!(
        "zk_version\t{VERSION}\nzk_server_state\t{}\nzk_avg_latency\t{latency_ms:.4}\n",
        mode(status)
    );
    head += match mode(status) {
        "leader" => "zk_peer_state\tleading - broadcast\n",
        "follower" => "zk_peer_state\tfollowing - broadcast\n",
        "observer" => "zk_peer_state\tobserving - broadcast\n",
        _ => "",
    };
    std::iter::once(head)
        .chain(numbers.iter().map(|(name, number)| format!("zk_{name}\t{number}\n")))
        .collect()
}

fn configuration(port: &ZooKeeperPort, status: &MemberStatus) -> String {
    let settings = &port.settings;
    let number = |addresses: &[String]| {
        addresses
            .first()
            .and_then(|address| address.rsplit_once(':'))
            .map_or("-1", |(_, port)| port)
            .to_owned()
    };
    let data_dir = port.setup.data_dir.display();
    let position = status.members.iter().position(|member| member.node == status.node).unwrap_or(0);
    format!(
        "clientPort={}\nsecureClientPort={}\ndataDir={data_dir}\ndataDirSize={}\ndataLogDir={data_dir}\ndataLogSize={}\n\
         tickTime={}\nmaxClientCnxns=0\nminSessionTimeout={}\nmaxSessionTimeout={}\nclientPortListenBacklog=-1\n\
         serverId={}\n",
        number(&settings.listen),
        number(&settings.secure_listen),
        status.state_bytes,
        status.log_bytes,
        settings.min_session_timeout.as_millis() / 2,
        settings.min_session_timeout.as_millis(),
        settings.max_session_timeout.as_millis(),
        position + 1,
    )
}

fn environment(port: &ZooKeeperPort) -> String {
    let member = port.setup.handle.local_member();
    format!(
        "Environment:\nzookeeper.version={VERSION}\nhost.name={}\noarlock.version={}\nos.name={}\nos.arch={}\n",
        member.name,
        member.version,
        std::env::consts::OS,
        std::env::consts::ARCH,
    )
}

async fn watches_by_session(port: &ZooKeeperPort) -> String {
    let request = MemberRequest::Znodes(ZnodeRequest::ListWatches);
    let Ok(MemberReply::Answer { answer: QueryReply::Tree(TreeReply::Watches(sessions)), .. }) =
        port.setup.handle.call_as(&Caller::Server, request).await
    else {
        return NOT_SERVING.to_owned();
    };
    let mut text = String::new();
    for (session, paths) in sessions {
        text += &format!("{:#x}\n", session.get());
        // A watch may be on an invalid path, which must not pass for further lines.
        text.extend(
            paths
                .iter()
                .map(|path| format!("\t{}\n", String::from_utf8_lossy(path).replace(char::is_control, "?"))),
        );
    }
    text + "\n"
}
