//! Runs the core as a task, on a thread that also serves sockets.
//!
//! Between two rounds all other tasks of the thread run, so a round processes everything that has arrived in the
//! meantime. At ordinary load, each write wakes every member several times, so waiting must be cheap:
//!
//! * The task does not yield after it has waited. It was queued behind all tasks whose sockets were ready, and each
//!   yield costs a system call. Only [`BUSY_MAX`] makes it yield in any case.
//! * One timer serves all waits. The runtime wakes itself through the system whenever it gets a new earliest timer.

use super::core_loop::{CoreLoop, ExitReason, StepResult};
use crate::shell::handle::Handle;
use crate::shell::mailbox::Mailbox;
use futures::task::AtomicWaker;
use oarlock_base::tasks::Tasks;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep_until};

/// Time in rounds after which the task yields. The runtime looks at the sockets only when no task is ready, or after dozens
/// have run. A task that reads page after page and the core keep each other ready, and would silence the member.
const BUSY_MAX: Duration = Duration::from_millis(2);

/// Starts the task, which sends the reason to `end` when the member has ended.
pub(super) fn spawn(
    mut core_loop: CoreLoop,
    handle: Handle,
    tasks: &Tasks,
    end: oneshot::Sender<ExitReason>,
) {
    tasks.spawn(async move {
        // The waiter's timer belongs to the runtime on which it is created. The first step looks into the mailbox anyway.
        let mut waiter = InputWaiter::new(handle.mailbox());
        loop {
            match core_loop.step() {
                StepResult::More => yield_now().await,
                StepResult::Idle => waiter.wait(handle.mailbox(), core_loop.due()).await,
                StepResult::Ended(exit_reason) => {
                    let _ = end.send(exit_reason);
                    return;
                }
            }
        }
    });
}

/// Waits for the mailbox, and for ticks and other work that is due at a certain time.
struct InputWaiter {
    waker: Arc<AtomicWaker>,
    timer: Pin<Box<Sleep>>,
    /// End of the last wait.
    resumed: Instant,
    /// Time between the waits, since the last yield.
    busy: Duration,
}

impl InputWaiter {
    /// Creates the waiter, and sets the waker of `mailbox`.
    fn new(mailbox: &Mailbox) -> Self {
        let waker = Arc::new(AtomicWaker::new());
        let woken = waker.clone();
        mailbox.set_waker(Box::new(move || woken.wake()));
        let now = Instant::now();
        Self { waker, timer: Box::pin(sleep_until(now.into())), resumed: now, busy: Duration::ZERO }
    }

    /// Completes when the mailbox has messages, or at the time `due`. Other tasks run before that in any case.
    async fn wait(&mut self, mailbox: &Mailbox, due: Instant) {
        self.busy += self.resumed.elapsed();
        if self.timer.deadline() != due.into() {
            self.timer.as_mut().reset(due.into());
        }

        let mut has_waited = false;
        poll_fn(|context| {
            self.waker.register(context.waker());
            if mailbox.is_woken() || self.timer.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            has_waited = true;
            Poll::Pending
        })
        .await;

        // A wake-up from another thread during the next round would cut its yield short, before the sockets are read.
        self.waker.take();
        if !has_waited || self.busy >= BUSY_MAX {
            self.busy = Duration::ZERO;
            yield_now().await;
        }
        self.resumed = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::io::CoreInput;
    use crate::shell::mailbox::{MailboxBatch, MailboxLimits};
    use futures::FutureExt;
    use oarlock_wait::{NEVER, finished};
    use std::io::Write;

    /// Runs `waiting` in a task of its own, so that the timeout cannot make up for a lost wake-up.
    async fn completes(waiting: impl Future<Output = ()> + Send + 'static) {
        finished("the task is woken", tokio::spawn(waiting)).await.expect("no panic");
    }

    /// Starts a task that ends when the runtime has looked at its sockets. A new socket would be writable without that.
    fn serve_a_socket() -> tokio::task::JoinHandle<()> {
        let (socket, mut other_end) = std::os::unix::net::UnixStream::pair().expect("two sockets");
        socket.set_nonblocking(true).expect("a socket");
        let socket = tokio::net::UnixStream::from_std(socket).expect("a runtime");
        other_end.write_all(b"message").expect("there is room");
        tokio::spawn(async move { socket.readable().await.expect("the message is there") })
    }

    #[tokio::test]
    async fn every_message_of_another_thread_ends_the_wait() {
        let mailbox = Arc::new(Mailbox::new(MailboxLimits::default()));
        let mut waiter = InputWaiter::new(&mailbox);
        completes(async move {
            let due = Instant::now() + NEVER;
            for _ in 0..200 {
                let sender = mailbox.clone();
                std::thread::spawn(move || sender.put_own(CoreInput::Tick));
                waiter.wait(&mailbox, due).await;
                assert_eq!(mailbox.take(MailboxBatch::default(), 0).own.len(), 1);
            }
        })
        .await;
    }

    #[tokio::test]
    async fn the_wait_ends_at_the_time_that_was_given_last() {
        let mailbox = Mailbox::new(MailboxLimits::default());
        let mut waiter = InputWaiter::new(&mailbox);
        completes(async move {
            for _ in 0..2 {
                assert!(waiter.wait(&mailbox, Instant::now() + NEVER).now_or_never().is_none());
                // Not a timeout: the wait may end later.
                let due = Instant::now() + Duration::from_millis(20);
                waiter.wait(&mailbox, due).await;
                assert!(Instant::now() >= due);
            }
        })
        .await;
    }

    #[tokio::test]
    async fn sockets_are_served_while_a_task_asks_for_one_long_round_after_the_other() {
        let mailbox = Arc::new(Mailbox::new(MailboxLimits::default()));
        let mut waiter = InputWaiter::new(&mailbox);
        completes(async move {
            let served = serve_a_socket();
            for _ in 0..4 {
                let sender = mailbox.clone();
                tokio::spawn(async move { sender.put_own(CoreInput::Tick) });
                waiter.wait(&mailbox, Instant::now() + NEVER).await;
                assert_eq!(mailbox.take(MailboxBatch::default(), 0).own.len(), 1);
                std::thread::sleep(BUSY_MAX);
            }
            assert!(served.is_finished());
        })
        .await;
    }

    #[tokio::test]
    async fn sockets_are_served_while_a_message_arrives_during_each_round() {
        let mailbox = Mailbox::new(MailboxLimits::default());
        let mut waiter = InputWaiter::new(&mailbox);
        completes(async move {
            let mut served = None;
            mailbox.put_own(CoreInput::Tick);
            for round in 0..8 {
                waiter.wait(&mailbox, Instant::now() + NEVER).await;
                assert_eq!(mailbox.take(MailboxBatch::default(), 0).own.len(), 1);
                mailbox.put_own(CoreInput::Tick);

                if round == 2 {
                    served = Some(serve_a_socket());
                }
            }
            assert!(served.is_some_and(|task| task.is_finished()));
        })
        .await;
    }

    #[tokio::test]
    async fn other_tasks_run_even_if_messages_are_waiting() {
        let mailbox = Mailbox::new(MailboxLimits::default());
        let mut waiter = InputWaiter::new(&mailbox);
        mailbox.put_own(CoreInput::Tick);
        completes(async move {
            let other = tokio::spawn(async {});
            waiter.wait(&mailbox, Instant::now() + NEVER).await;
            assert!(other.is_finished());
        })
        .await;
    }
}
