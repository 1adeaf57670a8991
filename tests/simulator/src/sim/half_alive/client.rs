//! An idle client with one stream: it keeps a session alive, watches one key or lock, or does both.
//!
//! Its timers are those of the Rust library. It sends a keep-alive after a third of the timeout, and leaves a member that
//! has confirmed none for five eighths. Like the library, it takes a confirmation as proof that it would hear of events.

use crate::history::SimulatedOutcome;
use crate::sim::queue::{MS, Time};
use crate::sim::world::World;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberRequest, WatchFrame, WatchSpec};
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_types::command::KeyRange;
use oarlock_types::event::Keyspace;
use oarlock_types::{Query, Revision, SessionId};

/// Pause between the end of a stream and the next one.
const RECONNECT_PAUSE: Time = 50 * MS;

/// Purpose and contents of a client's stream.
#[derive(Clone, Debug)]
pub(super) struct StreamContents {
    pub(super) purpose: StreamPurpose,
    /// The session, with its timeout.
    pub(super) session: Option<(SessionId, Time)>,
    pub(super) watched: Option<(Keyspace, Bytes)>,
}

/// A client that stays at its member until the member ends the stream, or confirms no keep-alive.
#[derive(Debug)]
pub(super) struct AttachedClient {
    number: u64,
    contents: StreamContents,
    /// Members in the order in which the client tries them, beginning with the current one.
    endpoints: Vec<u64>,
    stream: Option<AttachedStream>,
    idle_until: Time,
    /// Revision up to which all events were delivered.
    pub(super) through: u64,
}

/// An open stream. Requests are named by their indexes in the history.
#[derive(Debug)]
struct AttachedStream {
    conn: u64,
    /// The read with which the session attaches, until it is answered.
    attaching: Option<usize>,
    /// Time at which the last confirmed keep-alive was sent, or the stream began.
    confirmed: Time,
    /// Keep-alives without an answer.
    keep_alives: Vec<usize>,
    next_keep_alive: Time,
    /// Time of the next keep-alive to another member, while the session attaches.
    next_elsewhere: Time,
    /// Index of the watch's record.
    watch: Option<usize>,
}

/// The client gives up its stream.
struct StreamLeft;

impl AttachedClient {
    /// Creates a client that knows all changes up to a revision.
    pub(super) fn new(number: u64, contents: StreamContents, endpoints: Vec<u64>, through: u64) -> Self {
        Self { number, contents, endpoints, stream: None, idle_until: 0, through }
    }

    /// Takes answers and frames, sends what is due, and moves to the next member if the stream has ended.
    pub(super) fn act(&mut self, world: &mut World) {
        let now = world.queue.now();
        if now < self.idle_until {
            return;
        }

        let mut stream = self.stream.take().unwrap_or_else(|| self.connect(world));
        if self.tend_watch(world, &mut stream).and_then(|()| self.tend_session(world, &mut stream)).is_ok() {
            self.stream = Some(stream);
            return;
        }

        world.trace.note(format_args!("idle client {} leaves {}", self.number, self.endpoints[0]));
        world.stats.count(if world.is_lost(stream.conn) {
            "idle client: sent away"
        } else {
            "idle client: left"
        });
        world.break_conn(stream.conn);
        self.endpoints.rotate_left(1);
        self.idle_until = now + RECONNECT_PAUSE;
    }

    fn connect(&self, world: &mut World) -> AttachedStream {
        let now = world.queue.now();
        let conn = world.open_stream(self.number, self.endpoints[0], self.contents.purpose);
        let attaching = self.contents.session.map(|(session, _)| {
            let query = Query::Session { session, want_attached: false };
            let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
            world.ask_by_hand(conn, read)
        });
        AttachedStream {
            conn,
            attaching,
            confirmed: now,
            keep_alives: Vec::new(),
            next_keep_alive: now,
            next_elsewhere: now + self.contents.session.map_or(0, |(_, timeout)| timeout / 24),
            watch: None,
        }
    }

    /// Opens the watch once the session is attached, and takes its frames.
    fn tend_watch(&mut self, world: &mut World, stream: &mut AttachedStream) -> Result<(), StreamLeft> {
        if world.is_lost(stream.conn) {
            return Err(StreamLeft);
        }
        let Some((keyspace, key)) = &self.contents.watched else { return Ok(()) };
        if stream.attaching.is_some() {
            return Ok(());
        }

        let watch = *stream.watch.get_or_insert_with(|| {
            let spec = WatchSpec::of(*keyspace, KeyRange::Key(key.clone()), Revision(self.through + 1));
            world.watch_by_hand(stream.conn, spec)
        });
        for frame in &world.watches[watch].frames {
            match frame {
                WatchFrame::Events { through, .. } => self.through = self.through.max(through.get()),
                WatchFrame::Cancelled(_) => return Err(StreamLeft),
                _ => {}
            }
        }
        Ok(())
    }

    fn tend_session(&self, world: &mut World, stream: &mut AttachedStream) -> Result<(), StreamLeft> {
        let Some((session, timeout)) = self.contents.session else { return Ok(()) };
        let now = world.queue.now();
        match stream.attaching.map(|read| &world.history[read]) {
            None => {}
            Some(read) if matches!(read.fate, SimulatedOutcome::Done(_)) => stream.attaching = None,
            Some(read) if read.fate == SimulatedOutcome::Pending && now < read.invoked + timeout / 3 => {}
            Some(_) => return Err(StreamLeft),
        }

        // The member may be the second victim, and the session may have little time left.
        if stream.attaching.is_some() && now >= stream.next_elsewhere {
            stream.next_elsewhere = now + timeout / 24;
            let conn = world.connect(self.number, self.endpoints[1 % self.endpoints.len()]);
            world.ask_by_hand(conn, MemberRequest::KeepAlive { session });
        }

        let is_answered = |asked: &mut usize| world.history[*asked].fate != SimulatedOutcome::Pending;
        for answered in stream.keep_alives.extract_if(.., is_answered) {
            let operation = &world.history[answered];
            if matches!(operation.fate, SimulatedOutcome::Done(_)) {
                stream.confirmed = stream.confirmed.max(operation.invoked);
            } else {
                stream.next_keep_alive = now + timeout / 20;
            }
        }
        if now >= stream.confirmed + timeout * 5 / 8 {
            return Err(StreamLeft);
        }

        if now >= stream.next_keep_alive {
            stream.next_keep_alive = now + timeout / 3;
            stream.keep_alives.push(world.ask_by_hand(stream.conn, MemberRequest::KeepAlive { session }));
        }
        Ok(())
    }
}
