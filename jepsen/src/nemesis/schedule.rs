//! Runs the faults of a run according to a random schedule.

use super::{Fault, FaultEnvironment, FaultKind, SimultaneousFaults, by_name};
use rand::Rng;
use rand::seq::SliceRandom;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum number of attempts at a fault that has not struck yet. A healthy fault can miss: a follower may not sync in
/// that time, or a loss of 2 % may spare every packet. The n-th attempt lasts n times as long as the first.
const ATTEMPTS_MAX: u32 = 8;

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

    /// Runs one fault after the other until `end`, and after that those that have not struck yet. At `end`, a fault
    /// that has struck before is cut short; [`FaultEnvironment::heal`] undoes what remains of it.
    pub async fn run(self, environment: &mut FaultEnvironment, end: Instant) {
        // Faults that have not struck yet, with the number of attempts so far.
        let mut missing: BTreeMap<&String, u32> = self.names.iter().map(|name| (name, 0)).collect();
        let mut order: Vec<&String> = Vec::new();
        while !missing.is_empty() || Instant::now() < end {
            let until = if missing.is_empty() { end } else { Instant::now() + self.rhythm.pause * 2 };
            sleep(environment, self.rhythm.pause, until).await;
            if self.names.is_empty() || (missing.is_empty() && Instant::now() >= end) {
                continue;
            }

            if order.is_empty() {
                order = self
                    .names
                    .iter()
                    .filter(|name| missing.is_empty() || missing.contains_key(name))
                    .collect();
                order.shuffle(&mut environment.chance);
            }
            let Some(name) = order.pop() else { continue };

            self.now.send_replace(name.clone());
            if let Some(attempts) = missing.get_mut(name) {
                *attempts += 1;
                let has_struck = self.strike(name, environment, self.rhythm.lasts * *attempts, None).await;
                // After the last attempt, the check `activity` reports the fault.
                if has_struck || *attempts == ATTEMPTS_MAX {
                    missing.remove(name);
                }
            } else {
                self.strike(name, environment, self.rhythm.lasts, Some(end)).await;
            }
            self.now.send_replace(String::new());
        }
    }

    /// Runs one fault for a random time with the mean `lasts`. Returns whether it was possible, and had an effect.
    async fn strike(
        &self,
        name: &str,
        environment: &mut FaultEnvironment,
        lasts: Duration,
        cut_short: Option<Instant>,
    ) -> bool {
        let Some(mut fault) = make(name) else { return false };
        environment.journal.fault_begins(name);
        let mut has_struck = false;
        match fault.begin(environment).await {
            Ok(what) => {
                let earliest = Instant::now() + fault.minimum_duration();
                let latest = Instant::now() + lasts * 2;
                sleep(environment, lasts, cut_short.unwrap_or(latest)).await;
                tokio::time::sleep_until(cut_short.map_or(earliest, |end| end.min(earliest))).await;

                let gone = environment.note_exits(fault.ends_servers());
                let effect = fault.end(environment).await;
                has_struck = effect.has_struck();
                environment.journal.fault_ends(name, what, json!(effect));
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
        has_struck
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
