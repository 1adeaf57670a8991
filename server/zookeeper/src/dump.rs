//! The four-letter word `dump`: sessions, their ephemeral znodes, and this member's connections.

use crate::port::ZooKeeperPort;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest};
use oarlock_types::command::QueryReply;
use oarlock_types::tree::{TreeQuery, TreeReply};
use oarlock_types::{Caller, Query, SessionId};

/// Number of sessions or paths that are read at once.
const PAGE: u64 = 1_000;
/// Bytes of paths after which the answer leaves the others out, and says so.
const PATH_BYTES_MAX: usize = 8 << 20;

/// Returns the answer; `None` if the member does not read its state.
pub(crate) async fn answer(port: &ZooKeeperPort) -> Option<String> {
    let sessions = sessions(port).await?;
    let mut text = format!("SessionTracker dump:\nGlobal Sessions({}):\n", sessions.len());
    text.extend(
        sessions.iter().map(|(session, timeout_ms)| format!("{:#x}\t{timeout_ms}ms\n", session.get())),
    );

    let mut owners = 0;
    let mut lists = String::new();
    for (session, _) in sessions {
        let lines = ephemerals(port, session).await?;
        if !lines.is_empty() {
            owners += 1;
            lists += &format!("{:#x}:\n{lines}", session.get());
        }
        if lists.len() >= PATH_BYTES_MAX {
            lists += "Further ephemerals are left out; use oarlock znode ls.\n";
            break;
        }
    }
    text += &format!("ephemeral nodes dump:\nSessions with Ephemerals ({owners}):\n{lists}");

    let connections = port.connections();
    text += &format!("Connections dump:\nConnections Sets (1)/({}):\n", connections.len());
    for listed in connections {
        text += &format!("\tip: /{} sessionId: {:#x}\n", listed.from, listed.report.session.get());
    }
    Some(text)
}

/// Returns the ZooKeeper sessions of the cluster, with their timeouts in milliseconds.
async fn sessions(port: &ZooKeeperPort) -> Option<Vec<(SessionId, u64)>> {
    let mut all = Vec::new();
    let mut after = SessionId(0);
    loop {
        let QueryReply::Sessions { sessions, more } =
            read(port, Query::Sessions { after, limit: PAGE }).await?
        else {
            return None;
        };
        all.extend(
            sessions.iter().filter(|info| info.is_zookeeper).map(|info| (info.session, info.timeout_ms)),
        );
        if !more {
            return Some(all);
        }
        after = sessions.last()?.session;
    }
}

/// Returns a line for each ephemeral znode of a session.
async fn ephemerals(port: &ZooKeeperPort, session: SessionId) -> Option<String> {
    let mut lines = String::new();
    let mut after = bytes::Bytes::new();
    loop {
        let query = TreeQuery::GetEphemerals { session, prefix: bytes::Bytes::new(), after, limit: PAGE };
        let QueryReply::Tree(TreeReply::Ephemerals { mut paths, more }) =
            read(port, Query::Tree(query)).await?
        else {
            return None;
        };
        lines.extend(paths.iter().map(|path| format!("\t{}\n", String::from_utf8_lossy(path))));
        if !more || lines.len() >= PATH_BYTES_MAX {
            return Some(lines);
        }
        after = paths.pop()?;
    }
}

async fn read(port: &ZooKeeperPort, query: Query) -> Option<QueryReply> {
    let request = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
    match port.setup.handle.call_as(&Caller::Server, request).await {
        Ok(MemberReply::Answer { answer, .. }) => Some(answer),
        _ => None,
    }
}
