//! Pauses between reads that can take long and have no steps, such as that of all shards of a pool.
//!
//! A write or a keep-alive needs several rounds. With such a read in each of them, it would wait for all of these reads.
//! In a pause, it gets through.

use oarlock_types::Query;
use oarlock_types::lock::LockQuery;
use oarlock_types::pool::PoolQuery;

/// Duration of a round from which a pause follows, in microseconds.
const SLOW_ROUND_US: u64 = 5_000;
/// Length of a pause, as a multiple of the round before it. Converting and sending the reply take as long as that round,
/// and only the rest of the pause is left for others.
const PAUSE_FACTOR: u64 = 3;
/// Longest pause, in microseconds.
const PAUSE_MAX_US: u64 = 150_000;

/// State of the pauses. Times are microseconds on the monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReadPause {
    #[default]
    None,
    /// The round that began at this time had a costly read. The next round must follow at once, to see how long it took.
    Measuring(u64),
    /// The reads wait until this time.
    Until(u64),
}

impl ReadPause {
    /// Begins or ends a pause at the start of a round.
    pub(super) fn advance(&mut self, now_us: u64) {
        *self = match *self {
            Self::Measuring(began_us) if now_us >= began_us + SLOW_ROUND_US => {
                Self::Until(now_us + PAUSE_MAX_US.min(PAUSE_FACTOR * (now_us - began_us)))
            }
            Self::Until(end_us) if now_us < end_us => *self,
            Self::None | Self::Measuring(_) | Self::Until(_) => Self::None,
        };
    }

    /// Returns the end of the present pause.
    pub(super) fn end_us(self) -> Option<u64> {
        if let Self::Until(end_us) = self { Some(end_us) } else { None }
    }

    /// Returns true if this query must wait now. It waits during the measuring, too, so a round has only one costly read.
    pub(super) fn delays(self, query: &Query) -> bool {
        self != Self::None && needs_pauses(query)
    }
}

/// Returns true if a query may visit thousands of records in one step.
pub(super) fn needs_pauses(query: &Query) -> bool {
    match query {
        Query::Lock(query) => !matches!(query, LockQuery::NextDue),
        Query::Pool(query) => matches!(query, PoolQuery::List { .. } | PoolQuery::State { .. }),
        Query::Session { want_attached, .. } => *want_attached,
        Query::Sessions { .. } | Query::Attached { .. } | Query::LongestHold | Query::KeyHistory(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_round_is_followed_by_a_pause_and_that_ends() {
        for (round_us, end_us) in [(4_000, None), (10_000, Some(40_000)), (900_000, Some(1_050_000))] {
            let mut pause = ReadPause::Measuring(0);
            assert!(pause.delays(&Query::LongestHold));
            pause.advance(round_us);
            pause.advance(round_us + 1);
            assert_eq!(pause.end_us(), end_us);
            assert_eq!(pause.delays(&Query::LongestHold), end_us.is_some());
            assert!(!pause.delays(&Query::Members));

            pause.advance(4 * round_us);
            assert_eq!(pause, ReadPause::None);
        }
    }
}
