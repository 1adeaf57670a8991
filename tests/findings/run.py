#!/usr/bin/env python3
"""Causes every finding on a real cluster, and checks that doctor, the console's first page and the alert name it in
time, and fall silent when it is mended.

Everything runs in namespaces of its own, so the scenarios can mount small disks and use any port, and no process
outlives the run. No root is needed.
"""

import argparse
import concurrent.futures
import os
import shutil
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

sys.dont_write_bytecode = True

from scenarios import SCENARIOS
from stage import OTHER_ADDRESS, Stage, known_codes

INSIDE = "FINDINGS_IN_NAMESPACES"


def enter_namespaces():
    if INSIDE not in os.environ:
        flags = ["--map-root-user", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        os.execvpe("unshare", ["unshare", *flags, sys.executable, *sys.argv], {**os.environ, INSIDE: "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "add", OTHER_ADDRESS, "dev", "lo"], check=True)
    # libfaketime and PostgreSQL leave shared memory behind when they are killed.
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/dev/shm"], check=True)


def play(scenario, options):
    """Runs a scenario, prints its report, and returns true if it has passed."""
    folder = Path(tempfile.mkdtemp(prefix=f"oarlock-findings-{scenario.__name__}-"))
    stage, failure = Stage(folder, options), None
    try:
        scenario(stage)
    except Exception:
        failure = traceback.format_exc()
    finally:
        stage.close()
    if failure:
        stage.report.append(f"FAILED: {' '.join(scenario.names)}; logs are in {folder}\n{failure}")
    else:
        shutil.rmtree(folder)
    print("\n".join(stage.report), flush=True)
    return not failure


def main():
    names = [name for scenario in SCENARIOS for name in scenario.names]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=lambda path: Path(path).resolve(), help="folder with oarlockd and oarlock")
    parser.add_argument("names", nargs="*", help="findings to cause, or `dashboard`; all by default")
    parser.add_argument("--jobs", type=int, default=3, help="scenarios that run at the same time")
    parser.add_argument("--within", type=float, default=15, help="seconds in which a finding must be named")
    options = parser.parse_intermixed_args()
    if missing := set(known_codes()) - set(names):
        parser.error(f"no scenario causes {', '.join(sorted(missing))}")
    if unknown := set(options.names) - set(names):
        parser.error(f"unknown: {', '.join(sorted(unknown))}; choose from {', '.join(names)}")
    enter_namespaces()
    chosen = [scenario for scenario in SCENARIOS if not options.names or set(scenario.names) & set(options.names)]
    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        passed = list(pool.map(lambda scenario: play(scenario, options), chosen))
    print(f"{sum(passed)} of {len(passed)} scenarios passed")
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
