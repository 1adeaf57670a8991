//! Tests transfers between PostgreSQL and MariaDB, while their coordinator, resolver, databases or cluster are killed
//! at any step, frozen, restored from an old copy, or changed by hand. All servers are real.

mod cells;
mod damage;
mod doubts;
mod guide_sql;
mod journal;
mod outbox_load;
mod program;
mod sites;
mod stage;
mod webhook;

use cells::{CellResult, Victim, column, table};
use oarlock_atomic::Answer;
use oarlock_transfers::gate::ResolverMoment;
use oarlock_transfers::point::Point;
use program::Program;
use stage::{CENTS, FORGETFUL, ROOT, Stage, words};
use std::time::{Duration, Instant};

/// Number of accounts for each column of the table.
const COLUMN: u32 = 16;
/// Maximum time for which a branch may stay in doubt after its coordinator has died, or after a database or a leader
/// has returned.
const DOUBT_MAX: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn everybody_dies_at_every_step() {
    kill_at_every_step().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine for minutes: make atomic"]
async fn no_kill_leaves_a_branch_in_doubt_for_long() {
    for (victim, results) in kill_at_every_step().await {
        for result in results {
            assert!(result.in_doubt < DOUBT_MAX, "{victim} killed at {result:?}");
        }
    }
}

/// The part of the test above for which CI has time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_dead_coordinator_leaves_no_branch_in_doubt_for_long() {
    let Some(mut stage) = Stage::open(COLUMN).await else { return };
    let resolvers = [stage.resolver(ROOT).await, stage.resolver(FORGETFUL).await];
    for result in column(&mut stage, &resolvers, Victim::Coordinator, 0).await {
        assert!(result.in_doubt < DOUBT_MAX, "{result:?}");
    }
}

/// Kills each victim at each step, and checks the outcomes. Returns the results by victim.
async fn kill_at_every_step() -> Vec<(String, Vec<CellResult>)> {
    let victims = [
        ("the coordinator", Victim::Coordinator),
        ("PostgreSQL", Victim::Bank),
        ("MariaDB", Victim::Shop),
        ("Oarlock's leader", Victim::Leader),
    ];
    let Some(mut stage) = Stage::open(COLUMN * (victims.len() as u32 + 1)).await else { return Vec::new() };
    let resolvers = [stage.resolver(ROOT).await, stage.resolver(FORGETFUL).await];
    let mut columns = Vec::new();
    let mut first = 0;
    for (name, victim) in victims {
        columns.push((name.to_owned(), column(&mut stage, &resolvers, victim, first).await));
        first += COLUMN as i32;
    }
    println!("{}", table("killed at", &columns));
    drop(resolvers);
    let resolver = the_resolver_dies(&stage, first).await;
    println!("\n{}", table("resolver", &[("killed there".to_owned(), resolver.clone())]));
    assert_eq!(stage.operator(ROOT).damage().await.expect("Oarlock serves"), []);

    columns.push(("the resolver".to_owned(), resolver));
    columns
}

/// Kills a resolver at each moment of its work, after the coordinator, so that another resolver takes over.
async fn the_resolver_dies(stage: &Stage, first: i32) -> Vec<CellResult> {
    let mut ended = Vec::new();
    for (account, moment) in (first..).zip(ResolverMoment::ALL) {
        let point = if moment.is_about_receipts() { Point::Prepared } else { Point::Decided };
        let (mut coordinator, id) = stand(stage, &format!("--account={account} --stop={point}")).await;
        let mut resolver = stage.program("resolve", ROOT, &words(&format!("--stop={moment}")));
        resolver.says("resolving").await;
        let since = coordinator.kill().await;
        resolver.says("at").await;
        resolver.kill().await;
        let successor = stage.resolver(ROOT).await;
        stage.settled().await;
        let in_doubt = stage.doubts.after(since, &id);
        let answer = stage.outcome(ROOT, &id).await;
        drop(successor);
        let expected = if point.is_decided() { Answer::Committed } else { Answer::Aborted };
        assert_eq!(answer, expected, "{moment}");
        ended.push(CellResult { row: moment.to_string(), answer, in_doubt });
    }
    let balances = stage.balances().await;
    for (balance, end) in balances.iter().skip(usize::try_from(first).unwrap_or(0)).zip(&ended) {
        let moved = if end.answer == Answer::Committed { CENTS } else { 0 };
        assert_eq!(balance.moved(), Some(moved), "{end:?}");
    }
    ended
}

/// Starts a coordinator that waits at one point, and returns it with the id of its transaction.
async fn stand(stage: &Stage, further: &str) -> (Program, String) {
    let mut program = stage.program("coordinate", ROOT, &words(&format!("--cents={CENTS} {further}")));
    program.says("ready").await;
    program.go().await;
    let id = program.says("began").await;
    program.says("at").await;
    (program, id)
}

/// A frozen coordinator continues after its session has ended, and must not decide anything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_frozen_coordinator_decides_nothing() {
    let Some(stage) = Stage::open(2).await else { return };
    let _resolver = stage.resolver(ROOT).await;
    let (mut coordinator, id) = stand(&stage, "--account=0 --stop=prepared").await;
    coordinator.freeze(true);
    let frozen = Instant::now();
    stage.settled().await;
    let in_doubt = stage.doubts.after(frozen, &id);
    coordinator.freeze(false);
    coordinator.go().await;
    let answer = coordinator.says("answer").await;
    println!("rolled back {in_doubt:?} after the coordinator froze; it was told: {answer}");
    assert!(in_doubt < DOUBT_MAX, "{in_doubt:?}");
    assert!(!answer.starts_with("committed"), "{answer}");
    assert_eq!(stage.outcome(ROOT, &id).await, Answer::Aborted);
    assert_eq!(stage.balances().await[0].moved(), Some(0));
    stage.settled().await;
}

/// The database or Oarlock executes a request, but the response is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_lost_answer_is_no_lost_money() {
    let losses = [
        // The coordinator does not know whether the branch is prepared, so it aborts the transaction.
        ("prepare-bank", "aborted"),
        ("prepare-shop", "aborted"),
        // The client's session repeats the request.
        ("decide --silence=300ms", "committed"),
        // The session has ended by then, so the coordinator must ask for the outcome.
        ("decide --silence=12s", "committed"),
        // The coordinator has given up by then, so the program must ask for the outcome.
        ("decide --silence=25s", "undecided"),
        ("finish-bank", "committed"),
        ("finish-shop", "committed"),
    ];
    let Some(stage) = Stage::open(losses.len() as u32).await else { return };
    let _resolver = stage.resolver(ROOT).await;
    let mut programs = Vec::new();
    for (account, (lost, _)) in losses.iter().enumerate() {
        let further = words(&format!("--account={account} --cents={CENTS} --lose={lost}"));
        programs.push(stage.program("coordinate", ROOT, &further));
    }
    for program in &mut programs {
        program.says("ready").await;
        program.go().await;
    }
    for ((lost, expected), program) in losses.iter().zip(&mut programs) {
        let id = program.says("began").await;
        let answer = program.says("answer").await;
        assert!(answer.starts_with(expected), "{lost}: {answer}");
        let mut known = answer;
        if known.starts_with("undecided") {
            known = program.says("outcome").await;
        }
        println!("{lost:<24} {expected:<10} {known}");
        program.kill().await;
        let outcome = stage.outcome(ROOT, &id).await;
        assert_eq!(
            outcome == Answer::Committed,
            known.starts_with("committed"),
            "{lost}: {known}, {outcome:?}"
        );
        assert_eq!(outcome == Answer::Aborted, *expected == "aborted", "{lost}: {outcome:?}");
    }
    stage.settled().await;
    for ((lost, expected), balance) in losses.iter().zip(stage.balances().await) {
        let moved = if *expected == "aborted" { 0 } else { CENTS };
        assert_eq!(balance.moved(), Some(moved), "{lost}");
    }
}
