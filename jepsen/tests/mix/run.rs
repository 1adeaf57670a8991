//! Starts `oarlock-jepsen run`, and judges its history with and without damages.

use crate::damages::HistoryDamage;
use oarlock_faults::check::{CheckVerdict, Judgement};
use oarlock_faults::history::History;
use oarlock_faults::{disk, net};
use oarlock_jepsen::nemesis::{Requirement, any_needs};
use oarlock_jepsen::run::judge;
use oarlock_jepsen::workload;
use oarlock_test_cluster::{binary, previous};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::TempDir;

/// Flags with the values that a run has unless it sets them itself.
const DEFAULT_FLAGS: [[&str; 2]; 4] =
    [["--server", "oarlock"], ["--time", "12s"], ["--fault-lasts", "2s"], ["--fault-pause", "2s"]];

/// A workload with faults, and the damages that its history gets afterwards.
pub(crate) struct MixedRun {
    workload: &'static str,
    nemesis: &'static str,
    flags: &'static str,
    pub(crate) damages: &'static [HistoryDamage],
}

/// A run whose program has not been waited for.
pub(crate) struct StartedRun {
    program: Child,
    store: Store,
}

/// Result of a run.
pub(crate) struct FinishedRun {
    pub(crate) code: Option<i32>,
    pub(crate) output: String,
    pub(crate) history: History,
    _store: Store,
}

/// Directory of a run. It is kept if the test fails.
struct Store(TempDir);

impl Drop for Store {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("the run is kept in {}", self.0.path().display());
        }
    }
}

/// Makes these runs at the same time. Each must pass, and must fail with each of its damages.
pub(crate) fn keep_their_promises(runs: &[MixedRun]) {
    let started: Vec<_> = runs.iter().filter_map(|run| Some((run, run.start()?))).collect();
    // No program may be left running when an assertion fails.
    let finished: Vec<_> = started.into_iter().map(|(run, started)| (run, started.finish())).collect();
    for (run, finished) in finished {
        assert_eq!(finished.code, Some(0), "{}", finished.output);
        run.damages.iter().for_each(|damage| finished.assert_found(damage));
    }
}

impl MixedRun {
    pub(crate) const fn of(workload: &'static str, nemesis: &'static str) -> Self {
        Self { workload, nemesis, flags: "", damages: &[] }
    }

    pub(crate) const fn with_flags(self, flags: &'static str) -> Self {
        Self { flags, ..self }
    }

    pub(crate) const fn with_damages(self, damages: &'static [HistoryDamage]) -> Self {
        Self { damages, ..self }
    }

    /// Starts the run with a new seed. Returns `None` if it is skipped.
    pub(crate) fn start(&self) -> Option<StartedRun> {
        if let Some((requirement, reason)) = self.lacking() {
            oarlock_skip::skip(requirement, reason);
            return None;
        }
        let Self { workload, nemesis, flags, .. } = self;
        let seed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        // Written directly, because the test harness hides the output of passing tests. A seed is part of a bug report.
        let told = writeln!(std::io::stderr(), "oarlock-jepsen: {workload} with {nemesis}, seed {seed}");
        told.expect("standard error is open");

        let store =
            tempfile::Builder::new().prefix("oarlock-jepsen-").tempdir().expect("a temporary directory");
        let mut command = Command::new(binary("oarlock-jepsen"));
        command.args(["run", "--workload", workload, "--nemesis", nemesis, "--seed", &seed.to_string()]);
        command.args(DEFAULT_FLAGS.iter().filter(|[flag, _]| !flags.contains(flag)).flatten());
        command.args(flags.split_whitespace()).arg("--store").arg(store.path());
        if self.needs(Requirement::OldProgram) {
            command.arg("--old-oarlockd").arg(previous());
        }

        let output = File::create(store.path().join("output")).expect("the directory is writable");
        command.stdout(output.try_clone().expect("a second descriptor")).stderr(output);
        let program = command.spawn().expect("the program of this crate can be started");
        Some(StartedRun { program, store: Store(store) })
    }

    fn needs(&self, requirement: Requirement) -> bool {
        let faults: Vec<String> = self.nemesis.split(',').map(str::to_owned).collect();
        any_needs(&faults, requirement)
    }

    /// Returns the requirement that this machine does not meet, with the reason.
    fn lacking(&self) -> Option<(&'static str, String)> {
        if self.needs(Requirement::Disks)
            && let Err(lacking) = disk::probe()
        {
            return Some(("fuse", lacking.to_string()));
        }
        if self.needs(Requirement::Packets)
            && let Err(lacking) = net::probe()
        {
            return Some(("namespaces", lacking.to_string()));
        }
        Some(("databases", workload::by_name(self.workload)?.lacking()?))
    }
}

impl StartedRun {
    /// Returns the process id of `oarlock-jepsen`.
    pub(crate) fn id(&self) -> u32 {
        self.program.id()
    }

    /// Returns the file of the history, which exists as soon as the servers serve.
    pub(crate) fn history_file(&self) -> Option<PathBuf> {
        let entries = fs::read_dir(self.store.0.path()).expect("the directory exists").flatten();
        entries.map(|entry| entry.path().join("history.jsonl")).find(|file| file.is_file())
    }

    /// Waits for the end of the run.
    pub(crate) fn finish(mut self) -> FinishedRun {
        let code = self.program.wait().expect("it is our child").code();
        let output = fs::read_to_string(self.store.0.path().join("output")).expect("it was created");
        let file = self.history_file().unwrap_or_else(|| panic!("the run has no history: {output}"));
        let history = History::read(&file).unwrap_or_else(|error| panic!("{error}: {output}"));
        FinishedRun { code, output, history, _store: self.store }
    }
}

impl FinishedRun {
    /// Returns the verdict of one check on the undamaged history.
    pub(crate) fn verdict(&self, check: &str) -> CheckVerdict {
        judge(&self.history, &[check.to_owned()]).expect("the check exists").0.remove(0)
    }

    /// Asserts that exactly the checks that the damage names object to the damaged history.
    fn assert_found(&self, damage: &HistoryDamage) {
        let HistoryDamage { what, found_by, apply } = damage;
        let mut history = self.history.clone();
        assert!(apply(&mut history).is_some(), "the history has no record for this damage: {what}");

        // `activity` says that a run proves nothing. Any other check that cannot decide has not found the damage.
        let verdicts = judge(&history, &[]).expect("the workload exists");
        let objects = |verdict: &&CheckVerdict| match verdict.judgement {
            Judgement::Valid => false,
            Judgement::Unknown => verdict.check == "activity",
            Judgement::Invalid => true,
        };
        let objecting: BTreeSet<&str> =
            verdicts.0.iter().filter(objects).map(|verdict| &*verdict.check).collect();
        assert_eq!(objecting, found_by.iter().copied().collect(), "{what}:\n{verdicts}");
    }
}
