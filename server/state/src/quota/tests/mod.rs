//! Tests of quotas through the whole machine.

mod znodes;

use crate::{Machine, MemoryView};
use bytes::Bytes;
use oarlock_types::command::{
    Command, CommandResult, EntryBody, KeyRange, KvOp, KvPut, KvTxn, LogEntry, OpenSession, Proposal, Query,
    QueryReply, Rejection,
};
use oarlock_types::limits::QUOTA_RECORDS_PER_ENTRY_MAX;
use oarlock_types::quota::{
    QuotaInfo, QuotaLimits, QuotaOp, QuotaQuery, QuotaRejection, QuotaResource, QuotaScope, UNLIMITED,
};
use oarlock_types::{Caller, EntryStamp, ProposalId, SessionId, Term};

struct State {
    machine: Machine,
    view: MemoryView,
}

impl State {
    fn new() -> Self {
        let view = MemoryView::default();
        Self { machine: Machine::load(&view).expect("an empty view is a fresh machine"), view }
    }

    fn run_as(&mut self, caller: Caller, commands: Vec<Command>) -> Vec<CommandResult> {
        let proposal = |command| Proposal {
            id: ProposalId::default(),
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: caller.clone(),
            command,
        };
        let proposals = commands.into_iter().map(proposal).collect();
        let index = self.machine.applied().next();
        let entry = LogEntry {
            index,
            term: Term(1),
            body: EntryBody::Proposals { stamp: EntryStamp::single(1), proposals },
        };
        let applied = self.machine.apply(&self.view, &entry);
        self.view.take(&applied);
        applied.outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    fn run(&mut self, command: Command) -> CommandResult {
        self.run_as(Caller::Anonymous, vec![command]).remove(0)
    }

    fn set(&mut self, of: &QuotaScope, limits: QuotaLimits) {
        self.run(Command::Quota(QuotaOp::Set { of: of.clone(), limits })).expect("it is a quota");
    }

    /// Counts until all quotas are complete. Returns the number of entries that it took.
    fn count(&mut self) -> usize {
        let mut entries = 0;
        while self.machine.quotas.is_counting() {
            self.run(Command::Quota(QuotaOp::Count)).expect("it never fails");
            entries += 1;
        }
        entries
    }

    fn list(&self) -> Vec<QuotaInfo> {
        match self.machine.read(&self.view, &Query::Quota(QuotaQuery::List)) {
            Ok(QueryReply::Quotas(quotas)) => quotas,
            other => panic!("{other:?}"),
        }
    }

    fn used(&self) -> Vec<(u64, u64, u64)> {
        self.list().into_iter().map(|info| (info.used.keys, info.used.bytes, info.used.sessions)).collect()
    }

    fn check(&self) {
        self.machine.check(&self.view).unwrap_or_else(|what| panic!("{what}"));
    }
}

fn below(prefix: &'static str) -> QuotaScope {
    QuotaScope::Prefix(Bytes::from_static(prefix.as_bytes()))
}

fn keys(keys: u64) -> QuotaLimits {
    QuotaLimits { keys: Some(keys), ..QuotaLimits::default() }
}

fn op(key: &str, value: &str) -> KvOp {
    let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
    KvOp::Put(KvPut { key, value, ..KvPut::default() })
}

fn txn(then: Vec<KvOp>) -> Command {
    Command::Txn(KvTxn { then, ..KvTxn::default() })
}

fn put(key: &str, value: &str) -> Command {
    txn(vec![op(key, value)])
}

fn delete(prefix: &str) -> Command {
    txn(vec![KvOp::Delete { range: KeyRange::prefix(prefix.as_bytes()), want_previous: false, limit: 0 }])
}

fn open(id: u64, principal: &str) -> Command {
    let (id, principal) = (SessionId(id), principal.to_owned());
    Command::OpenSession(OpenSession { id, secret: [0; 16], timeout_ms: 5_000, principal, is_lease: false })
}

#[test]
fn what_would_be_too_much_is_undone_and_whoever_is_over_the_limit_may_delete() {
    let mut state = State::new();
    state.set(&below("/app/"), keys(2));
    state.count();
    for key in ["/app/1", "/app/2", "/apq", "/app", "/app/1"] {
        state.run(put(key, "v")).expect("there is room");
    }
    let refused = state.run(txn(vec![op("/other", "v"), op("/app/3", "v")])).expect_err("it is full");
    let said = "the quota of prefix \"/app/\" allows 2 keys; 2 are used, and this needs 1 more. Remove some, or have \
                the quota raised";
    assert_eq!(refused.to_string(), said);
    assert_eq!(state.used(), [(2, 14, 0)]);
    state
        .run(txn(vec![
            KvOp::Delete { range: KeyRange::Key("/app/1".into()), want_previous: false, limit: 0 },
            op("/app/3", "v"),
        ]))
        .expect("nothing was added in all");
    state.set(&below("/app/"), keys(0));
    state.run(put("/app/2", "longer")).expect("it is no further key");
    state.run(delete("/app/")).expect("less is always possible");
    assert!(state.run(put("/app/2", "v")).is_err());
    // The server's own changes are never rejected, and they count.
    assert!(state.run_as(Caller::Server, vec![put("/app/2", "v")])[0].is_ok());
    assert_eq!(state.used(), [(1, 7, 0)]);
    state.check();
}

#[test]
fn a_key_counts_below_each_of_its_prefixes() {
    let mut state = State::new();
    let bytes = QuotaLimits { bytes: Some(10), ..QuotaLimits::default() };
    for (prefix, limits) in
        [("a", keys(3)), ("a/b", bytes), ("a/b/c", keys(9)), ("a/a", keys(9)), ("b", keys(9))]
    {
        state.set(&below(prefix), limits);
    }
    state.count();
    state.run(put("a/b/c", "12345")).expect("ten bytes are allowed");
    let more = state.run(put("a/b/", "1"));
    let exceeded = QuotaRejection::Exceeded {
        of: below("a/b"),
        counted: QuotaResource::Bytes,
        limit: 10,
        used: 10,
        more: 5,
    };
    assert_eq!(more, Err(Rejection::Quota(exceeded)));
    state.run(put("a/a", "")).expect("another prefix");
    // In order of the prefixes: a, a/a, a/b, a/b/c, b.
    assert_eq!(state.used(), [(2, 13, 0), (1, 3, 0), (1, 10, 0), (1, 10, 0), (0, 0, 0)]);
    let all = state.machine.quota_use();
    assert_eq!((all.count, all.full, all.most_percent), (5, 1, 100));
    state.check();
}

#[test]
fn a_new_quota_refuses_nothing_until_it_has_counted_what_there_is() {
    let mut state = State::new();
    let there = QUOTA_RECORDS_PER_ENTRY_MAX + 100;
    state.run_as(Caller::Anonymous, (0..there).map(|number| put(&format!("k{number:05}"), "")).collect());
    state.set(&below("k"), keys(10));
    state.run(Command::Quota(QuotaOp::Count)).expect("it never fails");
    assert_eq!(state.used()[0].0, QUOTA_RECORDS_PER_ENTRY_MAX as u64);
    // One key in the part that was counted, one beyond it.
    for key in ["k00000x", "k99999"] {
        state.run(put(key, "")).expect("not everything is known yet");
        state.check();
    }
    assert!(!state.list()[0].is_counted);
    assert_eq!(state.count(), 1);
    assert_eq!(state.used()[0].0, there as u64 + 2);
    assert!(state.run(put("k1", "")).is_err());
    state.check();
    // A change of the limits does not start a new count.
    state.set(&below("k"), keys(UNLIMITED));
    assert_eq!(state.count(), 0);
    state.run(put("k1", "")).expect("there is no limit");
}

#[test]
fn a_users_sessions_are_counted_until_they_end() {
    let mut state = State::new();
    let app = QuotaScope::User("app".to_owned());
    state.run(open(1, "app")).expect("no quota yet");
    state.set(&app, QuotaLimits { sessions: Some(2), ..QuotaLimits::default() });
    state.count();
    state.run(open(2, "app")).expect("the second");
    state.run(open(3, "other")).expect("somebody else's");
    let refused = state.run(open(4, "app")).expect_err("the third").to_string();
    assert!(refused.starts_with("the quota of user \"app\" allows 2 sessions; 2 are used"), "{refused}");
    state.run(Command::CloseSession { session: SessionId(1) }).expect("it is there");
    state.run(open(4, "app")).expect("there is room again");
    assert_eq!(state.used(), [(0, 0, 2)]);
    state.check();
    state.run(Command::Quota(QuotaOp::Remove { of: app.clone() })).expect("it is there");
    state.run(open(5, "app")).expect("no quota any more");
    let again = state.run(Command::Quota(QuotaOp::Remove { of: app.clone() }));
    assert_eq!(again, Err(QuotaRejection::NotFound { of: app }.into()));
}

#[test]
fn quotas_need_a_name() {
    let mut state = State::new();
    for of in [below(""), QuotaScope::User(String::new())] {
        let set = state.run(Command::Quota(QuotaOp::Set { of, limits: keys(1) }));
        assert_eq!(set, Err(QuotaRejection::Nameless.into()));
    }
    let long = QuotaScope::User("x".repeat(1025));
    let set = state.run(Command::Quota(QuotaOp::Set { of: long, limits: keys(1) }));
    assert!(matches!(set, Err(Rejection::TooLarge { .. })), "{set:?}");
}

/// Quotas are created and removed, and count while other changes go on.
#[test]
fn what_is_used_is_what_is_there_whatever_happens() {
    let mut state = State::new();
    let mut drawn = 7_u64;
    let mut draw = |below: u64| {
        drawn = drawn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (drawn >> 33) % below
    };
    let prefixes = ["a", "ab", "abc", "b"];
    for step in 0..1_500 {
        let commands = (0..=draw(3)).map(|_| {
            let key = ["a", "ab", "abc", "abcd", "b", "ba", "c"][draw(7) as usize];
            let of = match draw(5) {
                4 => QuotaScope::User("app".to_owned()),
                number => below(prefixes[number as usize]),
            };
            match draw(12) {
                0 => Command::Quota(QuotaOp::Set {
                    of,
                    limits: QuotaLimits {
                        keys: Some(draw(4)),
                        bytes: Some(draw(30)),
                        sessions: Some(draw(3)),
                    },
                }),
                1 => Command::Quota(QuotaOp::Remove { of }),
                2 => Command::Quota(QuotaOp::Count),
                3 => delete(key),
                4 => open(draw(4) + 1, "app"),
                5 => Command::CloseSession { session: SessionId(draw(4) + 1) },
                6 => {
                    let owner = SessionId(draw(4) + 1);
                    txn(vec![KvOp::Put(KvPut { key: key.into(), owner, ..KvPut::default() })])
                }
                _ => txn(vec![op(key, &"v".repeat(draw(9) as usize)), op("z", "")]),
            }
        });
        let commands = commands.collect();
        state.run_as(Caller::Anonymous, commands);
        if step % 5 == 0 {
            state.check();
        }
        let loaded = Machine::load(&state.view).expect("it is readable");
        assert_eq!(loaded.quotas, state.machine.quotas);
    }
    assert!(!state.used().is_empty());
}
