//! Tests of the tracker alone, with more control than tests of whole members.

use super::acks::{KeepAliveReplies, QueuedKeepAlive};
use super::tracker::{Tracker, TrackerOptions};
use super::unapplied::{LogNotice, SessionEffects};
use oarlock_state::auth::AccessibleSessions;
use oarlock_types::site::SiteOp;
use oarlock_types::tree::ZooKeeperOp;
use oarlock_types::{Caller, Cause, Command, Index, MemberId, SessionChange, SessionId};

const SECOND: u64 = 1_000_000;
const TERM: u64 = 3;
const NOBODY: [u64; 0] = [];

fn options() -> TrackerOptions {
    TrackerOptions {
        stall_us: SECOND / 5,
        contact_us: 3 * SECOND / 10,
        give_up_us: 5 * SECOND,
        waiting_max: 100_000,
    }
}

/// The tracker of a leader, and its clock.
struct TestLeader {
    tracker: Tracker,
    now_us: u64,
    round: u64,
    last_touch: u64,
}

impl TestLeader {
    fn new() -> Self {
        let mut tracker = Tracker::new(options(), std::iter::empty());
        tracker.advance(0);
        tracker.begin_leadership(TERM, 0);
        tracker.applied(TERM, &[]);
        Self { tracker, now_us: 0, round: 0, last_touch: 0 }
    }

    fn open(&mut self, id: u64, timeout_s: u64) {
        self.tracker.applied(TERM, &[opened(id, timeout_s, "")]);
    }

    /// Advances the time in small steps, with a confirming quorum. Returns the sessions that were to be expired.
    fn run(&mut self, us: u64) -> Vec<u64> {
        let mut due = Vec::new();
        for _ in 0..us / (SECOND / 10) {
            self.now_us += SECOND / 10;
            self.confirm();
            self.tracker.advance(self.now_us);
            while let Some(command) = self.tracker.take_due(self.now_us, |_| true) {
                due.extend(expired_ids(Some(command)));
                self.tracker.expiry_applied(self.now_us);
            }
        }
        due
    }

    fn confirm(&mut self) {
        self.round += 1;
        self.tracker.confirmed(self.round, 1, self.now_us);
    }

    fn keep_alive(&mut self, id: u64) {
        self.pend(id, false, AccessibleSessions::All);
    }

    fn look(&mut self, id: u64) {
        self.pend(id, true, AccessibleSessions::All);
    }

    fn pend(&mut self, id: u64, look: bool, may: AccessibleSessions) {
        self.tracker.keep_alive(QueuedKeepAlive {
            from: MemberId(1),
            batch: 1,
            session: SessionId(id),
            is_query: look,
            accessible: may,
            arrived_us: self.now_us,
            round: self.round + 1,
        });
    }

    /// Proposes and applies all necessary touches. Returns the number of touched sessions.
    fn touch(&mut self) -> usize {
        let mut touched = 0;
        while let Some(command) = self.tracker.take_touches(self.now_us) {
            let Command::TouchSessions { sessions } = command else { panic!("not a touch") };
            touched += sessions.len();
            self.last_touch += 1;
            let last_touch = Index(self.last_touch);
            let change = |session: &SessionId| SessionChange::Touched { session: *session, last_touch };
            let changes: Vec<_> = sessions.iter().map(change).collect();
            self.tracker.applied(TERM, &changes);
            self.tracker.touch_applied(self.now_us, &sessions);
        }
        touched
    }

    /// Proposes and commits an entry, but does not apply it.
    fn commit(&mut self, index: u64, command: &Command) {
        let mut effects = SessionEffects::default();
        effects.add_marks(command);
        if let Command::TouchSessions { sessions } = command {
            effects.add_touches(sessions);
        }
        self.now_us += 1;
        self.tracker.note_log(LogNotice::Proposed { index, proposed_us: self.now_us, effects });
        self.tracker.note_log(LogNotice::Reached { last: index, committed: index - 1 });
        assert_eq!(self.answers(), [], "the entry is not committed");
        self.tracker.note_log(LogNotice::Reached { last: index, committed: index });
    }

    fn answers(&mut self) -> Vec<(u64, u64)> {
        let answers = self.tracker.take_replies(self.now_us, 1);
        let pairs = answers.into_iter().flat_map(|one| one.sessions);
        pairs.map(|(session, valid_ms)| (session.get(), valid_ms)).collect()
    }
}

fn opened(id: u64, timeout_s: u64, principal: &str) -> SessionChange {
    let (session, timeout_ms, last_touch) = (SessionId(id), timeout_s * 1_000, Index(0));
    SessionChange::Opened { session, timeout_ms, last_touch, principal: principal.to_owned() }
}

fn accessible_to(user: &str) -> AccessibleSessions {
    match Caller::user(user, 1) {
        Caller::User(user) => AccessibleSessions::User(user),
        other => panic!("{other:?} is no user"),
    }
}

fn expired_ids(command: Option<Command>) -> Vec<u64> {
    let sessions = command.into_iter().flat_map(|command| match command {
        Command::ExpireSessions { sessions } => sessions,
        other => panic!("unexpected {other:?}"),
    });
    sessions.map(|(session, _)| session.get()).collect()
}

#[test]
fn an_acknowledgement_needs_a_touch_and_a_confirmation() {
    let mut led = TestLeader::new();
    led.open(1, 8);
    led.run(SECOND);
    led.keep_alive(1);
    led.confirm();
    assert_eq!(led.answers(), [], "no touch of this reign backs it");
    assert_eq!(led.touch(), 1);
    assert_eq!(led.answers(), [(1, 8_000)]);
    // Within an eighth of the timeout, the touch is recent enough, and only a confirmation is needed.
    led.run(SECOND);
    led.keep_alive(1);
    assert_eq!(led.touch(), 0);
    assert_eq!(led.answers(), [], "no round began since");
    led.confirm();
    assert_eq!(led.answers(), [(1, 8_000)]);
    // After that, another touch is needed. Its commit also serves as the confirmation.
    led.run(SECOND);
    led.keep_alive(1);
    led.now_us += 1;
    assert_eq!(led.touch(), 1);
    assert_eq!(led.answers(), [(1, 8_000)]);
}

#[test]
fn a_committed_touch_suffices_unless_the_session_is_marked() {
    let session = SessionId(1);
    let cases = [
        (Command::CloseSession { session: SessionId(2) }, false),
        (Command::CloseSession { session }, true),
        (Command::ExpireSessions { sessions: vec![(session, Index(0))] }, true),
        (Command::ZooKeeper(ZooKeeperOp::Close { session }), true),
        (
            Command::ZooKeeper(ZooKeeperOp::Connect {
                session,
                secret: [0; 16],
                timeout_ms: 1,
                origin: None,
            }),
            true,
        ),
        (Command::Site(SiteOp::Resume), true),
    ];
    for (command, marks) in cases {
        let mut led = TestLeader::new();
        led.commit(2, &command);
        led.commit(3, &command);
        led.open(1, 8);
        led.keep_alive(1);
        let touch = led.tracker.take_touches(led.now_us).expect("a touch is needed");
        led.commit(4, &touch);
        assert_eq!(led.tracker.take_replies(led.now_us, 2).is_empty(), marks, "{command:?}");
        assert_eq!(led.tracker.take_replies(led.now_us, 3).is_empty(), !marks, "{command:?} was rejected");
    }
}

#[test]
fn a_late_touch_acknowledges_nothing_after_a_decided_expiry() {
    let mut led = TestLeader::new();
    led.open(1, 2);
    led.keep_alive(1);
    assert_eq!(led.run(SECOND * 19 / 10), NOBODY);
    led.touch();
    assert_eq!(led.answers(), [(1, 2_000)]);
    assert_eq!(led.run(SECOND / 10), [1]);

    led.keep_alive(1);
    led.confirm();
    assert_eq!(led.answers(), []);
    assert_eq!(led.touch(), 1);
    assert_eq!(led.answers(), [(1, 2_000)], "the new touch makes the expiry void");
}

#[test]
fn expiries_and_queries_wait_for_earlier_entries_but_not_for_later_ones() {
    let mut led = TestLeader::new();
    led.open(1, 2);
    led.open(2, 2);
    let write = Command::Txn(Default::default());
    led.commit(2, &write);
    led.look(3);
    assert_eq!(led.run(5 * SECOND), NOBODY);

    led.tracker.write_applied(SessionId(1), led.now_us);
    for applied in [2, 3] {
        led.round += 1;
        led.tracker.confirmed(led.round, applied + 1, led.now_us);
        assert_eq!(led.tracker.take_replies(led.now_us, applied).is_empty(), applied == 2);
    }
    assert_eq!(led.run(SECOND), [2]);
}

#[test]
fn a_query_returns_the_remaining_time_without_extending_it() {
    let mut led = TestLeader::new();
    led.open(1, 8);
    led.run(3 * SECOND);
    led.look(1);
    led.look(2);
    assert_eq!(led.touch(), 0);
    assert_eq!(led.answers(), [], "not confirmed");
    led.confirm();
    assert_eq!(led.answers(), [(1, 5_000), (2, 0)]);
    assert_eq!(led.run(SECOND * 49 / 10), NOBODY);
    led.look(1);
    led.confirm();
    assert_eq!(led.answers(), [(1, 100)]);
    assert_eq!(led.run(SECOND / 5), [1]);
    led.look(1);
    led.confirm();
    assert_eq!(led.answers(), [(1, 1)], "it is over, but it is still there");
}

#[test]
fn only_its_owner_keeps_a_session_alive_or_learns_how_long_it_has_left() {
    let mut led = TestLeader::new();
    led.tracker.applied(TERM, &[opened(1, 8, "alice"), opened(2, 8, "")]);
    led.run(7 * SECOND);
    for look in [false, true] {
        led.pend(1, look, accessible_to("bob"));
        assert_eq!(led.touch(), 0, "a stranger shows no life of it");
        assert!(led.tracker.take_replies(led.now_us, 1).is_empty(), "not confirmed");
        led.confirm();
        let answers = led.tracker.take_replies(led.now_us, 1);
        assert!(
            matches!(&answers[..], [KeepAliveReplies { denied: true, sessions, .. }] if sessions.len() == 1)
        );
    }
    led.pend(2, false, accessible_to("bob"));
    assert_eq!(led.touch(), 1, "one without an owner is anybody's");
    assert_eq!(led.run(SECOND * 3 / 2), [1], "it ends as if nobody had asked");

    led.tracker.applied(TERM, &[opened(3, 8, "alice")]);
    led.run(7 * SECOND);
    led.pend(3, false, accessible_to("alice"));
    assert_eq!(led.touch(), 1);
    assert!(!led.run(2 * SECOND).contains(&3));
}

#[test]
fn an_expiry_is_not_repeated_at_every_tick() {
    let mut led = TestLeader::new();
    led.open(1, 2);
    assert_eq!(led.run(SECOND * 3), [1]);
    assert_eq!(led.run(SECOND * 2), NOBODY);
    assert_eq!(led.run(SECOND * 4), [1], "nothing was heard of it");
    let ended = SessionChange::Ended { session: SessionId(1), cause: Cause::Expired };
    led.tracker.applied(TERM, &[ended]);
    assert_eq!(led.run(SECOND * 20), NOBODY);
}

#[test]
fn a_session_that_ended_and_began_again_has_a_deadline_of_its_own() {
    let mut led = TestLeader::new();
    led.open(1, 2);
    led.run(SECOND);
    led.tracker.applied(TERM, &[SessionChange::Ended { session: SessionId(1), cause: Cause::Closed }]);
    led.open(1, 4);
    assert_eq!(led.run(SECOND * 3), NOBODY);
    assert_eq!(led.run(SECOND * 2), [1]);
}

#[test]
fn nothing_expires_without_contact() {
    let mut led = TestLeader::new();
    led.open(1, 2);
    for _ in 0..100 {
        led.now_us += SECOND / 10;
        led.tracker.advance(led.now_us);
        assert_eq!(expired_ids(led.tracker.take_due(led.now_us, |_| true)), NOBODY);
    }
    // The contact returns. The time without it does not count.
    assert_eq!(led.run(SECOND), NOBODY);
    assert_eq!(led.run(SECOND * 2), [1]);
}

#[test]
fn a_new_leader_waits_from_its_own_last_sight() {
    let mut tracker = Tracker::new(options(), std::iter::empty());
    tracker.end_leadership(true);
    let mut now_us = 0;
    let mut pass = |tracker: &mut Tracker, us: u64| {
        for _ in 0..us / (SECOND / 10) {
            now_us += SECOND / 10;
            tracker.advance(now_us);
        }
        now_us
    };
    tracker.advance(0);
    tracker.applied(TERM, &[opened(1, 8, "")]);
    let now_us = pass(&mut tracker, 6 * SECOND);
    tracker.begin_leadership(TERM + 1, now_us);
    tracker.applied(TERM + 1, &[]);
    let mut led = TestLeader { tracker, now_us, round: 0, last_touch: 0 };
    assert_eq!(led.run(29 * SECOND / 10), NOBODY, "nine eighths of eight seconds are nine");
    assert_eq!(led.run(SECOND / 2), [1]);
}

#[test]
fn a_former_leader_refuses_waiting_keep_alives() {
    let mut led = TestLeader::new();
    led.open(1, 8);
    led.keep_alive(1);
    assert_eq!(led.tracker.end_leadership(true), [(MemberId(1), 1)]);
    assert_eq!(led.answers(), []);
}

/// The cost depends on the number of expired sessions, not on the total of a hundred thousand.
#[test]
fn many_sessions_are_cheap() {
    let mut led = TestLeader::new();
    for id in 1..=100_000 {
        led.open(id, 60);
    }
    let began = led.now_us;
    led.run(30 * SECOND);
    for id in 1..=50_000 {
        led.keep_alive(id);
    }
    assert_eq!(led.touch(), 50_000);
    led.confirm();
    assert_eq!(led.answers().len(), 50_000);
    let due = led.run(33 * SECOND);
    assert_eq!(due.len(), 50_000);
    assert!(due.iter().all(|id| *id > 50_000) && led.now_us > began);
}

#[test]
fn an_entry_of_expiries_ends_when_it_is_full() {
    let mut led = TestLeader::new();
    for id in 1..=300 {
        led.open(id, 1);
    }
    assert_eq!(led.run(9 * SECOND / 10), NOBODY);
    let mut next = |mut room: usize| {
        led.now_us += SECOND / 10;
        led.confirm();
        led.tracker.advance(led.now_us);
        let reserve = |_| room.checked_sub(1).map(|left| room = left).is_some();
        let few = expired_ids(led.tracker.take_due(led.now_us, reserve));
        assert!(!led.tracker.has_more(), "the next ones wait for these");
        assert_eq!(expired_ids(led.tracker.take_due(led.now_us, |_| true)), NOBODY);
        led.tracker.expiry_applied(led.now_us);
        few
    };
    assert_eq!(next(3), [1, 2, 3]);
    assert_eq!(next(0), [4], "a session that fits no entry ends alone");
    assert_eq!([1_000; 4].map(|room| next(room).len()), [128, 128, 40, 0]);
}

#[test]
fn only_a_full_entry_of_expiries_is_followed_by_a_pause() {
    let cases = [
        (0, vec![1], 2, 5, vec![2, 3]),
        (0, vec![1], 9, 7, vec![2, 3]), // the longest pause
        (1, vec![1], 2, 1, vec![2, 3]),
        (2, vec![1, 2], 2, 0, vec![3]),
    ];
    for (room, first, applied_tenths, paused_tenths, rest) in cases {
        let mut led = TestLeader::new();
        led.open(1, 1);
        led.open(2, 1);
        assert_eq!(led.run(SECOND / 10), NOBODY);
        led.open(3, 1);
        assert_eq!(led.run(8 * SECOND / 10), NOBODY);
        led.now_us += SECOND / 10;
        led.confirm();
        led.tracker.advance(led.now_us);
        let mut places = 0..room;
        assert_eq!(expired_ids(led.tracker.take_due(led.now_us, |_| places.next().is_some())), first);

        assert_eq!(led.run(applied_tenths * SECOND / 10), NOBODY);
        led.tracker.expiry_applied(led.now_us);
        assert_eq!(led.run(paused_tenths * SECOND / 10), NOBODY);
        assert_eq!(led.run(SECOND / 10), rest);
    }
}
