//! Halts transfers at each point of a transaction, and kills a process or a server meanwhile. The results form a table
//! with a row for each point and a column for each victim.

use crate::program::Program;
use crate::stage::{CENTS, FORGETFUL, ROOT, Stage, words};
use oarlock_atomic::Answer;
use oarlock_test_cluster::PATIENCE;
use oarlock_transfers::point::Point;
use std::fmt::Write;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// Process or server that is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    Coordinator,
    Bank,
    Shop,
    Leader,
}

/// A transfer that waits at one point of its transaction.
struct Cell {
    point: Point,
    root: &'static str,
    id: String,
    program: Program,
}

/// Result of a transfer that was halted.
#[derive(Clone, Debug)]
pub struct CellResult {
    pub row: String,
    pub answer: Answer,
    pub in_doubt: Duration,
}

/// Halts one transfer at each point, kills the victim once for all transfers, lets the surviving coordinators continue,
/// and checks the result of each transfer. The accounts from `first` on are only for this column. Resolvers start after
/// the kill, because they would finish transfers whose coordinator only waits.
pub async fn column(stage: &mut Stage, resolvers: &[Program], victim: Victim, first: i32) -> Vec<CellResult> {
    let mut cells = Vec::new();
    for (account, point) in (first..).zip(Point::ALL) {
        // A transaction reaches this point only if its decision is forgotten soon.
        let root = if point == Point::Forgetting { FORGETFUL } else { ROOT };
        // All coordinators start at once, and none of them is meant to give up a call.
        let timeout = PATIENCE.as_secs();
        let further =
            words(&format!("--account={account} --cents={CENTS} --stop={point} --timeout={timeout}s"));
        let program = stage.program("coordinate", root, &further);
        cells.push(Cell { point, root, id: String::new(), program });
    }
    for cell in &mut cells {
        cell.program.says("ready").await;
    }
    resolvers.iter().for_each(|resolver| resolver.freeze(true));
    go_on(&mut cells).await;
    for cell in &mut cells {
        cell.id = cell.program.says("began").await;
        cell.program.says("at").await;
    }
    resolvers.iter().for_each(|resolver| resolver.freeze(false));
    let since = strike(stage, victim, &mut cells).await;
    stage.settled().await;
    for cell in &mut cells {
        if victim != Victim::Coordinator {
            if cell.point < Point::Answered {
                cell.program.says("answer").await;
            }
            // Resolvers do not abort a transaction while its coordinator lives.
            cell.program.kill().await;
        }
    }
    let mut ended = Vec::new();
    for cell in &cells {
        ended.push(judge(stage, victim, cell, since).await);
    }
    let balances = stage.balances().await;
    for (balance, end) in balances.iter().skip(usize::try_from(first).unwrap_or(0)).zip(&ended) {
        let moved = if end.answer == Answer::Committed { CENTS } else { 0 };
        assert_eq!(balance.moved(), Some(moved), "{victim:?} at {end:?}: {balance:?}");
    }
    ended
}

/// Kills the victim, and returns the time from which on every branch can be finished.
async fn strike(stage: &mut Stage, victim: Victim, cells: &mut [Cell]) -> Instant {
    match victim {
        Victim::Coordinator => {
            let mut last = Instant::now();
            for cell in cells {
                last = cell.program.kill().await;
            }
            last
        }
        Victim::Bank | Victim::Shop => {
            let server = if victim == Victim::Bank { &mut stage.bank } else { &mut stage.shop };
            block_in_place(|| server.kill());
            go_on(cells).await;
            // The outage lasts, so that coordinators meet it. Any outcome of that race must pass.
            tokio::time::sleep(Duration::from_secs(1)).await;
            block_in_place(|| server.start());
            Instant::now()
        }
        Victim::Leader => {
            let leader = stage.cluster.leader().await;
            stage.cluster.members[leader].kill();
            let killed = Instant::now();
            go_on(cells).await;
            stage.cluster.leader().await;
            stage.cluster.members[leader].start();
            killed
        }
    }
}

async fn go_on(cells: &mut [Cell]) {
    for cell in cells {
        cell.program.go().await;
    }
}

async fn judge(stage: &Stage, victim: Victim, cell: &Cell, since: Instant) -> CellResult {
    let answer = stage.outcome(cell.root, &cell.id).await;
    let in_doubt = stage.doubts.after(since, &cell.id);
    let ended = CellResult { row: cell.point.to_string(), answer, in_doubt };
    let what = format!("{victim:?} killed at {ended:?}: {:?}", cell.program.said);
    if cell.point.is_decided() {
        assert_eq!(answer, Answer::Committed, "{what}");
    } else if victim == Victim::Coordinator {
        assert_eq!(answer, Answer::Aborted, "{what}");
    }
    let told = cell.program.said.iter().find_map(|line| line.strip_prefix("answer "));
    match told.and_then(|told| told.split(' ').next()) {
        Some("committed") => assert_eq!(answer, Answer::Committed, "{what}"),
        Some("aborted") => assert_eq!(answer, Answer::Aborted, "{what}"),
        // The coordinator asks until it knows the outcome. Other tests check that.
        Some(_) | None => {}
    }
    ended
}

/// Formats the results as a table with a column for each victim.
pub fn table(corner: &str, columns: &[(String, Vec<CellResult>)]) -> String {
    let mut text = format!("{corner:<16}");
    for (victim, _) in columns {
        let _ = write!(text, "{victim:>24}");
    }
    let rows = columns.first().map_or(0, |(_, column)| column.len());
    for row in 0..rows {
        let _ = write!(text, "\n{:<16}", columns[0].1[row].row);
        for (_, column) in columns {
            let CellResult { answer, in_doubt, .. } = &column[row];
            let _ = write!(text, "{:>24}", format!("{answer:?}, {} ms", in_doubt.as_millis()));
        }
    }
    text
}
