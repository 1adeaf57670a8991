//! Tests of the promises that every database must keep as a participant in transactions.

use crate::test_database::{RESULT, TestDatabase, is_listed, new_transaction, prepare};
use futures::future::join_all;
use oarlock_atomic::resource::{Vote, Wanted};
use oarlock_atomic::{Database, Decision, Domain, Evidence, Failure, Finished, Resource};
use oarlock_test_cluster::{PATIENCE, eventually, finished};
use std::time::{Duration, SystemTime};

pub async fn a_prepared_branch_is_listed_until_it_is_finished<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let (first, second) =
        (prepare(&test_database, &owner, "first").await, prepare(&test_database, &owner, "second").await);
    let listed = test_database.process().prepared(first.tx.domain).await.unwrap();
    assert_eq!(listed.iter().map(|branch| &branch.name).collect::<Vec<_>>(), [&first]);
    let age = listed[0].since.map(|since| SystemTime::now().duration_since(since).unwrap_or_default());
    assert!(age.unwrap_or_default() < PATIENCE, "{age:?}");
    assert!(owner.prepared(Domain(1)).await.unwrap().is_empty());

    let never = new_transaction().branch("bank-1");
    let seen = [first.clone(), never.clone(), second.clone()];
    assert_eq!(
        owner.evidence(&seen).await.unwrap(),
        [Evidence::Prepared, Evidence::Absent, Evidence::Prepared]
    );
    assert!(test_database.notes().await.is_empty(), "nothing is seen before the decision");

    assert_eq!(owner.finish(&first, Decision::Commit).await, Ok(Finished::Done));
    assert_eq!(owner.finish(&second, Decision::Abort).await, Ok(Finished::Done));
    assert_eq!(owner.finish(&never, Decision::Commit).await, Ok(Finished::Missing));
    assert_eq!(
        owner.evidence(&seen).await.unwrap(),
        [Evidence::Committed, Evidence::Absent, Evidence::Absent]
    );
    assert!(!is_listed(&owner, &first).await && !is_listed(&owner, &second).await);
    assert_eq!(test_database.notes().await, ["first"]);
}

pub async fn a_branch_is_committed_twice<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = prepare(&test_database, &owner, "once").await;
    for database in [&owner, &owner, &test_database.process()] {
        assert_eq!(database.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    }
    assert_eq!(test_database.notes().await, ["once"]);
    let receipts = owner.receipts(Wanted::Ids(vec!["other".to_owned(), branch.to_string()])).await.unwrap();
    assert_eq!(receipts.len(), 1);
    assert_eq!((&receipts[0].id, &receipts[0].result), (&branch.to_string(), &RESULT));
    let off = SystemTime::now().duration_since(receipts[0].at).unwrap_or_default();
    assert!(off < PATIENCE, "the receipt is {off:?} old");
}

pub async fn a_branch_is_aborted_twice<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = prepare(&test_database, &owner, "never").await;
    assert_eq!(owner.finish(&branch, Decision::Abort).await, Ok(Finished::Done));
    assert_eq!(owner.finish(&branch, Decision::Abort).await, Ok(Finished::Missing));
    assert_eq!(owner.receipts(Wanted::Ids(vec![branch.to_string()])).await, Ok(Vec::new()));
    assert!(test_database.notes().await.is_empty());
}

pub async fn several_finish_a_branch_at_once<S: TestDatabase>(test_database: S) {
    for round in 0..5 {
        let owner = test_database.process();
        let branch = prepare(&test_database, &owner, &format!("round {round}")).await;
        let others = [test_database.process(), test_database.process(), owner.clone(), owner];
        let answers = join_all(others.iter().map(|one| one.finish(&branch, Decision::Commit))).await;
        assert!(
            answers.iter().all(|answer| matches!(answer, Ok(Finished::Done | Finished::Busy))),
            "{answers:?}"
        );
        eventually("it is committed", async || {
            others[0].finish(&branch, Decision::Commit).await == Ok(Finished::Done)
        })
        .await;
        assert_eq!(test_database.notes().await.len(), round + 1);
    }
}

/// The owner's connections are closed, as if its process had died.
pub async fn another_process_finishes_a_branch<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let (kept, left) =
        (prepare(&test_database, &owner, "kept").await, prepare(&test_database, &owner, "left").await);
    drop(owner);
    let other = test_database.process();
    assert!(is_listed(&other, &kept).await && is_listed(&other, &left).await);
    for (branch, decision) in [(&kept, Decision::Commit), (&left, Decision::Abort)] {
        eventually("it is finished", async || match other.finish(branch, decision).await.unwrap() {
            Finished::Done => true,
            Finished::Busy => false,
            Finished::Missing => panic!("it was prepared"),
        })
        .await;
    }
    assert_eq!(test_database.notes().await, ["kept"]);
}

pub async fn a_branch_that_was_rolled_back_by_hand_is_missing<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = prepare(&test_database, &owner, "lost").await;
    drop(owner);
    test_database.by_hand(&branch, Decision::Abort).await;
    let other = test_database.process();
    assert_eq!(other.finish(&branch, Decision::Commit).await, Ok(Finished::Missing));
    assert_eq!(other.finish(&branch, Decision::Abort).await, Ok(Finished::Missing));
    assert!(test_database.notes().await.is_empty());
}

pub async fn a_branch_that_was_committed_by_hand_cannot_be_aborted<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = prepare(&test_database, &owner, "there").await;
    drop(owner);
    test_database.by_hand(&branch, Decision::Commit).await;
    let other = test_database.process();
    let refused = other.finish(&branch, Decision::Abort).await;
    assert!(matches!(&refused, Err(Failure::Refused { .. })), "{refused:?}");
    assert_eq!(other.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
}

pub async fn a_branch_that_was_rolled_back_leaves_no_lock<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = new_transaction().branch("bank-1");
    let work = owner.open(&branch).await.unwrap();
    test_database.write(&work, "mine").await.unwrap();
    work.roll_back().await;
    assert!(work.prepare(RESULT).await.is_err(), "its time is over");
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Missing));
    // Notes are unique, so this insert would wait for a lock that the first branch still held.
    let next = prepare(&test_database, &owner, "mine").await;
    assert_eq!(owner.finish(&next, Decision::Commit).await, Ok(Finished::Done));
    assert_eq!(test_database.notes().await, ["mine"]);
}

pub async fn a_branch_whose_owner_is_gone_leaves_no_lock<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let work = owner.open(&new_transaction().branch("bank-1")).await.unwrap();
    test_database.write(&work, "mine").await.unwrap();
    drop(work);
    let other = test_database.process();
    let next = prepare(&test_database, &other, "mine").await;
    assert_eq!(other.finish(&next, Decision::Commit).await, Ok(Finished::Done));
}

pub async fn after_a_failed_statement_the_vote_is_no<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let there = prepare(&test_database, &owner, "there").await;
    owner.finish(&there, Decision::Commit).await.unwrap();

    let branch = new_transaction().branch("bank-1");
    let work = owner.open(&branch).await.unwrap();
    test_database.write(&work, "half").await.unwrap();
    test_database.write(&work, "there").await.unwrap_err();
    // MariaDB undoes only the failed statement. The application decides whether to continue.
    let voted = work.prepare(RESULT).await;
    let is_prepared = is_listed(&owner, &branch).await;
    assert_eq!(voted.is_ok(), is_prepared, "{voted:?}");
    owner.finish(&branch, Decision::Abort).await.unwrap();
    assert_eq!(test_database.notes().await, ["there"]);
}

pub async fn what_is_left_of_one_branch_does_not_meet_the_next<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    for round in 0..20 {
        let branch = new_transaction().branch("bank-1");
        let work = owner.open(&branch).await.unwrap();
        let kept = work.clone();
        test_database.write(&work, &format!("{round:02}")).await.unwrap();
        let decision = if round % 2 == 0 { Decision::Commit } else { Decision::Abort };
        if round % 3 == 0 {
            work.roll_back().await;
            continue;
        }
        work.prepare(RESULT).await.unwrap();
        drop(work);
        assert_eq!(owner.finish(&branch, decision).await, Ok(Finished::Done));
        // A task that still has the old branch cannot write in the next one.
        let next = owner.open(&new_transaction().branch("bank-1")).await.unwrap();
        let _ = test_database.write(&kept, "late").await;
        next.roll_back().await;
    }
    assert_eq!(test_database.notes().await, ["02", "04", "08", "10", "14", "16"]);
}

pub async fn after_the_vote_nothing_more_is_written<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = new_transaction().branch("bank-1");
    let work = owner.open(&branch).await.unwrap();
    test_database.write(&work, "in time").await.unwrap();
    work.prepare(RESULT).await.unwrap();
    assert!(test_database.write(&work, "late").await.is_err());
    assert!(work.prepare(RESULT).await.is_err(), "one vote is enough");
    owner.finish(&branch, Decision::Commit).await.unwrap();
    assert!(test_database.write(&work, "late").await.is_err());
    assert_eq!(test_database.notes().await, ["in time"]);
}

pub async fn a_silent_owner_loses_its_branch<S: TestDatabase>(test_database: S) {
    let silent = test_database.impatient();
    let branch = new_transaction().branch("bank-1");
    let work = silent.open(&branch).await.unwrap();
    test_database.write(&work, "mine").await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let voted = work.prepare(RESULT).await;
    assert!(voted.is_err(), "it was silent for too long");
    let next = prepare(&test_database, &test_database.process(), "mine").await;
    assert!(is_listed(&silent, &next).await, "and holds no lock");
}

pub async fn only_names_are_finished<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    for wrong in ["a' OR '1", "", "ä"] {
        let branch = new_transaction().branch(wrong);
        assert!(matches!(owner.finish(&branch, Decision::Commit).await, Err(Failure::Refused { .. })));
        assert!(matches!(owner.open(&branch).await.map(drop), Err(Failure::Refused { .. })));
    }
}

pub async fn receipts_are_read_in_pages_and_purged<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let mut ids = Vec::new();
    for note in ["a", "b", "c"] {
        let branch = prepare(&test_database, &owner, note).await;
        owner.finish(&branch, Decision::Commit).await.unwrap();
        ids.push(branch.to_string());
    }
    ids.sort_unstable();
    let page = async |id: &str, limit| {
        let page = owner.receipts(Wanted::After { id: id.to_owned(), limit }).await.unwrap();
        page.into_iter().map(|receipt| receipt.id).collect::<Vec<_>>()
    };
    assert_eq!(page("", 2).await, ids[..2]);
    assert_eq!(page(&ids[1], 2).await, ids[2..]);
    assert_eq!(page(&ids[2], 2).await, Vec::<String>::new());
    assert_eq!(owner.receipts(Wanted::Ids(Vec::new())).await, Ok(Vec::new()));

    let strange = "it's \\ `odd` 🍵; --".to_owned();
    owner.purge(&[ids[0].clone(), strange.clone()]).await.unwrap();
    owner.purge(&[ids[0].clone()]).await.unwrap();
    owner.purge(&[]).await.unwrap();
    assert_eq!(page("", 10).await, ids[1..]);
    assert_eq!(owner.receipts(Wanted::Ids(vec![strange])).await, Ok(Vec::new()));
}

pub async fn the_table_is_created_by_several_while_branches_are_prepared<S: TestDatabase>(test_database: S) {
    let owner = test_database.process();
    let branch = prepare(&test_database, &owner, "kept").await;
    let others: Vec<S::Database> = (0..4).map(|_| test_database.process()).collect();
    let created = join_all(others.iter().map(Resource::init));
    let created = finished("it waits for no lock", created).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
}
