//! Runs the faults of a run according to a random schedule.

use super::{Fault, FaultEnvironment, FaultKind, SimultaneousFaults, by_name};
use rand::Rng;
use rand::seq::SliceRandom;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Mean durations of faults and of the pauses between them.
#[derive(Clone, Copy, Debug)]
pub struct FaultTiming {
    /// Mean duration of a fault.
    pub lasts: Duration,
    /// Mean pause between two faults.
    pub pause: Duration,
}

/// Schedule of faults that follow one another.
pub struct Nemesis {
    /// Names of faults. A name with `+` joins several simultaneous faults.
    names: Vec<String>,
    rhythm: FaultTiming,
    /// Name of the current fault, for the progress display.
    now: watch::Sender<String>,
}

impl Nemesis {
    /// Creates a schedule of these faults.
    ///
    /// # Errors
    /// If there is no fault with one of these names.
    pub fn new(names: Vec<String>, rhythm: FaultTiming) -> Result<Self, String> {
        for name in names.iter().flat_map(|name| name.split('+')) {
            if by_name(name).is_none() {
                return Err(format!("there is no fault {name}; `oarlock-jepsen list` names all"));
            }
        }
        Ok(Self { names, rhythm, now: watch::Sender::new(String::new()) })
    }

    /// Returns the name of the current fault; empty if there is none.
    pub fn now(&self) -> watch::Receiver<String> {
        self.now.subscribe()
    }

    /// Runs one fault after the other until `end`, and after that those that have not run yet. At `end`, the current
    /// fault is cut short; [`FaultEnvironment::heal`] undoes what remains of it.
    pub async fn run(self, environment: &mut FaultEnvironment, end: Instant) {
        let mut missing: Vec<&String> = self.names.iter().collect();
        let mut order: Vec<&String> = Vec::new();
        // A fault that is not possible now may be possible later, or never.
        let mut attempts_left = self.names.len() * 4;
        loop {
            let is_late = Instant::now() >= end;
            if is_late && (missing.is_empty() || attempts_left == 0) {
                return;
            }
            let until = if missing.is_empty() { end } else { Instant::now() + self.rhythm.pause * 2 };
            sleep(environment, self.rhythm.pause, until).await;
            if self.names.is_empty() || (missing.is_empty() && Instant::now() >= end) {
                continue;
            }
            if order.is_empty() {
                order = if missing.is_empty() { self.names.iter().collect() } else { missing.clone() };
                order.shuffle(&mut environment.chance);
            }
            let Some(name) = order.pop() else { continue };
            self.now.send_replace(name.clone());
            let cut_short = if missing.contains(&name) { None } else { Some(end) };
            if self.strike(name, environment, cut_short).await {
                missing.retain(|other| *other != name);
            }
            attempts_left = attempts_left.saturating_sub(1);
            self.now.send_replace(String::new());
        }
    }

    /// Runs one fault. Returns whether it was possible.
    async fn strike(
        &self,
        name: &str,
        environment: &mut FaultEnvironment,
        cut_short: Option<Instant>,
    ) -> bool {
        let Some(mut fault) = make(name) else { return false };
        environment.journal.fault_begins(name);
        let begun = fault.begin(environment).await;
        let made = begun.is_ok();
        match begun {
            Ok(what) => {
                let earliest = Instant::now() + fault.minimum_duration();
                let latest = Instant::now() + self.rhythm.lasts * 2;
                sleep(environment, self.rhythm.lasts, cut_short.unwrap_or(latest)).await;
                tokio::time::sleep_until(cut_short.map_or(earliest, |end| end.min(earliest))).await;
                let gone = environment.note_exits(fault.ends_servers());
                let effect = fault.end(environment).await;
                environment.journal.fault_ends(name, what, effect);
                for number in gone {
                    if environment.cluster.members().contains(&number)
                        && environment.cluster.nodes[number].pid().is_none()
                    {
                        environment.start(number);
                    }
                }
            }
            Err(why) => environment.journal.fault_skipped(name, &why),
        }
        environment.note_exits(false);
        made
    }
}

fn make(name: &str) -> Option<Box<dyn Fault>> {
    let mut faults: Vec<Box<dyn Fault>> = name
        .split('+')
        .map(|name| by_name(name).map(|FaultKind { make, .. }| make()))
        .collect::<Option<_>>()?;
    if faults.len() == 1 { faults.pop() } else { Some(Box::new(SimultaneousFaults(faults))) }
}

/// Sleeps for a random time with this mean, but not beyond `end`.
async fn sleep(environment: &mut FaultEnvironment, mean: Duration, end: Instant) {
    let time = mean.mul_f64(environment.chance.random_range(0.3..1.7));
    tokio::time::sleep_until((Instant::now() + time).min(end)).await;
}
