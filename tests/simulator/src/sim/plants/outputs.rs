//! Deliberate bugs that alter the outputs of a simulated member, for the checks that no bug in the servers' code makes
//! fail first. Without a planted bug, the functions change nothing.

use super::PlantedBug;
use super::list::found_by_seeds;
use crate::sim::node::ApplyNote;
use crate::sim::observed_log::LogNote;
use oarlock_node::core::io::CoreOutput;
use oarlock_node::core::request::{MemberReply, WatchFrame};
use oarlock_state::planted;

/// List of the bugs.
pub(super) const ALL: &[PlantedBug] = &[
    found_by_seeds("log_alters_content", "consensus", "one member logs other contents than the leader"),
    found_by_seeds("log_alters_term", "consensus", "one member commits entries of another term"),
    found_by_seeds("revision_runs_ahead", "state", "one member has a higher revision after the same entry"),
    found_by_seeds("read_never_answered", "reads", "a member drops its answers to reads"),
    found_by_seeds("watch_starts_late", "watches", "a watch begins after the requested revision"),
    found_by_seeds("watch_repeats_event", "watches", "a frame has its last event twice"),
    found_by_seeds("watch_reverses_events", "watches", "a frame has its events in reverse order"),
    found_by_seeds("watch_splits_revision", "watches", "the events of a revision come in two frames"),
];

/// Id of the member that differs from the others.
const FAULTY_MEMBER: u64 = 2;

/// Alters a change of a member's log.
pub(in crate::sim) fn log_note(member: u64, mut note: LogNote) -> LogNote {
    if let (FAULTY_MEMBER, LogNote::Appended { term, hash, .. }) = (member, &mut note) {
        if planted("log_alters_content") {
            *hash ^= 1;
        }
        if planted("log_alters_term") {
            // No other log reaches this term, so `log_matching` has nothing to compare.
            *term += 1_000;
        }
    }
    note
}

/// Alters the result of an entry that a member has applied.
pub(in crate::sim) fn apply_note(member: u64, mut note: ApplyNote) -> ApplyNote {
    if member == FAULTY_MEMBER && planted("revision_runs_ahead") {
        note.applied.revision = note.applied.revision.next();
    }
    note
}

/// Returns whether a member drops this output.
pub(in crate::sim) fn is_lost(output: &CoreOutput) -> bool {
    planted("read_never_answered")
        && matches!(output, CoreOutput::Reply { result: Ok(MemberReply::Answer { .. }), .. })
}

/// Returns the frames that a member sends in place of this one.
pub(in crate::sim) fn watch_frames(mut frame: WatchFrame) -> Vec<WatchFrame> {
    match &mut frame {
        WatchFrame::Created { next, .. } if planted("watch_starts_late") => *next = next.next(),
        WatchFrame::Events { events, .. } if planted("watch_repeats_event") => {
            events.extend(events.last().cloned());
        }
        WatchFrame::Events { events, .. } if planted("watch_reverses_events") => events.reverse(),
        WatchFrame::Events { events, through, .. } if planted("watch_splits_revision") => {
            let through = *through;
            if let Some(first) = events.windows(2).position(|pair| pair[0].revision == pair[1].revision) {
                let rest = events.split_off(first + 1);
                return vec![frame, WatchFrame::Events { events: rest, previous: Vec::new(), through }];
            }
        }
        _ => {}
    }
    vec![frame]
}
