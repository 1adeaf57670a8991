//! Writes to standard output or standard error on a thread, so that a full disk, a full pipe or a stopped terminal holds up
//! no work. Text that cannot be written, or finds the queue full, is dropped.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Limit of the text that waits for one stream.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// Time after which a write that has not completed counts as stuck.
const WRITE_TIME_MAX: Duration = Duration::from_secs(1);

pub static STDOUT: OutputQueue = OutputQueue::new(|text| write_to(std::io::stdout(), text));
pub static STDERR: OutputQueue = OutputQueue::new(|text| write_to(std::io::stderr(), text));

fn write_to(mut stream: impl Write, text: &[u8]) {
    let _ = stream.write_all(text).and_then(|()| stream.flush());
}

/// The text that waits for one stream.
pub struct OutputQueue {
    write: fn(&[u8]),
    backlog: Mutex<OutputBacklog>,
    changed: Condvar,
}

struct OutputBacklog {
    texts: VecDeque<Vec<u8>>,
    /// Size of `texts`, and of the text that is being written.
    bytes: usize,
    /// Number of texts that were dropped since the last warning about that.
    dropped: u64,
    /// Start of the write that is in progress.
    writing_since: Option<Instant>,
    has_thread: bool,
}

impl OutputQueue {
    const fn new(write: fn(&[u8])) -> Self {
        let backlog = OutputBacklog {
            texts: VecDeque::new(),
            bytes: 0,
            dropped: 0,
            writing_since: None,
            has_thread: false,
        };
        Self { write, backlog: Mutex::new(backlog), changed: Condvar::new() }
    }

    /// Adds text, and returns at once.
    pub fn push(&'static self, text: Vec<u8>) {
        let mut backlog = self.lock();
        if backlog.bytes >= QUEUED_BYTES_MAX {
            backlog.dropped += 1;
            return;
        }
        if !backlog.has_thread {
            let thread = std::thread::Builder::new().name("output".into());
            backlog.has_thread = thread.spawn(|| self.write_all()).is_ok();
        }
        backlog.bytes += text.len();
        backlog.texts.push_back(text);
        self.changed.notify_all();
    }

    /// Returns whether text that must not be dropped should wait.
    pub fn is_crowded(&self) -> bool {
        self.lock().bytes >= QUEUED_BYTES_MAX / 2
    }

    /// Waits until everything is written, or a write is stuck.
    pub fn flush(&self) {
        let mut backlog = self.lock();
        while backlog.bytes > 0 && backlog.has_thread {
            let spent = backlog.writing_since.map_or(Duration::ZERO, |since| since.elapsed());
            let Some(left) = WRITE_TIME_MAX.checked_sub(spent) else { return };
            backlog = self.changed.wait_timeout(backlog, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits until everything is written, but at most for this time.
    pub fn flush_within(&self, limit: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), limit, |backlog| backlog.bytes > 0));
    }

    fn write_all(&self) {
        loop {
            let backlog = self.changed.wait_while(self.lock(), |backlog| backlog.texts.is_empty());
            let mut backlog = backlog.unwrap_or_else(PoisonError::into_inner);
            let text = backlog.texts.pop_front().expect("the wait ends with a text");
            backlog.writing_since = Some(Instant::now());
            drop(backlog);

            (self.write)(&text);

            let mut backlog = self.lock();
            backlog.bytes -= text.len();
            backlog.writing_since = None;
            let dropped = if backlog.bytes == 0 { std::mem::take(&mut backlog.dropped) } else { 0 };
            drop(backlog);
            self.changed.notify_all();
            if dropped > 0 {
                eprintln!("warning: {dropped} lines of output were dropped, because nobody read them");
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, OutputBacklog> {
        // Nothing panics while this lock is held.
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_stream_holds_up_nobody_and_keeps_the_oldest_text() {
        static WRITTEN: Mutex<Vec<u8>> = Mutex::new(Vec::new());
        static QUEUE: OutputQueue = OutputQueue::new(|text| WRITTEN.lock().expect("no panic").push(text[0]));

        let stuck = WRITTEN.lock().expect("no panic");
        (0..10).for_each(|number| QUEUE.push(vec![number; QUEUED_BYTES_MAX / 4]));
        QUEUE.flush();
        assert!(QUEUE.is_crowded());

        drop(stuck);
        QUEUE.flush_within(Duration::MAX);
        assert_eq!(*WRITTEN.lock().expect("no panic"), [0, 1, 2, 3]);
    }
}
