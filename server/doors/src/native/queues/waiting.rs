//! `Queues.Wait`: wakes one idle worker for each free item.
//!
//! The calls that wait for a queue at this member share one task, which watches the queue and searches it. The task
//! *offers* a free item by ending one call. It offers the item again if nobody has claimed it a second later, so a
//! worker that dies after its call has ended delays the item only by that time.

use super::keys::{QueueKeys, QueuePart};
use super::search::QueueSearch;
use crate::ask::follow::{Feed, FeedMessage};
use crate::native::composed::{WAIT_MAX, deadline_after};
use crate::native::convert::outcome::Out;
use crate::native::door::NativeDoor;
use bytes::Bytes;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::{Consistency, WatchSpec};
use oarlock_proto::v1;
use oarlock_types::auth::Right;
use oarlock_types::command::RangeQuery;
use oarlock_types::event::Keyspace;
use oarlock_types::{Caller, Event, Revision};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// Time after which an item that is still free is offered to another worker.
const OFFER_LIFETIME: Duration = Duration::from_secs(1);
/// Pause after the member has refused the watch or a read.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Copies of a queue's path that a waiting call causes, in ranges and offers.
const PATH_COPIES: usize = 16;

/// The queues for which calls wait at this member.
pub struct WatchedQueues {
    /// Access with the server's rights. Each call checks its own.
    server: Arc<NativeDoor>,
    queues: Mutex<HashMap<QueueKeys, WatchedQueue>>,
}

struct WatchedQueue {
    workers: Arc<IdleWorkers>,
    task: AbortHandle,
    next_ticket: u64,
    calls: usize,
}

/// The calls that wait for one queue, and were not woken yet.
#[derive(Default)]
struct IdleWorkers {
    /// In the order of their arrival.
    by_ticket: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
    arrival: Notify,
}

/// A call's entry in [`WatchedQueues`]. The last one of a queue ends its task when it is dropped.
struct WaitTicket<'w> {
    watched: &'w WatchedQueues,
    queue: QueueKeys,
    number: u64,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WatchedQueues {
    pub fn new(server: Arc<NativeDoor>) -> Self {
        Self { server, queues: Mutex::default() }
    }

    /// Executes the call.
    pub async fn wait(
        &self,
        door: Arc<NativeDoor>,
        request: v1::WaitForItemRequest,
    ) -> Out<v1::WaitForItemResponse> {
        let deadline = deadline_after(if request.wait_ms == 0 { u32::MAX } else { request.wait_ms });
        let queue = door.valid(QueueKeys::new(&request.path))?;
        let _charge = door.charge_wait(PATH_COPIES * request.path.len())?;

        // The read checks the caller's permissions, and that this member misses no item for lack of a majority.
        let parts = [QueuePart::Items, QueuePart::Claims, QueuePart::Pauses, QueuePart::Delayed];
        let probes = parts.map(|part| RangeQuery { limit: 1, keys_only: true, ..queue.page(part, b"") });
        door.needing(Right::ReadWrite, queue.all()).read_pages(probes, Consistency::Linearizable).await?;

        let (sender, mut woken) = oneshot::channel();
        let ticket = self.enter(queue, sender);
        let is_woken = tokio::time::timeout_at(deadline, &mut woken).await.is_ok();
        drop(ticket);
        // An offer may have come together with the deadline.
        let ready = is_woken || woken.try_recv().is_ok();
        Ok(v1::WaitForItemResponse { header: Some(door.header_now()), ready })
    }

    fn enter(&self, queue: QueueKeys, worker: oneshot::Sender<()>) -> WaitTicket<'_> {
        let mut queues = locked(&self.queues);
        let watched = queues.entry(queue.clone()).or_insert_with(|| {
            let workers = Arc::<IdleWorkers>::default();
            let dispatcher = ItemDispatcher {
                door: self.server.clone(),
                queue: queue.clone(),
                workers: workers.clone(),
                offers: HashMap::new(),
            };
            WatchedQueue {
                workers,
                task: tokio::spawn(dispatcher.run()).abort_handle(),
                next_ticket: 0,
                calls: 0,
            }
        });
        let number = watched.next_ticket;
        watched.next_ticket += 1;
        watched.calls += 1;
        locked(&watched.workers.by_ticket).insert(number, worker);
        watched.workers.arrival.notify_one();
        WaitTicket { watched: self, queue, number }
    }
}

impl Drop for WaitTicket<'_> {
    fn drop(&mut self) {
        let mut queues = locked(&self.watched.queues);
        let Some(watched) = queues.get_mut(&self.queue) else { return };
        locked(&watched.workers.by_ticket).remove(&self.number);
        watched.calls -= 1;
        if watched.calls == 0 {
            watched.task.abort();
            queues.remove(&self.queue);
        }
    }
}

/// The task that offers the free items of one queue.
struct ItemDispatcher {
    door: Arc<NativeDoor>,
    queue: QueueKeys,
    workers: Arc<IdleWorkers>,
    /// Keys of the offered items, with the end of each offer.
    offers: HashMap<Bytes, Instant>,
}

/// The reasons to search again, besides a change of the queue.
struct NextSearch {
    at: Instant,
    /// True if free items may be left for a worker that arrives.
    on_arrival: bool,
}

impl ItemDispatcher {
    async fn run(mut self) {
        loop {
            // The calls report a lasting problem themselves, because each begins with a read.
            let _ = self.follow().await;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Offers items until the watch ends.
    async fn follow(&mut self) -> Out<()> {
        // The watch is in place before the first search, so no item is missed.
        let spec = WatchSpec::of(Keyspace::Kv, self.queue.all(), Revision(0));
        let mut feed = self.door.valid(Feed::open(self.door.handle(), Caller::Server, spec))?;
        self.door.valid(feed.next().await)?;

        let workers = self.workers.clone();
        loop {
            let next = self.offer_free_items().await?;
            loop {
                tokio::select! {
                    biased;
                    () = tokio::time::sleep_until(next.at) => break,
                    () = workers.arrival.notified(), if next.on_arrival => break,
                    news = feed.next() => match self.door.valid(news)? {
                        FeedMessage::Events { events, .. } if self.note_changes(&events) => break,
                        FeedMessage::EventsLost => return Ok(()),
                        FeedMessage::Events { .. } | FeedMessage::Created | FeedMessage::Progress { .. } => {}
                    },
                }
            }
        }
    }

    async fn offer_free_items(&mut self) -> Out<NextSearch> {
        let enough = self.offers.len() + locked(&self.workers.by_ticket).len();
        let search = QueueSearch::run(&self.door, &self.queue, enough, Consistency::Serializable).await?;
        let now = Instant::now();
        self.offers.retain(|_, end| *end > now);

        let free = search.free.iter().map(|item| self.queue.key(QueuePart::Items, &item.id));
        let free = free.chain(search.due.into_iter().map(|(key, _)| key));
        let mut unoffered: VecDeque<Bytes> = free.filter(|key| !self.offers.contains_key(key)).collect();
        let mut workers = locked(&self.workers.by_ticket);
        while !unoffered.is_empty()
            && let Some((_, worker)) = workers.pop_first()
        {
            if worker.send(()).is_ok() {
                self.offers.extend(unoffered.pop_front().map(|key| (key, now + OFFER_LIFETIME)));
            }
        }

        // The wall clock may jump, so the wait for a due time is limited.
        let until_due =
            search.next_due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms())));
        let due = now + until_due.unwrap_or(WAIT_MAX).min(WAIT_MAX);
        let at = self.offers.values().copied().fold(due, Instant::min);
        Ok(NextSearch { at, on_arrival: !unoffered.is_empty() || !search.is_complete })
    }

    /// Updates the offers. Returns true if an item may have become free.
    fn note_changes(&mut self, events: &[Event]) -> bool {
        let mut may_be_free = false;
        // End of the offer for a delayed item that the previous event has removed.
        let mut promoted_offer = None;
        for event in events {
            let id_in = |part| self.queue.id(part, &event.key);
            let is_put = event.value().is_some();
            let inherited = promoted_offer.take();
            if let Some(id) = id_in(QueuePart::Claims) {
                if is_put {
                    self.offers.remove(&self.queue.key(QueuePart::Items, id));
                }
                may_be_free |= !is_put;
            } else if id_in(QueuePart::Items).is_some() && is_put {
                // The worker that was woken for the delayed item will claim it under its new key.
                self.offers.extend(inherited.map(|end| (event.key.clone(), end)));
                may_be_free = true;
            } else if id_in(QueuePart::Delayed).is_some() {
                if !is_put {
                    promoted_offer = self.offers.remove(&event.key);
                }
                may_be_free |= is_put;
            } else {
                may_be_free |= id_in(QueuePart::Pauses).is_some();
            }
        }
        may_be_free
    }
}
