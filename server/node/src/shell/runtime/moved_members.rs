//! Members whose addresses differ from those in the state, for example after their pods were created again.
//!
//! Each member announces its addresses in handshakes. If a member cannot reach another one at its known address, it
//! tries the announced ones, and asks the cluster to record the one that worked ([`MovedMembers`]). A member that knows
//! no leader asks at all known addresses ([`MemberSearch`]), because the other members may have moved, too. If that
//! does not help either, its log tells operators what to do.

use crate::core::request::{MemberReply, MemberRequest, MemberStatus, WriteRequest};
use crate::shell::handle::Handle;
use crate::shell::peer::probe::probe;
use crate::shell::peer::{HandshakeIdentity, PeerTransport};
use futures::future::join_all;
use oarlock_base::config::{Url, texts};
use oarlock_types::command::ClusterMember;
use oarlock_types::{Caller, Command, MemberId};
use slog::{Logger, info, warn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Pause before the next attempt to record an address.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause between two checks whether the list of members is known.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Number of searches without a leader after which a warning is logged. An election may take as long as one search.
const SILENT_SEARCHES: u32 = 2;

/// Members that were found at new addresses, until the state contains these addresses.
#[derive(Default)]
pub(super) struct MovedMembers {
    found: Mutex<BTreeMap<MemberId, Vec<String>>>,
    news: Notify,
}

impl MovedMembers {
    pub(super) fn note(&self, node: MemberId, urls: Vec<String>) {
        self.lock().insert(node, urls);
        self.news.notify_one();
    }

    /// Asks the cluster to record the addresses that were found. The server does this without a user's permission: a
    /// process that can connect as a member could take that member's place anyway.
    pub(super) async fn publish_addresses(&self, handle: &Handle, logger: &Logger) {
        loop {
            let found = self.lock().clone();
            for (node, urls) in &found {
                if self.publish_address(handle, *node, urls, logger).await {
                    let mut found = self.lock();
                    if found.get(node) == Some(urls) {
                        found.remove(node);
                    }
                }
            }
            if self.lock().is_empty() {
                self.news.notified().await;
            } else {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Asks the cluster to record a member's addresses. Returns true if nothing is left to do.
    async fn publish_address(
        &self,
        handle: &Handle,
        node: MemberId,
        urls: &[String],
        logger: &Logger,
    ) -> bool {
        let status = handle.status_now();
        let Some(known) = status.members.iter().find(|member| member.node == node) else { return true };
        if is_same(&known.peer_urls, urls) {
            return true;
        }
        // If two members have swapped addresses, the other one's must be recorded first.
        let mut others = status.members.iter().filter(|member| member.node != node);
        let is_taken = others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url)));
        if is_taken || !handle.is_ready() {
            return false;
        }
        let command = Command::UpdateMember { node, peer_urls: urls.to_vec() };
        let entered =
            handle.call_as(&Caller::Server, MemberRequest::Write(WriteRequest::of(command))).await.is_ok();
        if entered {
            info!(logger, "a member has moved, and the cluster knows it now"; "member" => &known.name,
                "id" => %node, "from" => known.peer_urls.join(","), "to" => urls.join(","));
        }
        entered
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Vec<String>>> {
        self.found.lock().expect("no code panics while it holds the map")
    }
}

/// Returns true if both lists have the same addresses, in any order.
fn is_same(one: &[String], other: &[String]) -> bool {
    one.len() == other.len() && one.iter().all(|url| other.contains(url))
}

/// Searches for the other members while no leader is known.
pub(super) struct MemberSearch {
    pub(super) handle: Handle,
    pub(super) transport: PeerTransport,
    pub(super) local: HandshakeIdentity,
    pub(super) moved_members: Arc<MovedMembers>,
    /// True if the operator has set this member's peer URLs.
    pub(super) has_explicit_address: bool,
    /// Addresses of the other members, from the settings.
    pub(super) others: Vec<Url>,
    /// Time without a leader after which the search begins.
    pub(super) search_after: Duration,
    pub(super) logger: Logger,
}

impl MemberSearch {
    /// Searches whenever no leader was known for a while, until its task ends.
    pub(super) async fn run(self) {
        if self.log_if_moved().await && self.has_explicit_address {
            tokio::join!(self.record_move_if_alone(), self.search());
        } else {
            self.search().await;
        }
    }

    async fn search(&self) {
        let mut silent = 0;
        loop {
            tokio::time::sleep(self.search_after).await;
            let status = self.handle.status_now();
            if status.leader != MemberId(0) {
                silent = 0;
                continue;
            }
            let met = self.probe_members(&status).await;
            let voters = status.members.iter().filter(|member| !member.learner).count();
            // Count only searches that found a majority. Otherwise, the reason is that too many members have failed.
            silent = if 2 * (met + 1) > voters { silent + 1 } else { 0 };
            if silent == SILENT_SEARCHES && !status.is_waiting {
                warn!(self.logger, "no leader is heard of, although enough members answer. If they cannot reach \
                    this one at the address that it tells, set --initial-advertise-peer-urls; if they are of an \
                    older release, run `oarlock member update`";
                    "told" => self.local.urls.join(","), "known" => self.known_urls(&status).join(","));
            }
        }
    }

    /// Logs and returns whether this member has moved, which explains why the others may take a moment to find it.
    async fn log_if_moved(&self) -> bool {
        let status = loop {
            let status = self.handle.status_now();
            if status.members.iter().any(|member| member.node == self.local.node) {
                break status;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        };
        let known = self.known_urls(&status);
        let has_moved = !is_same(&known, &self.local.urls);
        if has_moved {
            info!(self.logger, "this member was at another address before, and tells the others where it is";
                "before" => known.join(","), "now" => self.local.urls.join(","));
        }
        has_moved
    }

    /// Has this member's new address recorded, if no other member has ever started that could find it there.
    async fn record_move_if_alone(&self) {
        // The state on disk may lack members that the log has.
        let status = loop {
            if self.handle.is_ready()
                && let Ok(MemberReply::Status(status)) =
                    self.handle.call_as(&Caller::Server, MemberRequest::Status).await
            {
                break status;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        };
        if status.members.iter().any(|member| member.node != self.local.node && !member.version.is_empty()) {
            return;
        }

        // An address that still works stays: `oarlock member update` may have set it, for example to a proxy.
        for url in self.known_urls(&status) {
            if let Ok(url) = Url::parse("peer-urls", &url)
                && probe(&self.local, &url).await.is_ok_and(|reply| reply.process == self.local.process)
            {
                return;
            }
        }
        self.moved_members.note(self.local.node, self.local.urls.clone());
    }

    fn known_urls(&self, status: &MemberStatus) -> Vec<String> {
        let own = status.members.iter().find(|member| member.node == self.local.node);
        own.map(|member| member.peer_urls.clone()).unwrap_or_default()
    }

    /// Asks at every address where a member was or may be, and stores the addresses in the replies. Returns the number
    /// of members that have replied.
    async fn probe_members(&self, status: &MemberStatus) -> usize {
        let known = status.members.iter().filter(|member| member.node != self.local.node);
        let known =
            known.flat_map(|member| &member.peer_urls).filter_map(|url| Url::parse("peer-urls", url).ok());
        let urls: BTreeSet<Url> = known.chain(self.others.iter().cloned()).collect();
        let answers = join_all(urls.iter().map(|url| probe(&self.local, url))).await;
        let mut met = BTreeSet::new();
        for (url, reply) in urls.into_iter().zip(answers) {
            let Ok(reply) = reply else { continue };
            let node = MemberId(reply.member_id);
            if reply.cluster_id != self.local.cluster_id || node == self.local.node {
                continue;
            }
            met.insert(node);
            // That member may know the addresses of members that this one cannot find.
            for member in reply.members {
                self.note(status, MemberId(member.node), member.peer_urls);
            }
            // Store the address that has replied, too, in case the announced one is wrong.
            self.note(status, node, texts(&[url]));
            self.note(status, node, reply.peer_urls);
        }
        met.len()
    }

    /// Stores addresses of a member, unless the state contains them already.
    fn note(&self, status: &MemberStatus, node: MemberId, urls: Vec<String>) {
        let has = |member: &ClusterMember, url| member.peer_urls.contains(url);
        let is_known =
            |member: &ClusterMember| member.node == node && urls.iter().all(|url| has(member, url));
        if node != self.local.node && !status.members.iter().any(is_known) {
            self.transport.add_address(node, &urls);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_addresses_is_no_news() {
        let urls = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let known = urls(&["http://a:1", "http://b:1"]);
        assert!(is_same(&known, &urls(&["http://b:1", "http://a:1"])));
        assert!(
            !is_same(&known, &urls(&["http://a:1"]))
                && !is_same(&known, &urls(&["http://a:1", "http://c:1"]))
        );
    }
}
