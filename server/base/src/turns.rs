//! Limits the time that a group of tasks takes before the other tasks of a thread run.
//!
//! The runtime runs ready tasks in the order of their arrival, and a keep-alive needs several of them in sequence. If
//! thousands were ready at once, each of its steps would wait for all of them. So the tasks that one client can multiply
//! share [`Turns`]. They run freely until they have used up a turn. From then on they wait in a queue of their own, and
//! the sockets and all other tasks are served between two turns.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::task::yield_now;

/// Shortest and longest turn. Between them, a turn is half as long as the work of the other tasks before it, so that a busy
/// member still serves the group.
const TURN_MIN: Duration = Duration::from_millis(1);
const TURN_MAX: Duration = Duration::from_millis(10);
/// Least time that a step counts for, because it causes work in other tasks, too.
const STEP_MIN: Duration = Duration::from_micros(25);
/// Speed at which data is decoded or encoded.
const BYTES_PER_MICROSECOND: usize = 256;

/// A group of tasks that take turns with all others. Clones are the same group.
#[derive(Clone, Debug, Default)]
pub struct Turns(Arc<Mutex<TurnQueue>>);

#[derive(Debug, Default)]
struct TurnQueue {
    /// Time that the steps of this turn have taken.
    used: Duration,
    /// The present turn; `None` while the tasks run freely. Otherwise a task runs [`Turns::give_turns`].
    turn: Option<GroupTurn>,
    /// Tasks that wait, by their tickets.
    waiting: BTreeMap<u64, Waker>,
    last_ticket: u64,
    /// End of the last step.
    last_step: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct GroupTurn {
    length: Duration,
    /// Highest ticket that may run.
    highest_woken: u64,
}

impl Turns {
    /// Runs `work` as a task of the group.
    pub async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        let mut ticket = None;
        poll_fn(|context| {
            ready!(self.poll_turn(&mut ticket, context));
            let began = Instant::now();
            let step = work.as_mut().poll(context);
            let now = Instant::now();
            self.spend(now - began, now);
            step
        })
        .await
    }

    /// Waits until a task outside of the group may begin a connection, or decode or encode these many bytes.
    pub async fn wait(&self, bytes: usize) {
        let mut ticket = None;
        poll_fn(|context| self.poll_turn(&mut ticket, context)).await;
        self.spend(Duration::from_micros((bytes / BYTES_PER_MICROSECOND) as u64), Instant::now());
    }

    /// Returns the number of clones.
    pub fn owner_count(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    /// Completes if the task may do a step now. Otherwise `ticket` keeps its position in the queue.
    fn poll_turn(&self, ticket: &mut Option<u64>, context: &Context<'_>) -> Poll<()> {
        let queue = &mut *self.lock();
        if let Some(turn) = queue.turn {
            let own = *ticket.get_or_insert_with(|| {
                queue.last_ticket += 1;
                queue.last_ticket
            });
            // A task that was woken may find the turn used up. With its ticket, it is among the first of the next one.
            if own > turn.highest_woken || queue.used >= turn.length {
                queue.waiting.insert(own, context.waker().clone());
                return Poll::Pending;
            }
        }

        // A task that something else has woken may still be in the queue.
        if let Some(own) = ticket.take() {
            queue.waiting.remove(&own);
        }
        Poll::Ready(())
    }

    /// Counts a step that has ended `now`.
    fn spend(&self, time: Duration, now: Instant) {
        let mut queue = self.lock();

        // Rare steps, such as those of a health probe, never add up to a turn.
        let has_paused = queue.last_step.replace(now).is_some_and(|last| now - last > TURN_MAX);
        if has_paused && queue.turn.is_none() {
            queue.used = Duration::ZERO;
        }

        queue.used += time.max(STEP_MIN);
        if queue.turn.is_none() && queue.used >= TURN_MIN {
            queue.turn = Some(GroupTurn::default());
            drop(queue);
            tokio::spawn(self.clone().give_turns());
        }
    }

    /// Wakes the tasks of one turn after the other, until none waits. A task that has ended only wastes its place.
    async fn give_turns(self) {
        loop {
            let began = Instant::now();
            yield_now().await;

            let Some(woken) = self.lock().begin_turn(began.elapsed()) else { return };
            woken.into_iter().for_each(Waker::wake);
        }
    }

    fn lock(&self) -> MutexGuard<'_, TurnQueue> {
        self.0.lock().expect("no code panics while it holds the queue")
    }
}

impl TurnQueue {
    /// Begins a turn, so long after the last one began, and returns its tasks. If none waits, all run freely again.
    fn begin_turn(&mut self, elapsed: Duration) -> Option<Vec<Waker>> {
        let of_others = elapsed.saturating_sub(std::mem::take(&mut self.used));
        if self.waiting.is_empty() {
            self.turn = None;
            return None;
        }

        let mut turn = GroupTurn { length: (of_others / 2).clamp(TURN_MIN, TURN_MAX), highest_woken: 0 };
        let mut woken = Vec::new();
        while STEP_MIN * (woken.len() as u32) < turn.length
            && let Some((ticket, waker)) = self.waiting.pop_first()
        {
            turn.highest_woken = ticket;
            woken.push(waker);
        }
        self.turn = Some(turn);
        Some(woken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_wait::finished;
    use std::pin::pin;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
    use tokio::sync::Notify;
    use tokio::task::JoinHandle;

    const FLOOD: u32 = 200;

    fn spawn_in(turns: &Turns, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let turns = turns.clone();
        tokio::spawn(async move { turns.run(pin!(work)).await })
    }

    /// Returns the highest number of steps between two runs of this task, until all of a flood are done.
    async fn longest_run(steps: &AtomicU32) -> u32 {
        let mut seen = 0;
        let mut longest = 0;
        while seen < FLOOD {
            yield_now().await;
            let before = std::mem::replace(&mut seen, steps.load(Relaxed));
            longest = longest.max(seen - before);
        }
        longest
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_flood_of_old_tasks_wakes_up() {
        let turns = Turns::default();
        let waiting = Arc::new(AtomicU32::new(0));
        let woken = Arc::new(AtomicU32::new(0));
        let event = Arc::new(Notify::new());
        for _ in 0..FLOOD {
            let waiting = waiting.clone();
            let woken = woken.clone();
            let event = event.clone();
            spawn_in(&turns, async move {
                waiting.fetch_add(1, Relaxed);
                event.notified().await;
                std::thread::sleep(TURN_MAX / 4);
                woken.fetch_add(1, Relaxed);
            });
        }
        finished("all tasks wait", longest_run(&waiting)).await;

        event.notify_waiters();
        let longest = finished("all tasks are woken", longest_run(&woken)).await;
        assert!(longest <= 2 * 4, "{longest} steps in a row");
    }

    #[tokio::test]
    async fn large_data_gets_a_turn_of_its_own() {
        let turns = Turns::default();
        let begun = Arc::new(AtomicU32::new(0));
        for _ in 0..FLOOD {
            let turns = turns.clone();
            let begun = begun.clone();
            tokio::spawn(async move {
                turns.wait(4 << 20).await;
                begun.fetch_add(1, Relaxed);
            });
        }
        assert!(finished("all have begun", longest_run(&begun)).await <= 2);
    }

    #[tokio::test]
    async fn tasks_that_end_or_are_not_polled_hold_up_nobody() {
        let turns = Turns::default();
        turns.spend(TURN_MAX, Instant::now());
        let mut context = Context::from_waker(Waker::noop());
        let mut forgotten: Vec<_> = (0..FLOOD).map(|_| Box::pin(turns.wait(0))).collect();
        assert!(forgotten.iter_mut().all(|wait| wait.as_mut().poll(&mut context).is_pending()));
        forgotten.truncate(FLOOD as usize / 2);

        finished("the last task runs", spawn_in(&turns, async {})).await.expect("no panic");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn no_step_is_lost_on_several_threads() {
        let turns = Turns::default();
        let steps = || async {
            for _ in 0..50 {
                yield_now().await;
            }
        };
        let tasks: Vec<_> = (0..FLOOD).map(|_| spawn_in(&turns, steps())).collect();
        for task in tasks {
            finished("the task ends", task).await.expect("no panic");
        }
    }

    #[tokio::test]
    async fn rare_steps_wait_for_no_turn() {
        let turns = Turns::default();
        let began = Instant::now();
        for number in 0..100 {
            turns.spend(TURN_MIN / 2, began + 2 * TURN_MAX * number);
        }
        assert!(turns.lock().turn.is_none());
    }

    #[test]
    fn a_busy_thread_gives_longer_turns_and_an_empty_queue_ends_them() {
        let mut queue = TurnQueue::default();
        queue.waiting.extend((1..=520).map(|ticket| (ticket, Waker::noop().clone())));
        let mut woken =
            |elapsed_ms| queue.begin_turn(Duration::from_millis(elapsed_ms)).map(|tasks| tasks.len());
        assert_eq!([0, 4, 1_000, 0].map(&mut woken), [Some(40), Some(80), Some(400), None]);
        assert!(queue.turn.is_none());
    }
}
