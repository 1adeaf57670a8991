#!/usr/bin/env python3
"""Tests the commands that run a job, such as `oarlock lock`, with all pairs of command, job, event, output and user.

As root, it runs in namespaces of its own, in which the user `nobody` may become `daemon` with su and sudo. The machine's
settings stay as they are. Without root, it leaves out the jobs that change the user.
"""

import argparse
import os
import pwd
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.insert(0, str(HERE.parent / "cluster"))

from members import TIMEOUT, SteadyCluster
from wrapper_cases import (
    END_IN_OUTAGE,
    EXPIRY_IN_OUTAGE,
    FOLLOWERS,
    ITEM_EVENTS,
    JOBS,
    SURROUNDINGS,
    SWITCHING_JOBS,
    WrapperCase,
    all_pairs,
)
from wrapper_followers import check_follower
from wrapper_items import check_item
from wrapper_rules import WrapperCheck, reference_of
from wrapper_surroundings import check_end_in_outage, check_expiry_in_outage, check_surroundings
from wrapper_terminal import UserTerminal, WrapperTestbed

NAMESPACES = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
PRIVATE_SETTINGS = {
    # With `use_pty`, Debian's default, sudo gives its command a terminal and a session of its own.
    "/etc/sudoers": "Defaults use_pty, !fqdn, !syslog, !pam_session\nroot,nobody ALL=(daemon) NOPASSWD: ALL\n",
    # su lets a user choose the shell only if the account's own shell is listed here.
    "/etc/shells": "/bin/sh\n/bin/bash\n/usr/sbin/nologin\n",
    "/etc/pam.d/su": "auth requisite pam_succeed_if.so quiet user = daemon\nauth required pam_permit.so\n"
    "account required pam_permit.so\nsession required pam_permit.so\n",
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="folder with oarlock and oarlockd")
    parser.add_argument("--oarlock", type=Path, help="another oarlock to test, such as that of an earlier release")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="decides how the pairs are combined")
    parser.add_argument("--sample", type=int, help="run only so many cases")
    parser.add_argument("--only", default="", help="run only the cases whose names match this regular expression")
    parser.add_argument("--jobs", type=int, default=8, help="number of cases that run at the same time")
    parser.add_argument("--timeout", type=float, default=TIMEOUT, help="seconds after which a wait fails")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def install(oarlock: Path, folder: Path) -> None:
    """Copies the programs to where every user can run them."""
    folder.chmod(0o755)
    shutil.copy(HERE / "wrapped_job.py", folder)
    libraries = subprocess.run(["ldd", oarlock], capture_output=True, text=True, check=False).stdout
    program = oarlock.read_bytes()
    # A build with the downloaded RocksDB contains that library's path, which may be in a private home directory.
    for library in re.findall(r"/\S*rocksdb\S*", libraries):
        shutil.copy(library, folder)
        program = program.replace(library.encode(), Path(library).name.encode().ljust(len(library.encode()), b"\0"))
    (folder / "oarlock").write_bytes(program)
    (folder / "oarlock").chmod(0o755)


def allow_switching_users(folder: Path) -> None:
    """Covers the settings of su and sudo, in this mount namespace."""
    for path, text in PRIVATE_SETTINGS.items():
        private = folder / f"private-{Path(path).name}"
        private.write_text(text)
        private.chmod(0o444)
        subprocess.run(["mount", "--bind", private, path], check=True)


def play(testbed: WrapperTestbed, case: WrapperCase, reference: Callable[[WrapperCase], int | None]) -> bool:
    with UserTerminal(testbed, case.user) as terminal:
        try:
            if case.command in FOLLOWERS:
                check_follower(terminal, case)
            elif case.event in SURROUNDINGS:
                check_surroundings(terminal, case)
            elif case.event == END_IN_OUTAGE:
                check_end_in_outage(terminal, case, testbed.programs)
            elif case.event == EXPIRY_IN_OUTAGE:
                check_expiry_in_outage(terminal, case, testbed.programs)
            elif case.event in ITEM_EVENTS:
                check_item(terminal, case)
            else:
                WrapperCheck(terminal, case, reference).run()
        except (AssertionError, OSError, ValueError) as error:
            details = f"notes: {terminal.read('notes').splitlines()}\n{terminal.messages()[-1500:]}"
            print(f"FAILED {case}: {error}\n    " + "\n    ".join(details.splitlines()), flush=True)
            return False
    print(f"passed {case}", flush=True)
    return True


def main() -> int:
    arguments = parse_arguments()
    if os.getuid() == 0 and not arguments.isolated and subprocess.run([*NAMESPACES, "true"], check=False).returncode == 0:
        # The shell is the namespace's first process, and reaps its orphans.
        os.execvp(NAMESPACES[0], [*NAMESPACES, "sh", "-c", '"$@"; exit $?', "sh", sys.executable, *sys.argv, "--isolated"])

    users = ["root", "nobody"] if arguments.isolated else [pwd.getpwuid(os.getuid()).pw_name]
    jobs = [job for job in JOBS if arguments.isolated or job not in SWITCHING_JOBS]
    if not arguments.isolated:
        print("without root and namespaces, the jobs with su, runuser and sudo are left out")
    cases = [case for case in all_pairs(arguments.seed, jobs, users) if re.search(arguments.only, str(case))]
    cases = cases[: arguments.sample]

    with tempfile.TemporaryDirectory(prefix="oarlock-wrappers-") as name, SteadyCluster(arguments.programs, 1) as cluster:
        folder = Path(name).resolve()
        install(arguments.oarlock or arguments.programs / "oarlock", folder)
        if arguments.isolated:
            allow_switching_users(folder)
        environment = {
            "PATH": f"{folder}:/usr/sbin:/usr/bin:/sbin:/bin",
            "LD_LIBRARY_PATH": str(folder),
            "SHELL": "/bin/sh",
            "TERM": "dumb",
            "HISTFILE": os.devnull,
            "OARLOCK_CONFIG": os.devnull,
            "OARLOCK_ENDPOINTS": cluster.members["n1"].url,
        }
        testbed = WrapperTestbed(folder, arguments.programs, environment, arguments.timeout)
        reference = reference_of(testbed)
        with ThreadPoolExecutor(arguments.jobs) as pool:
            results = list(pool.map(lambda case: play(testbed, case, reference), cases))

    print(f"wrappers with --seed {arguments.seed}: {results.count(True)} of {len(results)} cases hold the rules")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
