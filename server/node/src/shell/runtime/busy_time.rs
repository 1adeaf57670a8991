//! Processor time that a leader's own work has added to the answer to a ping. Followers subtract it from the response
//! time, because a successor would get the same work. Waits for a disk, a link or a processor are not included.

use nix::time::ClockId;
use std::time::Duration;

/// Number of earlier rounds that can delay an answer. A ping that arrives during one round is answered by the next.
const EARLIER_ROUNDS: usize = 1;

/// Readings of the core's thread's processor time, at the ends of the last rounds. The time between two rounds counts,
/// too, because the thread may serve the clients' sockets then.
#[derive(Debug, Default)]
pub(super) struct BusyTime {
    /// The oldest reading is first. All are `None` while the member does not lead.
    readings_us: [Option<u64>; EARLIER_ROUNDS + 2],
}

impl BusyTime {
    /// Must be called on the core's thread after each round, before its messages are sent.
    pub(super) fn end_round(&mut self, leads: bool) {
        self.record(leads.then(processor_us));
    }

    /// Like [`end_round`](Self::end_round), for a message round. It counts as a part of the busy round before it.
    pub(super) fn extend_round(&mut self, leads: bool) {
        self.readings_us[EARLIER_ROUNDS + 1] = leads.then(processor_us);
    }

    /// Returns the processor time of the rounds that may have delayed an answer of the last one.
    pub(super) fn of_last_rounds_us(&self) -> u64 {
        match self.readings_us {
            [Some(first_us), .., Some(last_us)] => last_us.saturating_sub(first_us),
            _ => 0,
        }
    }

    fn record(&mut self, reading_us: Option<u64>) {
        self.readings_us.rotate_left(1);
        self.readings_us[EARLIER_ROUNDS + 1] = reading_us;
    }
}

fn processor_us() -> u64 {
    let time = ClockId::CLOCK_THREAD_CPUTIME_ID.now().expect("every thread has this clock");
    Duration::from(time).as_micros() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_two_rounds_of_a_leader_count() {
        let mut busy = BusyTime::default();
        let readings_us = [None, Some(1_000), Some(1_100), Some(9_000), Some(9_010), Some(9_030), None];
        let reported_us = readings_us.map(|reading_us| {
            busy.record(reading_us);
            busy.of_last_rounds_us()
        });
        assert_eq!(reported_us, [0, 0, 0, 8_000, 7_910, 30, 0]);
    }

    #[test]
    fn work_counts_and_a_wait_does_not() {
        let mut busy = BusyTime::default();
        busy.end_round(true);
        let began_us = processor_us();
        while processor_us() < began_us + 2_000 {}
        busy.end_round(true);
        // Not a timeout: the round waits, as for a disk.
        std::thread::sleep(Duration::from_millis(100));
        busy.end_round(true);
        busy.extend_round(true);
        assert!((2_000..100_000).contains(&busy.of_last_rounds_us()), "{busy:?}");
    }
}
