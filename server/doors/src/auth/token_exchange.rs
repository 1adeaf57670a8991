//! Exchange of the times at which simple tokens were used, so that a token in use at one member is valid at all.
//!
//! Each member asks the others at its start, and then regularly. It also saves the times, because all members may
//! restart together. The file is not synced, and errors are ignored: without it, clients only have to log in again.

use super::simple::SimpleTokens;
use bytes::Bytes;
use futures::future::join_all;
use oarlock_base::tasks::Tasks;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::planted_bugs::planted;
use oarlock_node::shell::handle::Handle;
use oarlock_node::shell::peer::PeerTransport;
use oarlock_node::shell::peer::facts::TokenUseSource;
use oarlock_node::shell::runtime::MemberRuntime;
use oarlock_types::MemberId;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Longest time by which a silent member delays the start of this one.
const START_TIMEOUT: Duration = Duration::from_millis(250);
/// Time limit of all later requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest pause before a new member is asked, or one that has not answered.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Keeps a member's tokens informed of their uses at other members, and before a restart.
pub(super) struct TokenExchange {
    tokens: Arc<SimpleTokens>,
    handle: Handle,
    transport: PeerTransport,
    tasks: Tasks,
    path: PathBuf,
    /// Time of the next request to each member that was asked before.
    due: Mutex<BTreeMap<MemberId, Instant>>,
}

impl TokenUseSource for SimpleTokens {
    fn encoded_token_uses(&self) -> Bytes {
        self.report_uses(now_ms())
    }
}

impl TokenExchange {
    /// Learns the uses so far, and begins the regular exchange. Must precede the first client.
    pub(super) async fn start(tokens: Arc<SimpleTokens>, node: &MemberRuntime, member_dir: &Path) {
        let path = member_dir.join("token-uses");
        if !planted("token_uses_forgotten") {
            tokens.learn_uses(&fs::read(&path).unwrap_or_default(), now_ms());
        }
        node.transport().serve_token_uses(tokens.clone());

        let exchange = Arc::new(Self {
            tokens,
            handle: node.handle().clone(),
            transport: node.transport().clone(),
            tasks: node.tasks().clone(),
            path,
            due: Mutex::default(),
        });
        if exchange.handle.auth_enabled() {
            let members = exchange.take_due_members().into_iter();
            join_all(members.map(|member| exchange.clone().ask(member, START_TIMEOUT))).await;
        }

        node.tasks().spawn(exchange.clone().ask_regularly());
        node.tasks().spawn(exchange.save_regularly());
    }

    async fn ask_regularly(self: Arc<Self>) {
        loop {
            for member in self.take_due_members() {
                self.tasks.spawn(self.clone().ask(member, REQUEST_TIMEOUT));
            }
            sleep(self.tokens.report_interval().min(RETRY_PAUSE)).await;
        }
    }

    /// Returns the members to ask now. Each is asked once even while authentication is off, because a new member does
    /// not know yet whether it is.
    fn take_due_members(&self) -> Vec<MemberId> {
        let now = Instant::now();
        let mut members = self.transport.other_members();
        let mut due = self.due();
        due.retain(|member, _| members.contains(member));

        members.retain(|member| due.get(member).is_none_or(|at| *at <= now && self.handle.auth_enabled()));
        due.extend(members.iter().map(|member| (*member, now + self.tokens.report_interval())));
        members
    }

    async fn ask(self: Arc<Self>, member: MemberId, limit: Duration) {
        let request = async {
            let mut connection = self.transport.connect_for_facts(member).await.ok()??;
            connection.ask_for_token_uses().await.ok()
        };
        if let Ok(Some(report)) = timeout(limit, request).await {
            self.tokens.learn_uses(&report, now_ms());
        } else {
            self.due().insert(member, Instant::now());
        }
    }

    async fn save_regularly(self: Arc<Self>) {
        loop {
            sleep(self.tokens.report_interval()).await;
            let report = self.tokens.report_uses(now_ms());
            if report.is_empty() {
                // An older file can only have uses that have expired.
                continue;
            }

            let path = self.path.clone();
            let draft = path.with_extension("new");
            let save = move || fs::write(&draft, report).and_then(|()| fs::rename(&draft, path));
            let _ = self.tasks.blocking(save).await;
        }
    }

    fn due(&self) -> MutexGuard<'_, BTreeMap<MemberId, Instant>> {
        self.due.lock().expect("no code panics while it holds the times")
    }
}
