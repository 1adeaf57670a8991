//! Checks that every log entry has the same effects as in the earlier release that recorded it. `e2e_cluster/kept.rs`
//! opens the data directories and saved files of earlier releases.

use bytes::Bytes;
use oarlock_node::core::log_format::encode_batch;
use oarlock_simulator::kept::kinds;
use oarlock_simulator::kept::log::{Log, Payload, Story};
use oarlock_simulator::kept::story::{LogCoverage, record};
use oarlock_types::EntryBody;
use oarlock_types::EntryStamp;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Kinds of entries that are newer than the last recorded log. When the next release has recorded its log, remove them
/// from this list.
const NOT_KEPT_YET: [&str; 1] = ["pool: depart"];

/// Returns the recorded logs of all releases.
fn logs() -> Vec<(PathBuf, Log)> {
    // Read at run time, because clones of the repository share compiled tests.
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo says where the package is");
    let entries = std::fs::read_dir(Path::new(&package).join("../kept")).expect("the folder is there");
    let paths = entries.map(|entry| entry.expect("it can be read").path().join("log.gz"));
    let mut paths: Vec<PathBuf> = paths.filter(|path| path.exists()).collect();
    paths.sort();
    let read = |path: PathBuf| {
        let log = Log::read(&path).unwrap_or_else(|what| panic!("{what}"));
        (path, log)
    };
    paths.into_iter().map(read).collect()
}

#[test]
fn every_entry_does_what_it_did_when_it_was_recorded() {
    let mut found = LogCoverage::default();
    for (path, log) in logs() {
        for story in &log.stories {
            let replayed = story.replay(&mut |body, applied| found.look(body, applied));
            replayed.unwrap_or_else(|what| panic!("{}: {what}", path.display()));
        }
    }
    assert!(found.entries > 2_000 && found.repeated > 20, "{found:?}");
    let missing: BTreeSet<_> = kinds::all().difference(&found.kinds).copied().collect();
    assert_eq!(missing, BTreeSet::from(NOT_KEPT_YET), "what no kept log has must be in NOT_KEPT_YET");
}

/// The log that the next release records must contain every kind of entry that this release knows.
#[test]
fn everything_can_be_recorded() {
    let (log, _) = record().unwrap_or_else(|what| panic!("{what}"));
    assert_eq!(Log::parse(&log.to_string()), Ok(log), "it is read back as it was written");
}

/// Changes one entry of the story, and returns the error of its replay.
fn refusal(story: &Story, at: usize, change: impl FnOnce(&mut Payload)) -> String {
    let mut changed = story.clone();
    change(&mut changed.entries[at].payload);
    assert_ne!(changed, *story, "nothing was changed");
    changed.replay(&mut |_, _| {}).expect_err("a changed entry does something else")
}

#[test]
fn the_least_difference_is_found() {
    let (_, log) = logs().swap_remove(0);
    let story = &log.stories[0];
    let is_batch = |at: &usize| matches!(story.entries[*at].payload, Payload::Proposals(_));
    let batches: Vec<usize> = (0..story.entries.len()).filter(is_batch).collect();
    let middle = batches[batches.len() / 2];

    // If an entry is applied a millisecond later, the state changes, because it stores the time.
    let later = refusal(story, middle, |payload| {
        let Ok(EntryBody::Proposals { stamp, proposals }) = payload.body() else { unreachable!() };
        *payload = Payload::Proposals(encode_batch(EntryStamp::single(stamp.log_ms + 3_600_000), &proposals));
    });
    assert!(later.contains("another state"), "{later}");

    // Changing a byte in the id of a waiter changes only the reply.
    let renamed = refusal(story, batches[0], |payload| {
        let Ok(EntryBody::Proposals { stamp, mut proposals }) = payload.body() else { unreachable!() };
        proposals[0].id.count += 1;
        *payload = Payload::Proposals(encode_batch(stamp, &proposals));
    });
    assert!(renamed.contains("the state is the same"), "{renamed}");

    let unreadable =
        refusal(story, middle, |payload| *payload = Payload::Proposals(Bytes::from_static(&[7])));
    assert!(unreadable.contains("not in the log's format"), "{unreadable}");

    let mut forgetful = story.clone();
    forgetful.entries.remove(middle);
    assert!(forgetful.replay(&mut |_, _| {}).is_err(), "an entry that is left out is missed");
}
