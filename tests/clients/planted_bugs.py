#!/usr/bin/env python3
"""Tests the scenarios: plants one bug at a time in a copy of a client library, and expects a scenario to fail.

Takes the folder of the programs, and parts of the names of bugs. When a library changes, a bug's text may need to change.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from suite import CHECKOUT

COPIED = ("client/go", "client/python", "tests/clients/drivers")
SOURCES = {"go": "client/go/oarlock", "python": "client/python/src/oarlock"}


@dataclass(frozen=True)
class Edit:
    file: str
    old: str
    new: str
    # Removes a second protection, which would hide the bug.
    also: "Edit | None" = None


@dataclass(frozen=True)
class PlantedBug:
    name: str
    scenario: str
    go: Edit
    python: Edit


BUGS = [
    PlantedBug(
        "each attempt of a write has its own idempotency key",
        "writes::add_whose_response_is_lost",
        go=Edit(
            "write.go",
            "if call.write == nil || call.undecided {",
            "if call.write != nil { rand.Read(call.write.Idempotency.Key) }; if call.write == nil || call.undecided {",
        ),
        python=Edit("_call.py", "**fixed_options,", '**fixed_options, "idempotency": {"key": encode(os.urandom(16))},'),
    ),
    PlantedBug(
        "writes have no deadline",
        "writes::write_that_arrives_after_its_deadline",
        go=Edit("write.go", "if call.write == nil || call.undecided {", "if true {"),
        python=Edit("_attempts.py", "return self._not_after_ms", "return 0"),
    ),
    PlantedBug(
        "validity counts from the response",
        "losses::late_keep_alive_responses",
        go=Edit("keep_alive.go", "s.extendValidity(sent +", "s.extendValidity(bootTime() +"),
        python=Edit("_session.py", "sent + valid_for", "now() + valid_for"),
    ),
    PlantedBug(
        "no timer reports the end of validity",
        "losses::timer_reports_a_loss",
        go=Edit("session.go", "c.goroutines.Go(s.watchValidity)", ""),
        python=Edit("_session.py", 'start_thread("timer", self._report_losses)', ""),
    ),
    PlantedBug(
        "a lost hold comes back with the session's validity",
        "losses::unconfirmed_lock_is_lost_for_good",
        go=Edit("hold.go", "loss != nil {\n\t\t\treturn 0", "loss != nil && left <= 0 {\n\t\t\treturn 0"),
        python=Edit(
            "_holds.py",
            "self._state.valid_for()\n        return self._state.cause",
            "return None if self._state._session.valid_for() else self._state.cause",
        ),
    ),
    PlantedBug(
        "a grant reaches the program without validity",
        "waiting::grant_that_arrives_after_the_session_expired",
        go=Edit("lock.go", "if s.checkValidityLocked() {", "if true {"),
        python=Edit("_claims.py", " and claim.table.session.valid_for():", ":"),
    ),
    PlantedBug(
        "calls share a claim number",
        "waiting::two_threads_of_one_client",
        go=Edit("claims.go", "s.claims.lastNumber++", "s.claims.lastNumber = 1"),
        python=Edit("_claims.py", "next(self._numbers)", "1"),
    ),
    PlantedBug(
        "a claim with an unknown outcome is not abandoned",
        "waiting::claim_with_an_unknown_outcome",
        go=Edit("lock.go", "case err != nil:\n\t\ts.abandon(claim)", "case err != nil:"),
        python=Edit(
            "_claims.py",
            "self._last_failure = error\n",
            "self._last_failure = error; self._claim = None; claim and setattr(claim, 'is_being_removed', True)\n",
        ),
    ),
    PlantedBug(
        "a claim that the table lacks is not released",
        "giving_up::acquire_that_arrives_after_its_caller_gave_up",
        go=Edit("claims.go", "report.GetRequest(), unwanted: true}", "report.GetRequest()}"),
        python=Edit(
            "_claims.py", 'claim = self._claims[number] = _Claim(self, number, get_name(report, "name"), None)', "continue"
        ),
    ),
    PlantedBug(
        "first_answer_wins: a new client takes the cluster that answers first",
        "binding::tie_between_two_clusters",
        go=Edit("survey.go", "if k.binding.hasMajority(answers) {", "if true {"),
        python=Edit("_identity.py", "_MAJORITY_WAIT = 0.25", "_MAJORITY_WAIT = 0.0"),
    ),
    PlantedBug(
        "highest_timeline_wins: a later timeline attracts the client, whatever its origin",
        "binding::copies_at_given_endpoints",
        go=Edit("binding.go", "case seen.Origin == own.Origin && isLaterTimeline", "case isLaterTimeline"),
        python=Edit("_binding.py", "elif seen.origin == own.origin and seen.is_later_than", "elif seen.is_later_than"),
    ),
    PlantedBug(
        "discovered_trusted: the client follows a recovery at a discovered address",
        "binding::copies_attract_nobody_through_discovery",
        go=Edit("binding.go", "if !answer.isGiven || !seen.HasLeader {", "if !seen.HasLeader {"),
        python=Edit("_binding.py", "answer.is_given and seen.has_leader", "seen.has_leader"),
    ),
    PlantedBug(
        "replacement_refused: a fresh server at the given port locks the client out",
        "moves::unpinned_client_follows_a_fresh_server",
        go=Edit("binding.go", 'return b.pinnedLineage == "" && isGone', "return false && isGone"),
        python=Edit("_binding.py", "return self.pinned_lineage is None and is_gone", "return False and is_gone"),
    ),
    PlantedBug(
        "cache_survives_move: streams resume by revision in another cluster",
        "moves::views_read_again",
        go=Edit("connector.go", "c.epoch.Store(next)", "_ = next"),
        python=Edit("_identity.py", 'if change in ("recovery", "replacement"):', "if False:"),
    ),
    PlantedBug(
        "given_tried_last: the client tries all discovered addresses before the given one",
        "balancers::restart_of_the_balancer",
        go=Edit(
            "members.go",
            "} else if m.prefersGiven {",
            "} else if false {",
            also=Edit("survey.go", "if isInOutage {", "if isInOutage && false {"),
        ),
        python=Edit("_members.py", "if not was_reached and choice.endpoint not in self._given:", "if False:"),
    ),
    PlantedBug(
        "identity_checked_afterwards: calls name no expected cluster",
        "binding::member_refuses_a_call",
        go=Edit("link.go", 'if l.expectedCluster != "" {', "if false {"),
        python=Edit("_requests.py", "if attempt.expected_cluster else", "if False else"),
    ),
    PlantedBug(
        "shutdown does not wait for running work",
        "lifecycle::sigterm_repeats_no_work",
        go=Edit("shutdown.go", "isIdle := c.awaitDrained(", "isIdle := true || c.awaitDrained("),
        python=Edit("_shutdown.py", "while unfinished := runtime.unfinished_work():", "while unfinished := []:"),
    ),
]


def plant(copy: Path, driver: str, edit: Edit) -> None:
    for folder in COPIED:
        shutil.copytree(CHECKOUT / folder, copy / folder, dirs_exist_ok=True)
    for step in filter(None, (edit, edit.also)):
        file = copy / SOURCES[driver] / step.file
        text = file.read_text()
        if text.count(step.old) != 1:
            sys.exit(f"{SOURCES[driver]}/{step.file} must contain this exactly once: {step.old!r}")
        file.write_text(text.replace(step.old, step.new))


def first_error(programs: Path, copy: Path, driver: str, scenario: str) -> str | None:
    """Plays a scenario, and returns why it has failed."""
    runner = Path(__file__).with_name("run.py")
    options = [f"--driver={driver}", f"--checkout={copy}", "--place=direct"]
    command = [sys.executable, str(runner), str(programs), scenario, *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if not re.search(r"(?m)^(ok|FAILED) .*\]$", done.stdout):
        sys.exit(f"the scenario did not run:\n{done.stdout}{done.stderr}")
    return next((line for line in done.stdout.splitlines() if line.startswith("error: ")), None)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path)
    parser.add_argument("names", nargs="*", metavar="NAME")
    parser.add_argument("--driver", choices=SOURCES, help="default: both")
    arguments = parser.parse_intermixed_args()
    selected = [bug for bug in BUGS if not arguments.names or any(name in bug.name for name in arguments.names)]
    missed = 0
    with tempfile.TemporaryDirectory(prefix="oarlock-planted-") as folder:
        for bug in selected:
            for driver, edit in (("go", bug.go), ("python", bug.python)):
                if arguments.driver not in (None, driver):
                    continue
                plant(Path(folder), driver, edit)
                error = first_error(arguments.programs, Path(folder), driver, bug.scenario)
                missed += error is None
                print(f"{'caught' if error else 'NOT CAUGHT'} [{driver}] {bug.name}: {bug.scenario}\n    {error}", flush=True)
    return 1 if missed or not selected else 0


if __name__ == "__main__":
    sys.exit(main())
