//! Trace of a run, as a hash and, on request, as text.

use super::queue::Time;
use std::fmt;

/// Trace of a run. Two runs of the same seed must have equal hashes.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    events: u64,
    now: Time,
    print: bool,
}

impl Trace {
    /// Creates a trace. With `print`, every event is also written to standard output.
    pub fn new(print: bool) -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325, print, ..Self::default() }
    }

    /// Sets the time of the following events.
    pub fn at(&mut self, now: Time) {
        self.now = now;
    }

    /// Adds an event.
    pub fn note(&mut self, event: fmt::Arguments<'_>) {
        self.events += 1;
        self.absorb(&self.now.to_le_bytes());
        // The text is hashed while it is formatted, so the trace needs no memory for it.
        fmt::write(self, event).expect("writing to a hash cannot fail");
        self.show(event);
    }

    /// Prints a line if the trace is printed. The line costs nothing otherwise, and does not count as an event.
    pub fn show(&self, event: fmt::Arguments<'_>) {
        if self.print {
            println!("{:>11.3} ms  {event}", self.now as f64 / 1000.0);
        }
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns whether events are printed. Only then are long descriptions worth their cost.
    pub fn prints(&self) -> bool {
        self.print
    }

    // Hashes bytes by FNV-1a, eight at a time where possible, because this runs for every message of every seed.
    fn absorb(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.hash = (self.hash ^ u64::from_le_bytes(word)).wrapping_mul(0x0000_0100_0000_01b3);
            self.hash ^= self.hash >> 29;
        }
    }
}

impl fmt::Write for Trace {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.absorb(text.as_bytes());
        Ok(())
    }
}

/// Logger that prints the members' logs between the events of the trace.
pub struct PrintLog;

impl slog::Drain for PrintLog {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &slog::Record<'_>, _: &slog::OwnedKVList) -> Result<(), slog::Never> {
        println!("{:>14}  {} {}", "", record.level().as_short_str(), record.msg());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_time_and_text_count() {
        let hash = |events: &[(u64, &str)]| {
            let mut trace = Trace::new(false);
            for (at, text) in events {
                trace.at(*at);
                trace.note(format_args!("{text}"));
            }
            trace.hash()
        };
        assert_eq!(hash(&[(1, "a"), (2, "b")]), hash(&[(1, "a"), (2, "b")]));
        assert_ne!(hash(&[(1, "a"), (2, "b")]), hash(&[(1, "b"), (2, "a")]));
        assert_ne!(hash(&[(1, "a")]), hash(&[(2, "a")]));
    }
}
