//! Signals that end this program: after the first it finishes in order, after the second at once.
//!
//! Commands listen before they ask for a lock or a session. Otherwise a signal in between would end this
//! program and leave a session behind that nobody uses.

use crate::error::CommandError;
use crate::{interrupt, output};
use nix::sys::signal::Signal;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::watch;
use tokio::time::Instant;

/// Signals that end a process by default, without those that report a fault in it.
pub const ENDING_SIGNALS: &[Signal] = &[
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
    Signal::SIGVTALRM,
    Signal::SIGPROF,
    Signal::SIGXCPU,
    Signal::SIGIO,
    #[cfg(target_os = "linux")]
    Signal::SIGPWR,
];
/// Signals that tell a daemon to read its settings again, or to reopen its log.
pub const RELOAD_SIGNALS: [Signal; 3] = [Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2];
/// Signals within this time count as one: a closed terminal and its shell both send one.
pub const SAME_REQUEST: Duration = Duration::from_millis(50);
/// Time from the second signal to the end of this program, whatever it still waits for.
const FORCED_END: Duration = Duration::from_secs(1);
/// Exit code that shells report for an interrupted program.
const EXIT_CODE: i32 = 130;

/// The signals to end that this program has received.
#[derive(Clone)]
pub struct StopSignal {
    count: watch::Receiver<u32>,
    diversions: Arc<Mutex<Vec<SignalHandler>>>,
}

/// A function that gets a signal, and returns whether it has dealt with it. If not, the signal ends this program.
type SignalHandler = Box<dyn Fn(Signal) -> bool + Send>;

/// Keeps a handler of [`StopSignal::divert`] in effect.
pub struct SignalDiversion(Arc<Mutex<Vec<SignalHandler>>>);

impl Drop for SignalDiversion {
    fn drop(&mut self) {
        locked(&self.0).pop();
    }
}

/// The requests to reload that a daemon has received.
pub struct ReloadSignal {
    hangups: unix::Signal,
    _diversion: SignalDiversion,
}

impl ReloadSignal {
    /// Completes at the next SIGHUP, or at once if one has arrived since the last call.
    pub async fn requested(&mut self) {
        self.hangups.recv().await;
    }
}

impl StopSignal {
    /// Listens from now on. After the second signal this program ends, whatever it still waits for.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen() -> Result<Self, CommandError> {
        let stop = Self::listen_without_exit()?;
        let twice = stop.clone();
        tokio::spawn(async move {
            twice.requested_twice().await;
            tokio::time::sleep(FORCED_END).await;
            eprintln!("told to end twice: not waiting any longer");
            output::flush_briefly();
            if interrupt::is_due(true) {
                interrupt::end_by_sigint();
            }
            std::process::exit(EXIT_CODE);
        });
        Ok(stop)
    }

    /// Listens from now on, but never ends this process itself: for commands that always come to an end.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen_without_exit() -> Result<Self, CommandError> {
        let (sender, count) = watch::channel(0);
        let stop = Self { count, diversions: Arc::default() };
        let last_request = Arc::new(Mutex::new(None::<Instant>));
        let had_terminal = has_terminal();

        for &signal in ENDING_SIGNALS {
            // `nohup` had this signal ignored, so that this program survives the terminal.
            if signal == Signal::SIGHUP && is_ignored(signal) {
                continue;
            }
            let mut heard = listen_to(signal)?;
            let sender = sender.clone();
            let last_request = last_request.clone();
            let stop = stop.clone();
            tokio::spawn(async move {
                while heard.recv().await.is_some() {
                    let is_hangup = signal == Signal::SIGHUP && had_terminal && has_lost_terminal().await;
                    if !is_hangup && locked(&stop.diversions).last().is_some_and(|handler| handler(signal)) {
                        continue;
                    }
                    let before = locked(&last_request).replace(Instant::now());
                    if before.is_none_or(|before| before.elapsed() > SAME_REQUEST) {
                        // Further signals that a closed terminal has caused are the same request.
                        sender.send_modify(|count| *count += u32::from(!is_hangup || *count == 0));
                    }
                }
            });
        }
        Ok(stop)
    }

    /// Like [`listen`](Self::listen), for a program that runs the user's commands. It never waits for its output, and
    /// passes Ctrl-C on to its caller.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen_as_wrapper() -> Result<Self, CommandError> {
        output::never_wait();
        let stop = Self::listen()?;
        interrupt::record().map_err(cannot_listen)?;
        Ok(stop)
    }

    /// Like [`listen`](Self::listen), for a program that runs until it is stopped. It never waits for its output, and ignores
    /// SIGUSR1 and SIGUSR2. SIGHUP asks for a reload, unless it comes from a closed terminal.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen_as_daemon() -> Result<(Self, ReloadSignal), CommandError> {
        output::never_wait();
        let stop = Self::listen()?;
        let diversion = stop.divert(|signal| RELOAD_SIGNALS.contains(&signal));
        Ok((stop, ReloadSignal { hangups: listen_to(Signal::SIGHUP)?, _diversion: diversion }))
    }

    /// Lets `handler` see each signal first. Only the latest diversion applies, and it must be dropped first.
    pub fn divert(&self, handler: impl Fn(Signal) -> bool + Send + 'static) -> SignalDiversion {
        locked(&self.diversions).push(Box::new(handler));
        SignalDiversion(self.diversions.clone())
    }

    /// True once this program was told to end.
    pub fn is_requested(&self) -> bool {
        *self.count.borrow() > 0
    }

    /// Completes when this program is told to end, or at once if that has happened before.
    pub async fn requested(&self) {
        self.requested_times(1).await;
    }

    /// Completes when this program is told to end for the second time, after which it waits for nothing more.
    pub async fn requested_twice(&self) {
        self.requested_times(2).await;
    }

    async fn requested_times(&self, times: u32) {
        let mut count = self.count.clone();
        if count.wait_for(|count| *count >= times).await.is_err() {
            std::future::pending().await // no signal can arrive any more
        }
    }

    /// Runs `work`. Fails if this program is told to end before `work` completes.
    pub async fn run_unless_stopped<T>(
        &self,
        doing: &str,
        work: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        tokio::select! {
            biased;
            done = work => done,
            () = self.requested() => Err(CommandError::ConditionFailed(format!("interrupted while {doing}"))),
        }
    }
}

fn listen_to(signal: Signal) -> Result<unix::Signal, CommandError> {
    unix::signal(SignalKind::from_raw(signal as libc::c_int)).map_err(cannot_listen)
}

fn cannot_listen(error: std::io::Error) -> CommandError {
    CommandError::Local(format!("cannot listen to signals: {error}"))
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while these locks are held.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

async fn has_lost_terminal() -> bool {
    // The kernel sends the signal first, and then takes the terminal away.
    tokio::time::sleep(SAME_REQUEST).await;
    !has_terminal()
}

/// True if this process was started with a signal ignored.
#[expect(unsafe_code, reason = "the standard library cannot read the action of a signal")]
pub fn is_ignored(signal: Signal) -> bool {
    // SAFETY: zeros are a valid `sigaction`, and without a new action the call only writes into this one.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal as libc::c_int, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}
