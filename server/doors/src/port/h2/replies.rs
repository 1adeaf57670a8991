//! Queue of the node's replies to the calls of one connection. The node's thread adds replies and never waits. The
//! connection's task takes all replies of a round at once. The queue is bounded, because it has at most one reply for
//! each waiting call, and their number is limited.

use futures::task::AtomicWaker;
use oarlock_base::ledger::{Charge, ClientAccount, MemoryUse, SMALL_RESPONSE_BYTES};
use oarlock_node::core::request::{self, WatchFrame, reply_bytes};
use oarlock_node::shell::handle::ReplySink;
use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard};
use std::task::Context;

/// Reply with the tag of its call, and with its charge if it is large.
pub(super) type TaggedReply = (u64, request::RequestResult, Option<Charge>);

/// Queue of replies that the connection has not taken yet.
#[derive(Default)]
pub(super) struct ReplyQueue {
    waiting: Mutex<Vec<TaggedReply>>,
    connection: AtomicWaker,
    pub(super) account: ClientAccount,
    cancelled: Mutex<HashSet<u64>>,
}

impl ReplyQueue {
    pub(super) fn new(account: ClientAccount) -> Self {
        Self { account, ..Self::default() }
    }

    /// Tags of the unanswered calls that the client has given up.
    pub(super) fn cancelled(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.cancelled.lock().expect("no code panics while it holds the tags")
    }

    /// Swaps the queued replies with `emptied`. The connection's task is woken when more replies arrive.
    pub(super) fn take(&self, context: &mut Context<'_>, emptied: &mut Vec<TaggedReply>) {
        self.connection.register(context.waker());
        std::mem::swap(&mut *self.lock(), emptied);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<TaggedReply>> {
        self.waiting.lock().expect("no code panics while it holds the replies")
    }
}

impl ReplySink for ReplyQueue {
    fn reply(&self, tag: u64, result: request::RequestResult) {
        let bytes = reply_bytes(&result);
        let charge = (bytes > SMALL_RESPONSE_BYTES).then(|| self.account.charge(MemoryUse::Responses, bytes));
        self.lock().push((tag, result, charge));
    }

    fn is_cancelled(&self, tag: u64) -> bool {
        self.cancelled().contains(&tag)
    }

    fn watch(&self, _tag: u64, _frame: WatchFrame) {
        // Unary calls begin no watches.
    }

    fn flush(&self) {
        self.connection.wake();
    }
}
