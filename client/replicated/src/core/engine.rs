//! Replica of a service: the slots that it owns, the clients that wait for replies, and the lanes that run the requests
//! of its keys.

use super::age::AgeClock;
use super::job::{JobResult, RequestJob, RequestLookup, request_in, state};
use super::lane::{KeyLane, LaneMessage};
use super::lane_lease::LaneLease;
use super::ledger::is_over;
use super::rules::ReplicaRule;
use super::run::HandlerFunction;
use super::runtime::ReplicaRuntime;
use super::vote::Voter;
use crate::call::decode_part;
use crate::no_reply::NoReply;
use crate::records::{
    self, BODY_BYTES_MAX, HandlerMismatch, HandlerReply, ReplyRecord, RequestRecord, SLOTS, ServiceKeys,
    StateValues, WaitRecord,
};
use oarlock_client::pool::slot_of;
use oarlock_client::{Error, Token};
use oarlock_steps::{
    Environment, KeyChange, KeyCondition, KeySnapshot, KeySpan, KeyWrite, KeyWriteReply, micros,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::{oneshot, watch};

/// Maximum number of requests that are remembered as reported. Beyond that, operators should use the list of requests
/// instead of the log.
const MISMATCHES_MAX: usize = 10_000;

/// Replica of a service.
pub(crate) struct ReplicaEngine {
    pub(crate) environment: Arc<dyn Environment>,
    pub(crate) runtime: Arc<dyn ReplicaRuntime>,
    pub(crate) keys: ServiceKeys,
    /// Name of the service.
    pub(crate) name: String,
    /// Handlers by name and version.
    pub(crate) handlers: BTreeMap<String, BTreeMap<u32, HandlerFunction>>,
    /// Called services by name.
    pub(crate) backends: BTreeMap<String, CalledService>,
    pub(crate) is_interleaved: bool,
    pub(crate) is_speculative: bool,
    /// Set if all replicas run all requests, and vote on the results. Otherwise the owner of a key runs its requests.
    pub(crate) voter: Option<Voter>,
    pub(crate) active: Mutex<ActiveKeys>,
    /// Clock for the age of replies.
    pub(crate) reply_age: AgeClock,
    /// Reason why this replica has stopped, if it has.
    pub(crate) halted: watch::Sender<Option<String>>,
}

/// Settings of a called service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CalledService {
    pub(crate) copies: CopyHandling,
    /// True if a request with an unknown outcome of a call waits until an operator enters the outcome.
    pub(crate) waits: bool,
}

/// Way in which a called service handles a repeated call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyHandling {
    /// A shim in front of the service returns the same response as before.
    Shim,
    /// The service itself returns the same response as before.
    Recognised,
    /// The service executes the copy, too.
    Anew,
}

#[derive(Default)]
pub(crate) struct ActiveKeys {
    /// Slots that this replica owns, with their epochs.
    pub(super) epochs: BTreeMap<u32, u64>,
    /// Number of permits to begin a step, for each slot that has any.
    pub(super) permits: BTreeMap<u32, usize>,
    /// Requests that were reported as set aside.
    mismatches: BTreeSet<(String, String)>,
    /// Lanes by their keys.
    pub(super) lanes: HashMap<String, ActiveKey>,
}

/// Access to the running lane of a key.
pub(super) struct ActiveKey {
    pub(super) epoch: u64,
    pub(super) inbox: UnboundedSender<LaneMessage>,
    /// Number of tasks that may still send a message to the lane.
    pub(super) users: usize,
    pub(super) waiting: HashMap<String, Vec<oneshot::Sender<JobResult>>>,
}

/// Request from a client.
#[derive(Clone, Debug)]
pub(crate) struct ServiceRequest {
    pub(crate) handler: String,
    pub(crate) key: String,
    pub(crate) id: String,
    pub(crate) body: String,
}

/// State of a request after it was stored.
enum RequestAdmission {
    /// It was completed before.
    Replied(ReplyRecord),
    /// Its lane runs it, and sends the result.
    Open(oneshot::Receiver<JobResult>),
}

/// Result of storing a request, and the open requests of its key.
struct StoredRequest {
    what: StoreResult,
    open: Vec<(u64, String)>,
}

enum StoreResult {
    /// The request is new. Contains the state and its revision at that time.
    New(Box<(RequestJob, StateValues, u64)>),
    Before(RequestLookup),
}

impl ReplicaEngine {
    pub(super) fn lock(&self) -> MutexGuard<'_, ActiveKeys> {
        // Nothing panics while this lock is held.
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns microseconds since 1970.
    pub(super) fn now(&self) -> u64 {
        micros(self.environment.now())
    }

    /// Returns the time for measuring durations.
    pub(super) fn uptime(&self) -> Duration {
        match ReplicaRule::MonotonicTime.holds() {
            true => self.runtime.uptime(),
            false => Duration::from_micros(self.now()),
        }
    }

    pub(super) fn uptime_micros(&self) -> u64 {
        u64::try_from(self.uptime().as_micros()).unwrap_or(u64::MAX)
    }

    /// Repeats `work` until it succeeds. `work` must change nothing before it succeeds.
    pub(crate) async fn until_done<T, F>(&self, work: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, Error>>,
    {
        for attempt in 1.. {
            match work().await {
                Ok(done) => return done,
                Err(error) => {
                    if !error.is_passing() {
                        self.runtime.report(error.to_string());
                    }
                    self.runtime.pause(attempt).await;
                }
            }
        }
        unreachable!("attempts never run out")
    }

    /// Returns the reply to a request. Runs the request if it is new. This future may be dropped at any time: once the
    /// request is stored, it is completed anyway.
    pub(crate) async fn ask(self: &Arc<Self>, request: &ServiceRequest) -> Result<HandlerReply, NoReply> {
        let length = records::write(&request.body).len();
        if length > BODY_BYTES_MAX {
            return Err(NoReply::TooLarge(length));
        }
        loop {
            // Only the task that stores a request tells its lane about it, so that task must outlive this future.
            let (sender, admitted) = oneshot::channel();
            let (engine, asked) = (self.clone(), request.clone());
            self.runtime.spawn(Box::pin(async move {
                let admission = engine.admit(&asked, || sender.is_closed()).await;
                // The client may have left.
                let _ = sender.send(admission);
            }));

            let result = match admitted.await.map_err(|_| NoReply::Elsewhere)?? {
                RequestAdmission::Replied(record) => JobResult::Replied(record),
                RequestAdmission::Open(result) => result.await.map_err(|_| NoReply::Elsewhere)?,
            };
            match result {
                JobResult::Replied(record) => return reply_for(record, request),
                JobResult::Aside(aside) => return Err(NoReply::Aside(aside)),
                JobResult::Nothing => {}
            }
        }
    }

    /// Stores a request, and passes it to the lane of its key.
    ///
    /// A write with an unknown outcome may still happen, so it is repeated even if the client has left. During an outage,
    /// that ends with the loss of the key. Voters never lose keys, but they watch for stored requests.
    async fn admit(
        self: &Arc<Self>,
        request: &ServiceRequest,
        has_client_left: impl Fn() -> bool,
    ) -> Result<RequestAdmission, NoReply> {
        let ServiceRequest { key, id, .. } = request;
        for attempt in 1.. {
            let mut lane = self.lane(key).ok_or(NoReply::Elsewhere)?;
            let result = lane.listen(id);
            let StoredRequest { what, open } = match self.store(request, lane.epoch).await {
                Ok(stored) => stored,
                Err(error) if is_over(&error) => return Err(NoReply::Elsewhere),
                Err(_) if self.voter.is_some() && has_client_left() => return Err(NoReply::Elsewhere),
                Err(error) if error.is_passing() => {
                    self.runtime.pause(attempt).await;
                    continue;
                }
                Err(error) => return Err(NoReply::Refused(error.to_string())),
            };
            let fresh = match what {
                StoreResult::New(fresh) => Some(fresh),
                StoreResult::Before(RequestLookup::Replied(record)) => {
                    return Ok(RequestAdmission::Replied(record));
                }
                StoreResult::Before(RequestLookup::Open(job))
                    if !job.record.is(&request.handler, &request.body) =>
                {
                    return Err(NoReply::OtherRequest);
                }
                StoreResult::Before(RequestLookup::Open(_)) => None,
                // The marker of the request was removed a moment ago.
                StoreResult::Before(RequestLookup::Nothing) => continue,
            };
            lane.send(LaneMessage::Open { open, fresh, wanted: Some(id.clone()) });
            return Ok(RequestAdmission::Open(result));
        }
        unreachable!("attempts never run out")
    }

    /// Stores a request, unless the request or its reply exists.
    async fn store(&self, request: &ServiceRequest, epoch: u64) -> Result<StoredRequest, Error> {
        let ServiceRequest { handler, key, id, body } = request;
        let (name, reply) = (self.keys.request(key, id), self.keys.reply(key, id));
        let all = KeySpan::below(&self.keys.requests_of(key)).keys_only();

        let record = RequestRecord {
            handler: handler.clone(),
            version: self.version_for_new_request(handler).await?,
            body: body.clone(),
            at: self.now(),
            seed: self.runtime.random(),
            records_steps: true,
            ..RequestRecord::default()
        };

        let mut when = vec![KeyCondition::Absent(name.clone())];
        if ReplicaRule::Marker.holds() {
            when.push(KeyCondition::Absent(reply.clone()));
        }
        let write = KeyWrite {
            guards: self.guards(key, epoch),
            when,
            then: vec![KeyChange::Put(name.clone(), records::write(&record))],
            read: vec![KeySpan::one(self.keys.state(key)), all.clone()],
            otherwise: vec![all, KeySpan::one(name), KeySpan::one(reply)],
        };

        let (what, seen) = match self.environment.write(write).await? {
            KeyWriteReply::Done { revision, read: seen } => {
                let (values, state_revision) = state(&self.keys, key, &seen)?;
                let job = RequestJob::new(id.clone(), record, revision);
                (StoreResult::New(Box::new((job, values, state_revision))), seen)
            }
            KeyWriteReply::ConditionFailed { read: seen } => {
                (StoreResult::Before(request_in(&self.keys, key, id, &seen)?), seen)
            }
        };
        let open = self.open(&seen).into_iter().map(|(revision, _, id)| (revision, id)).collect();
        Ok(StoredRequest { what, open })
    }

    /// Returns the open requests in a snapshot: revision, key and id, in their order.
    pub(crate) fn open(&self, seen: &KeySnapshot) -> Vec<(u64, String, String)> {
        let prefix = self.keys.requests();
        let mut open = Vec::new();
        for (rest, record) in seen.below(&prefix) {
            match rest.split_once('/').and_then(|(key, id)| Some((decode_part(key)?, decode_part(id)?))) {
                Some((key, id)) => open.push((record.create_revision, key, id)),
                None => self.runtime.report(format!("{prefix}{rest} is no request's key")),
            }
        }
        open.sort();
        open
    }

    /// Reads the state of a request in the log. Changes nothing.
    pub(crate) async fn find_request(&self, key: &str, id: &str) -> Result<RequestLookup, Error> {
        let wanted = vec![KeySpan::one(self.keys.request(key, id)), KeySpan::one(self.keys.reply(key, id))];
        request_in(&self.keys, key, id, &self.environment.read(wanted).await?)
    }

    /// Returns why an open request waits, if that is known: for its own reason, or for an earlier request of the key.
    pub(crate) async fn waits_for(&self, key: &str, id: &str) -> Result<Option<String>, Error> {
        let wanted = vec![
            KeySpan::below(&self.keys.requests_of(key)).keys_only(),
            KeySpan::below(&self.keys.waits_of(key)),
        ];
        let seen = self.environment.read(wanted).await?;
        let reason = |id: &str| {
            let record = seen.get(&self.keys.wait(key, id))?;
            Some(records::read::<WaitRecord>(&record.value)?.reason)
        };
        if let Some(reason) = reason(id) {
            return Ok(Some(reason));
        }
        let before = self.open(&seen).into_iter().map(|(_, _, other)| other).take_while(|other| other != id);
        Ok(before
            .filter_map(|other| {
                Some(format!("{other:?} came before it and is not done: {}", reason(&other)?))
            })
            .next())
    }

    /// Reports that a request is set aside. Reports each request only once per process.
    pub(crate) fn report_mismatch(&self, key: &str, id: &str, aside: &HandlerMismatch) {
        let is_new = {
            let mut active = self.lock();
            active.mismatches.len() < MISMATCHES_MAX
                && active.mismatches.insert((key.to_owned(), id.to_owned()))
        };
        if is_new {
            self.runtime.report(format!("request {id:?} of {key:?} is set aside: {aside}"));
        }
    }

    /// Deletes a reply that its client has acknowledged, except for a marker. Returns whether there was a reply.
    pub(crate) async fn acknowledge(&self, key: &str, id: &str) -> Result<bool, Error> {
        let name = self.keys.reply(key, id);
        let seen = self.environment.read(vec![KeySpan::one(name.clone())]).await?;
        let Some(found) = seen.get(&name) else { return Ok(false) };
        let record: ReplyRecord = super::job::parse(&name, &found.value)?;
        if record.reply.is_none() {
            return Ok(true);
        }
        let marker = ReplyRecord { reply: None, ..record };
        let change = match ReplicaRule::Marker.holds() {
            true => KeyChange::Put(name.clone(), records::write(&marker)),
            false => KeyChange::Delete(name.clone()),
        };
        let when = vec![KeyCondition::Unchanged(name, found.mod_revision)];
        // If the record has changed, another client has acknowledged the reply, or it was purged.
        self.environment.write(KeyWrite { when, then: vec![change], ..KeyWrite::default() }).await?;
        Ok(true)
    }
}

/// Returns a stored reply if it belongs to this request.
fn reply_for(record: ReplyRecord, request: &ServiceRequest) -> Result<HandlerReply, NoReply> {
    if !record.is_for(&request.handler, &request.body) {
        return Err(NoReply::OtherRequest);
    }
    record.reply.ok_or(NoReply::Acknowledged)
}

/// Ownership of slots.
impl ReplicaEngine {
    pub(super) fn owns(&self, slot: u32) -> bool {
        self.lock().epochs.contains_key(&slot)
    }

    /// Records that this replica owns a slot from now on.
    pub(crate) fn assigned(&self, slot: u32, epoch: u64) {
        self.lock().epochs.insert(slot, epoch);
    }

    /// Records that this replica does not own a slot any more, and drops everything that runs there.
    pub(crate) fn lost(&self, slot: u32) {
        let mut active = self.lock();
        active.epochs.remove(&slot);
        active.lanes.retain(|key, lane_entry| {
            let is_kept = slot_of(key, SLOTS) != slot;
            if !is_kept {
                // A lane that has ended does not need the message.
                let _ = lane_entry.inbox.send(LaneMessage::Over);
            }
            is_kept
        });
    }

    /// Continues all requests that former owners of these slots have not completed.
    pub(crate) async fn adopt(self: &Arc<Self>, slots: &[u32]) {
        let prefix = self.keys.requests();
        let seen = self.until_done(|| self.environment.read(vec![KeySpan::below(&prefix).keys_only()])).await;
        let mut open = self.open(&seen);
        open.retain(|(_, key, _)| slots.contains(&slot_of(key, SLOTS)));
        self.run_stored(open);
    }

    /// Runs requests that are stored in the log, given by revision, key and id. All older open requests of the same key
    /// must be among them, or have been passed to the lane before.
    pub(crate) fn run_stored(self: &Arc<Self>, requests: Vec<(u64, String, String)>) {
        let mut by_key: BTreeMap<String, Vec<(u64, String)>> = BTreeMap::new();
        for (revision, key, id) in requests {
            by_key.entry(key).or_default().push((revision, id));
        }
        for (key, open) in by_key {
            // If the slot is lost again, the next owner runs them.
            if let Some(lane) = self.lane(&key) {
                lane.send(LaneMessage::Open { open, fresh: None, wanted: None });
            }
        }
    }

    /// Returns the guards for the writes of an owner. They reject the writes of former owners. Replicas that vote need
    /// none.
    pub(crate) fn guards(&self, key: &str, epoch: u64) -> Vec<Token> {
        let is_guarded = self.voter.is_none() && ReplicaRule::Epoch.holds();
        is_guarded.then(|| self.keys.owner(key, epoch)).into_iter().collect()
    }

    /// Stops this replica for good.
    pub(crate) fn halt(&self, why: String) {
        self.runtime.report(why.clone());
        self.halted.send_replace(Some(why));
        (0..SLOTS).for_each(|slot| self.lost(slot));
    }

    /// Returns the lane of a key, and starts it if necessary. Returns `None` if this replica does not own the key.
    fn lane<'a>(self: &'a Arc<Self>, key: &'a str) -> Option<LaneLease<'a>> {
        let mut active = self.lock();
        let epoch = *active.epochs.get(&slot_of(key, SLOTS))?;
        if let Some(lane_entry) = active.lanes.get_mut(key) {
            if lane_entry.epoch == epoch {
                lane_entry.users += 1;
                return Some(LaneLease::new(self, key, epoch));
            }
            let _ = lane_entry.inbox.send(LaneMessage::Over);
        }
        let (inbox, items) = mpsc::unbounded_channel();
        let lane_entry = ActiveKey { epoch, inbox, users: 1, waiting: HashMap::new() };
        active.lanes.insert(key.to_owned(), lane_entry);
        drop(active);
        let lane = KeyLane::new(self.clone(), key.to_owned(), epoch, items);
        self.runtime.spawn(Box::pin(lane.run()));
        Some(LaneLease::new(self, key, epoch))
    }

    /// Ends an idle lane, unless a task is about to send it a message.
    pub(crate) fn retire(&self, key: &str, epoch: u64, inbox: &UnboundedReceiver<LaneMessage>) -> bool {
        let mut active = self.lock();
        match active.lanes.get(key) {
            Some(lane_entry) if lane_entry.epoch == epoch => {
                let is_idle = lane_entry.users == 0 && inbox.is_empty();
                if is_idle {
                    active.lanes.remove(key);
                }
                is_idle
            }
            Some(_) | None => true,
        }
    }

    /// Records that another replica owns a key, according to the log.
    pub(crate) fn lost_key(&self, key: &str, epoch: u64) {
        let mut active = self.lock();
        if active.lanes.get(key).is_some_and(|lane_entry| lane_entry.epoch == epoch) {
            active.lanes.remove(key);
        }
        let slot = slot_of(key, SLOTS);
        if active.epochs.get(&slot) == Some(&epoch) {
            active.epochs.remove(&slot);
        }
    }

    /// Sends the result of a request to all clients that wait for it.
    pub(crate) fn send_result(&self, key: &str, epoch: u64, id: &str, result: JobResult) {
        let mut active = self.lock();
        let lane_entry = active.lanes.get_mut(key).filter(|lane_entry| lane_entry.epoch == epoch);
        for waiting in lane_entry.and_then(|lane_entry| lane_entry.waiting.remove(id)).unwrap_or_default() {
            // A client that has disconnected will ask again.
            let _ = waiting.send(result.clone());
        }
    }
}
