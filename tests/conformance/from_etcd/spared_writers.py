#!/usr/bin/env python3
"""Checks that a writer of etcd keeps half its rate during `follow`, `verify`, and the resumption of `follow` after a break.

etcd has a long history that was never compacted. It blocks writes while it reads that for a watch.
"""

import base64
import contextlib
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cluster"))

from members import Processes, wait_until

from from_etcd.balanced_move import STEP_TIMEOUT, argument_parser, report, work_folder
from from_etcd.servers import ENVIRONMENT, ETCD_VERSIONS, Etcd, Oarlock, run
from from_etcd.traffic import QUIET_WRITES, BackgroundWriter, JsonConnection, in_parallel

KEYS = 1000
VALUE = base64.b64encode(os.urandom(1000)).decode()


def put(etcd: JsonConnection, number: int) -> int:
    key = base64.b64encode(b"/key/%d" % (number % KEYS)).decode()
    return int(etcd.call("POST", "/v3/kv/put", {"key": key, "value": VALUE})["header"]["revision"])


@contextlib.contextmanager
def measured(step: str, writer: BackgroundWriter, shares: dict[str, float]) -> Iterator[None]:
    """Notes the writer's rate during the `with` block, as a share of its rate just before."""
    quiet_since = time.monotonic()
    writer.wait_for_writes(QUIET_WRITES)
    began = time.monotonic()
    yield
    ended = time.monotonic()

    writer.wait_for_writes()
    before = writer.rate(quiet_since, began)
    during = writer.rate(began, ended)
    slowest = max(write.duration for write in writer.acknowledged if write.time >= began)
    report(f"{step}: {ended - began:.0f} s; {during:.0f} puts a second instead of {before:.0f}; the slowest took {slowest:.2f} s")
    shares[step] = during / before


def measure(etcd: Etcd, oarlock: Oarlock, revisions: int, missed: int) -> dict[str, float]:
    def connect() -> JsonConnection:
        return JsonConnection(etcd.members[0].port)

    def wait_for_follow(name: str, text: str) -> None:
        wait_until(lambda: text in (oarlock.folder / f"{name}.log").read_text(), text, STEP_TIMEOUT, interval=0.25)

    in_parallel(put, connect, revisions)
    imported = oarlock.folder / "moved.oar"
    follow = oarlock.command("etcd", "follow", *etcd.source_flags(), "--to", imported)
    connection = connect()
    shares: dict[str, float] = {}
    with (
        Processes(logs=oarlock.folder, environment=ENVIRONMENT) as processes,
        BackgroundWriter(lambda number: put(connection, number)) as writer,
    ):
        with measured("follow", writer, shares):
            processes.spawn("follow", follow)
            wait_for_follow("follow", "waiting for Oarlock")
            oarlock.restore(imported, "--continue")
            oarlock.start()
            wait_for_follow("follow", "caught up")
        with measured("verify", writer, shares):
            run(oarlock.command("etcd", "verify", *etcd.source_flags()), STEP_TIMEOUT)

        processes.kill_all()
        in_parallel(put, connect, missed)
        with measured("follow after a break", writer, shares):
            processes.spawn("resume", follow)
            wait_for_follow("resume", "caught up")
        run(oarlock.command("etcd", "verify", *etcd.source_flags(), "--skip-history"), STEP_TIMEOUT)
    assert not writer.errors, f"writes have failed: {writer.errors[:3]}"
    return shares


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--revisions", type=int, default=150_000, metavar="N", help="before the move; default: %(default)s")
    parser.add_argument("--missed", type=int, default=50_000, metavar="N", help="during the break; default: %(default)s")
    parser.add_argument("--version", choices=ETCD_VERSIONS, default="3.6", help="of etcd; default: %(default)s")
    arguments = parser.parse_args()

    with (
        work_folder(arguments.logs) as folder,
        Etcd(arguments.version, folder / "etcd") as etcd,
        Oarlock(arguments.programs, folder / "oarlock") as oarlock,
    ):
        etcd.start()
        shares = measure(etcd, oarlock, arguments.revisions, arguments.missed)
    slowed = [step for step, share in shares.items() if share < 0.5]
    assert not slowed, f"the writer has lost more than half its rate during: {slowed}"
    report("ok: the writer has kept half its rate")


if __name__ == "__main__":
    main()
