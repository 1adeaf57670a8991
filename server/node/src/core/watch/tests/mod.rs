//! Tests of the hub with a real state machine: pages, compaction, resync, replacement of the state.

mod large_revisions;
mod lock_watches;
mod pool_watches;
mod room;
mod timelines;

use super::MachineReader;
use super::frame::FRAME_BYTES;
use super::hub::{AddressedFrame, Hub, HubOptions};
use super::subscription::frame_bytes;
use crate::core::request::{Origin, Refusal, WatchFrame, WatchSpec};
use bytes::Bytes;
use oarlock_state::{Machine, MemoryView};
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, OpenSession};
use oarlock_types::event::Keyspace;
use oarlock_types::level::ReleaseLevel;
use oarlock_types::site::SiteOp;
use oarlock_types::{
    Command, EntryBody, EntryStamp, Event, LogEntry, MemberId, Proposal, ProposalId, Rejection, Revision,
    SessionId, SiteId, Term, Timeline,
};
use std::collections::BTreeMap;

struct WatchedState {
    machine: Machine,
    view: MemoryView,
}

impl WatchedState {
    fn source(&self) -> MachineReader<'_> {
        MachineReader { machine: &self.machine, view: &self.view }
    }
}

struct TestHub {
    state: WatchedState,
    hub: Hub,
    out: Vec<AddressedFrame>,
}

const KEEP_ALL: HubOptions = HubOptions {
    recent_bytes: 1 << 20,
    first_credit: 1 << 30,
    unread_bytes: 1 << 30,
    page_bytes: 400,
    progress_us: 1_000_000,
};

fn put(key: &str, value: &str) -> Command {
    let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
    let put = KvOp::Put(KvPut { key, value, ..KvPut::default() });
    Command::Txn(KvTxn { then: vec![put], ..KvTxn::default() })
}

fn delete(key: &str) -> Command {
    let range = KeyRange::Key(Bytes::copy_from_slice(key.as_bytes()));
    Command::Txn(KvTxn {
        then: vec![KvOp::Delete { range, want_previous: false, limit: 0 }],
        ..KvTxn::default()
    })
}

fn span(start: &str, end: &str) -> KeyRange {
    let end = Some(Bytes::copy_from_slice(end.as_bytes()));
    KeyRange::Span { start: Bytes::copy_from_slice(start.as_bytes()), end }
}

fn spec(range: KeyRange, start: u64) -> WatchSpec {
    WatchSpec::of(Keyspace::Kv, range, Revision(start))
}

fn at(tag: u64) -> Origin {
    Origin { conn: 1, tag }
}

impl TestHub {
    fn new(options: HubOptions) -> Self {
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view");
        let hub = Hub::new(options, machine.revision());
        Self { state: WatchedState { machine, view }, hub, out: Vec::new() }
    }

    /// Opens this number of sessions, with ids from 1 on.
    fn with_sessions(count: u64) -> Self {
        let mut world = Self::new(KEEP_ALL);
        let open = |id| {
            let id = SessionId(id);
            let open = OpenSession {
                id,
                secret: [0; 16],
                timeout_ms: 10_000,
                principal: String::new(),
                is_lease: false,
            };
            Command::OpenSession(open)
        };
        world.apply((1..=count).map(open).collect());
        world
    }

    fn apply_quietly(&mut self, commands: Vec<Command>) -> oarlock_state::AppliedEntry {
        let id = ProposalId::default();
        let named = |command| Proposal {
            id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: oarlock_types::Caller::Server,
            command,
        };
        let proposals = commands.into_iter().map(named).collect();
        let index = self.state.machine.applied().next();
        let entry = LogEntry {
            index,
            term: Term(1),
            body: EntryBody::Proposals { stamp: EntryStamp::single(1), proposals },
        };
        let applied = self.state.machine.apply(&self.state.view, &entry);
        self.state.view.take(&applied);
        applied
    }

    fn apply(&mut self, commands: Vec<Command>) {
        let applied = self.apply_quietly(commands);
        self.hub.publish(&applied.events, applied.revision, &self.state.source(), &mut self.out);
    }

    fn compact(&mut self, revision: u64) {
        self.apply(vec![Command::Compact { revision: Revision(revision) }]);
        while !self.state.machine.is_reclaimed() {
            let gone = self.state.machine.reclaim(&self.state.view, 10);
            self.state.view.write(&gone);
        }
    }

    fn watch(&mut self, tag: u64, spec: WatchSpec) {
        self.hub.watch(at(tag), spec, &self.state.source(), &mut self.out).expect("a new name");
    }

    fn catch_up(&mut self) {
        while self.hub.catch_up(1 << 20, &self.state.source(), &mut self.out) {}
    }

    /// Frames that a watch got since the last call.
    fn frames(&mut self, tag: u64) -> Vec<WatchFrame> {
        let (own, others): (Vec<AddressedFrame>, _) =
            std::mem::take(&mut self.out).into_iter().partition(|(to, _)| *to == at(tag));
        self.out = others;
        own.into_iter().map(|(_, frame)| frame).collect()
    }

    /// Frames that a watch got since the last call, as short texts.
    fn texts(&mut self, tag: u64) -> Vec<String> {
        self.frames(tag).into_iter().map(frame_text).collect()
    }

    /// Events that a watch got since the last call.
    fn events(&mut self, tag: u64) -> Vec<Event> {
        let events = |frame| match frame {
            WatchFrame::Events { events, .. } => events,
            WatchFrame::Created { .. } => Vec::new(),
            other => panic!("{other:?} is no event"),
        };
        self.frames(tag).into_iter().flat_map(events).collect()
    }
}

fn frame_text(frame: WatchFrame) -> String {
    match frame {
        WatchFrame::Created { next, .. } => format!("created {next}"),
        WatchFrame::Events { events, through, .. } => {
            let all: Vec<String> = events
                .iter()
                .map(|event| format!("{}={}", event.revision, String::from_utf8_lossy(&event.key)))
                .collect();
            format!("{} through {through}", all.join(" "))
        }
        WatchFrame::Progress { through } => format!("progress {through}"),
        WatchFrame::Znode(_) => unreachable!("the hub has no watches on znodes"),
        WatchFrame::Resync { revision, records, last } => {
            let keys: Vec<_> = records.iter().map(|record| String::from_utf8_lossy(&record.key)).collect();
            format!("resync {revision} {} last={last}", keys.join(","))
        }
        WatchFrame::Cancelled(Refusal::Rejected(Rejection::Compacted { oldest, .. })) => {
            format!("compacted {oldest}")
        }
        WatchFrame::Cancelled(refusal) => format!("cancelled: {refusal}"),
    }
}

#[test]
fn whole_revisions_in_order_and_only_what_matches() {
    let mut world = TestHub::new(KEEP_ALL);
    world.watch(1, spec(span("a", "b"), 0));
    world.watch(2, spec(KeyRange::Key(Bytes::from_static(b"c")), 0));
    let both = Command::Txn(KvTxn {
        then: ["a1", "c", "a2"]
            .map(|key| KvOp::Put(KvPut { key: Bytes::from_static(key.as_bytes()), ..KvPut::default() }))
            .to_vec(),
        ..KvTxn::default()
    });
    world.apply(vec![both, put("a1", "x"), put("b", "x")]);
    assert_eq!(world.texts(1), ["created 2", "2=a1 2=a2 3=a1 through 4"]);
    assert_eq!(world.texts(2), ["created 2", "2=c through 4"]);
}

#[test]
fn a_future_start_delivers_nothing_older() {
    let mut world = TestHub::new(KEEP_ALL);
    world.apply(vec![put("a", "1")]);
    world.watch(1, WatchSpec { want_progress: true, ..spec(span("a", "b"), 5) });
    world.hub.request_progress(1, &mut world.out);
    world.hub.tick(2_000_000, &mut world.out);
    assert_eq!(world.texts(1), ["created 5"], "and no progress either");
    for _ in 0..4 {
        world.apply(vec![put("a", "2")]);
    }
    assert_eq!(world.texts(1), ["5=a through 5", "6=a through 6"]);
}

/// Three puts, a delete, another put; the delete is the compaction point.
#[test]
fn a_start_at_the_compacted_revision_misses_nothing() {
    let mut world = TestHub::new(KEEP_ALL);
    for value in ["1", "2", "3"] {
        world.apply(vec![put("a", value)]);
    }
    world.apply(vec![delete("a")]);
    world.apply(vec![put("a", "4")]);
    world.compact(5);
    world.hub.recent.reset(world.hub.through);
    world.watch(1, spec(span("a", "b"), 5));
    world.catch_up();
    assert_eq!(world.texts(1), ["created 5", "5=a 6=a through 6"]);
    world.watch(2, spec(span("a", "b"), 4));
    assert_eq!(world.texts(2), ["created 4", "compacted 5"]);
}

#[test]
fn a_compacted_start_can_be_resynchronized() {
    let mut world = TestHub::new(KEEP_ALL);
    for n in 0..9 {
        world.apply(vec![put(&format!("a{n}"), &"v".repeat(100))]);
    }
    world.compact(9);
    world.watch(1, WatchSpec { resync: true, ..spec(span("a", "b"), 3) });
    world.apply(vec![put("a0", "new")]);
    world.catch_up();
    let told = world.texts(1);
    assert_eq!(told[0], "created 11");
    assert!(told[1].starts_with("resync 10 a0,a1,a2"), "{told:?}");
    assert!(
        told.iter().any(|word| word.starts_with("resync 10") && word.ends_with("a8 last=true")),
        "{told:?}"
    );
    assert_eq!(told.last().map(String::as_str), Some("11=a0 through 11"));
}

#[test]
fn compaction_overtakes_a_watch_that_is_behind() {
    let mut world = TestHub::new(HubOptions { first_credit: 100, recent_bytes: 0, ..KEEP_ALL });
    world.watch(1, spec(span("a", "b"), 0));
    for _ in 0..5 {
        world.apply(vec![put("a", "1")]);
    }
    assert_eq!(world.texts(1), ["created 2", "2=a through 2"]);
    world.compact(5);
    world.catch_up();
    assert_eq!(world.texts(1), NOTHING, "it waits for credit");
    world.hub.credit(1, 1 << 20);
    world.catch_up();
    assert_eq!(world.texts(1), ["compacted 5"]);
}

const NOTHING: [&str; 0] = [];

#[test]
fn progress_is_sent_only_after_all_events() {
    let mut world = TestHub::new(KEEP_ALL);
    for n in 0..20 {
        world.apply(vec![put("a", &n.to_string())]);
    }
    world.watch(1, spec(span("a", "b"), 2));
    world.hub.request_progress(1, &mut world.out);
    assert_eq!(world.texts(1), ["created 2"]);
    world.catch_up();
    let told = world.texts(1);
    assert_eq!(told.last().map(String::as_str), Some("progress 21"));
    assert!(told[told.len() - 2].ends_with("through 21"), "{told:?}");
}

#[test]
fn a_connection_gets_one_progress_frame_for_all_watches() {
    const ALL: u64 = 99;
    let mut world = TestHub::new(KEEP_ALL);
    world.hub.request_conn_progress(at(ALL), &mut world.out);
    world.hub.tick(1, &mut world.out);
    assert_eq!(world.texts(ALL), NOTHING, "it has no watch");
    world.apply(vec![put("a", "1")]);
    world.watch(1, spec(span("a", "b"), 0));
    world.hub.request_conn_progress(at(ALL), &mut world.out);
    assert_eq!(world.texts(ALL), ["progress 2"]);
    world.watch(2, spec(span("a", "b"), 2));
    world.watch(3, spec(span("a", "b"), 4));
    world.hub.request_conn_progress(at(ALL), &mut world.out);
    world.hub.tick(2, &mut world.out);
    assert_eq!(world.texts(ALL), NOTHING, "one is behind, one begins later");
    world.catch_up();
    world.hub.tick(3, &mut world.out);
    assert_eq!(world.texts(ALL), NOTHING, "one begins later");
    world.apply(vec![put("b", "1")]);
    world.hub.tick(4, &mut world.out);
    world.hub.tick(5, &mut world.out);
    assert_eq!(world.texts(ALL), ["progress 3"], "once");
}

#[test]
fn a_replaced_state_never_sends_a_watch_back_in_time() {
    let mut world = TestHub::new(KEEP_ALL);
    world.watch(1, spec(span("a", "b"), 0));
    world.watch(2, spec(span("a", "b"), 6));
    world.apply(vec![put("a", "1")]);
    world.apply(vec![put("a", "2")]);
    assert_eq!(world.texts(1), ["created 2", "2=a through 2", "3=a through 3"]);
    // The state of a member with more entries replaces this one.
    for n in 0..4 {
        world.apply_quietly(vec![put("a", &n.to_string())]);
    }
    world.hub.state_replaced(&world.state.source());
    world.catch_up();
    assert_eq!(world.texts(1), ["4=a 5=a 6=a 7=a through 7"]);
    assert_eq!(world.texts(2), ["created 6", "6=a 7=a through 7"]);
    world.apply(vec![put("a", "z")]);
    assert_eq!(world.texts(1), ["8=a through 8"]);
}

#[test]
fn a_watch_that_waits_for_lost_revisions_ends_with_the_failover() {
    let mut world = TestHub::new(KEEP_ALL);
    world.apply(vec![Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN }]);
    world.apply(vec![Command::Site(SiteOp::Add { name: "b".into() })]);
    world.watch(1, spec(span("a", "b"), 9));
    assert_eq!(world.texts(1), ["created 9"]);
    world.apply(vec![Command::Site(SiteOp::Failover {
        timeline: Timeline(1),
        site: SiteId(1),
        cluster_id: 2,
        conf_state: Bytes::new(),
        voters: vec![MemberId(1)],
        learners: Vec::new(),
        pause_ms: 0,
    })]);
    assert_eq!(world.state.machine.revision(), Timeline(1).first_revision());
    world.catch_up();
    let frames = world.frames(1);
    let is_compacted =
        matches!(frames[..], [WatchFrame::Cancelled(Refusal::Rejected(Rejection::Compacted { .. }))]);
    assert!(is_compacted, "{frames:?}");
}

#[test]
fn superseded_records_come_when_asked_for() {
    let mut world = TestHub::new(KEEP_ALL);
    world.watch(1, WatchSpec { want_previous: true, ..spec(span("a", "b"), 0) });
    world.apply(vec![put("a", "1"), put("a", "2"), delete("a")]);
    let previous = world.out.iter().find_map(|(_, frame)| match frame {
        WatchFrame::Events { previous, .. } => Some(previous.clone()),
        WatchFrame::Created { .. }
        | WatchFrame::Progress { .. }
        | WatchFrame::Resync { .. }
        | WatchFrame::Znode(_)
        | WatchFrame::Cancelled(_) => None,
    });
    let values: Vec<Option<Bytes>> =
        previous.expect("delivered").into_iter().map(|record| record.map(|record| record.value)).collect();
    assert_eq!(values, [None, Some(Bytes::from_static(b"1")), Some(Bytes::from_static(b"2"))]);
}

/// Delete events are small, but the previous records in their frame are large.
#[test]
fn a_frame_ends_at_the_end_of_a_revision_before_it_is_too_large_for_clients() {
    const VALUES: usize = 12;
    let large = "v".repeat(75_000);
    let mut world = TestHub::new(HubOptions { page_bytes: 1 << 20, ..KEEP_ALL });
    let name = |n: usize| format!("a{n:02}");
    world.apply((0..VALUES).map(|n| put(&name(n), &large)).collect());
    let first = world.hub.through.next();
    let wanted = WatchSpec { want_previous: true, ..spec(span("a", "b"), first.get()) };
    world.watch(1, wanted.clone());
    world.apply((0..VALUES).map(|n| delete(&name(n))).collect());
    world.watch(2, wanted);
    world.catch_up();
    for tag in [1, 2] {
        let mut next = first;
        let mut frames = 0;
        for (_, frame) in world.out.iter().filter(|(to, _)| *to == at(tag)) {
            let WatchFrame::Events { events, previous, through } = frame else { continue };
            assert!(frame_bytes(frame) <= FRAME_BYTES, "{} events", events.len());
            assert!(previous.iter().all(|record| record.as_ref().is_some_and(|it| it.value == large)));
            assert_eq!(previous.len(), events.len());
            for event in events {
                assert_eq!(event.revision, next, "watch {tag}");
                next = next.next();
            }
            assert_eq!(through.next(), next);
            frames += 1;
        }
        assert_eq!((next.get() - first.get(), frames), (VALUES as u64, 4), "watch {tag}");
    }
}

#[test]
fn a_slow_client_gets_the_rest_of_an_entry_later() {
    let large = "v".repeat(200_000);
    let mut world = TestHub::new(HubOptions { first_credit: 1_000, page_bytes: 1 << 20, ..KEEP_ALL });
    world.watch(1, spec(span("a", "b"), 0));
    world.apply(vec![put("a1", &large), put("a2", &large), put("a3", "x")]);
    assert_eq!(world.texts(1), ["created 2", "2=a1 through 2"]);
    world.hub.credit(1, 1 << 30);
    world.catch_up();
    assert_eq!(world.texts(1), ["3=a2 4=a3 through 4"]);
}

/// A hundred clients that stop reading get little more than the shared budget. One that reads gets everything at
/// once. Another gets the rest when it begins to read again.
#[test]
fn silent_clients_share_one_budget_and_do_not_delay_others() {
    const SILENT: std::ops::Range<u64> = 2..102;
    const BUDGET: usize = 1 << 20;
    let options = HubOptions { first_credit: 1 << 20, unread_bytes: BUDGET, page_bytes: 1 << 20, ..KEEP_ALL };
    let (mut world, room) = TestHub::with_room(options);
    for conn in std::iter::once(1).chain(SILENT) {
        let origin = Origin { conn, tag: 1 };
        let watch = spec(span("a", "b"), 0);
        world.hub.watch(origin, watch, &world.state.source(), &mut world.out).expect("a new name");
    }
    let mut unread = BTreeMap::<u64, usize>::new();
    let mut heard = BTreeMap::<u64, u64>::new();
    for _ in 0..200 {
        world.apply(vec![put("a", &"v".repeat(1_000))]);
        world.catch_up();
        for (to, frame) in std::mem::take(&mut world.out) {
            let bytes = frame_bytes(&frame);
            match to.conn {
                1 => world.hub.credit(1, bytes),
                conn => *unread.entry(conn).or_default() += bytes,
            }
            if let WatchFrame::Events { through, .. } = frame {
                heard.insert(to.conn, through.get());
            }
        }
        room.state().unsent = unread.values().sum();
        assert_eq!(heard[&1], world.hub.through.get(), "whoever reads is not held up");
    }
    let all: usize = unread.values().sum();
    assert!(all > BUDGET && all < BUDGET + 100 * 20_000, "{all} bytes wait for clients that read nothing");
    assert!(heard[&2] < world.hub.through.get());
    while let Some(bytes) = unread.remove(&2) {
        world.hub.credit(2, bytes);
        world.catch_up();
        for (to, frame) in std::mem::take(&mut world.out) {
            let WatchFrame::Events { events, through, .. } = &frame else { panic!("{frame:?} is no news") };
            assert_eq!((to.conn, events[0].revision.get()), (2, heard[&2] + 1), "nothing twice, no gap");
            heard.insert(2, through.get());
            *unread.entry(2).or_default() += frame_bytes(&frame);
        }
    }
    assert_eq!(heard[&2], world.hub.through.get());
}

#[test]
fn a_watch_that_missed_nothing_reads_nothing() {
    let mut world = TestHub::new(KEEP_ALL);
    world.apply(vec![put("a1", "x"), put("a2", "x")]);
    for n in 0..100 {
        world.apply(vec![put("b", &n.to_string())]);
    }
    world.hub.recent.reset(world.hub.through);
    world.watch(1, spec(span("a", "b"), 4));
    let is_behind = world.hub.catch_up(1, &world.state.source(), &mut world.out);
    assert!(!is_behind, "one look is enough");
    world.apply(vec![put("a1", "y")]);
    assert_eq!(world.texts(1), ["created 4", "104=a1 through 104"]);
}

#[test]
fn watches_of_a_closed_connection_get_nothing_and_are_removed() {
    let mut world = TestHub::new(KEEP_ALL);
    for tag in 1..=3 {
        world.watch(tag, spec(span("a", "b"), 0));
    }
    world.out.clear();
    world.hub.close_connection(1);
    world.apply(vec![put("a", "1")]);
    assert!(world.out.is_empty());
    world.catch_up();
    assert!(world.hub.is_empty() && world.out.is_empty());
}

#[test]
fn filters_leave_out_kinds() {
    let mut world = TestHub::new(KEEP_ALL);
    world.watch(1, WatchSpec { no_put: true, ..spec(span("a", "b"), 0) });
    world.watch(2, WatchSpec { no_delete: true, ..spec(span("a", "b"), 0) });
    world.apply(vec![put("a", "1")]);
    world.apply(vec![delete("a")]);
    assert_eq!(world.texts(1), ["created 2", "3=a through 3"]);
    assert_eq!(world.texts(2), ["created 2", "2=a through 2"]);
}

#[test]
fn a_name_is_used_once() {
    let mut world = TestHub::new(KEEP_ALL);
    world.watch(1, spec(span("a", "b"), 0));
    let again = world.hub.watch(at(1), spec(span("a", "b"), 0), &world.state.source(), &mut world.out);
    assert!(matches!(again, Err(Refusal::Invalid { .. })));
    assert!(world.hub.cancel(at(1)));
    assert!(!world.hub.cancel(at(1)));
    world.watch(1, spec(span("a", "b"), 0));
    assert_eq!(world.hub.len(), 1);
}

/// Watches that an event does not concern cost nothing, however many there are.
#[test]
fn a_hundred_thousand_watches_on_other_keys_are_not_looked_at() {
    let mut world = TestHub::new(KEEP_ALL);
    for n in 0..100_000_u64 {
        let range = KeyRange::Key(Bytes::from(format!("k{n}")));
        let origin = Origin { conn: 2 + n, tag: 1 };
        world.hub.watch(origin, spec(range, 0), &world.state.source(), &mut world.out).expect("a new name");
    }
    world.out.clear();
    for _ in 0..1_000 {
        world.apply(vec![put("k77", "x")]);
    }
    assert_eq!(world.out.len(), 1_000);
}
