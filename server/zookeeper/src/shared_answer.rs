//! Bounds the work and the memory for a four-letter word whose answer is a list, however many clients send it.
//!
//! Only one answer is made at a time, and all who ask meanwhile share the next one. A queue would keep the member busy for
//! clients that have left: they look like `nc`, which closes its side and then waits.

use bytes::Bytes;
use oarlock_base::ledger::MemoryUse;
use oarlock_base::net::remote;
use std::sync::Arc;
use tokio::sync::{Mutex, OnceCell};

/// The answer for which the clients of one word wait.
#[derive(Default)]
pub(crate) struct SharedAnswer {
    /// Held while an answer is made, and until there is memory to send it.
    turn: Mutex<()>,
    /// Place for the answer that nobody has begun yet.
    next: Mutex<Arc<OnceCell<Bytes>>>,
}

impl SharedAnswer {
    /// Returns an answer that was begun after this call: `text`, or that of another caller.
    pub(crate) async fn get(&self, text: impl Future<Output = String>) -> Bytes {
        let shared = self.next.lock().await.clone();
        shared.get_or_init(|| self.make(text)).await.clone()
    }

    async fn make(&self, text: impl Future<Output = String>) -> Bytes {
        let _turn = self.turn.lock().await;
        *self.next.lock().await = Arc::default();
        let mut text = text.await;
        text.shrink_to_fit();

        let account = remote::account();
        let _room = account.wait_for_room(MemoryUse::Responses, text.len()).await;
        account.until_sent(text.into())
    }
}
