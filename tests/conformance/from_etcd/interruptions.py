#!/usr/bin/env python3
"""Interrupts `oarlock etcd follow` and `switch` at every step, kills members of both clusters, and changes users.

At most one side may take writes, a printed command must finish the move or go back, and no acknowledged write may be lost.
"""

import argparse
import contextlib
import functools
import itertools
import os
import random
import shlex
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cluster"))

from members import pause_process, wait_until

from from_etcd.json_client import JsonClient, RequestFailed
from from_etcd.sample_data import ROOT
from from_etcd.servers import ETCD_VERSIONS, exit_on_signals, restore_member
from from_etcd.watched_move import RunningCommand, WatchedMove, watched_move

SIGNALS = (signal.SIGINT, signal.SIGKILL)
SHORT_LEASE_SECONDS = 6
# Below etcd's limit for one request.
SMALL_QUOTA_BYTES = 1_400_000

# The progress lines of the commands.
IMPORT_STEPS = ("saving a snapshot", "reading ", "writing the keys", "waiting for Oarlock")
FOLLOW_STEPS = ("resumes the move", "following etcd from", "caught up")
CATCHING_UP = "catching up with etcd"
FREEZING = "to go back while etcd runs"
SEALED = "Oarlock has all of etcd's data"
STOPPING = "stopping etcd"
OPENING = "opening Oarlock"


@dataclass(frozen=True)
class Interruption:
    """A signal that is sent some seconds after a progress line."""

    step: str
    how: signal.Signals
    delay: float = 0

    def strike(self, command: RunningCommand) -> None:
        command.wait_for(self.step)
        time.sleep(self.delay)
        command.interrupt(self.how)


def interruptions(steps: Sequence[str], generator: random.Random) -> list[Interruption]:
    """Returns both signals at each step, and one of them 1 to 300 ms later."""
    at_once = [Interruption(step, how) for step, how in itertools.product(steps, SIGNALS)]
    return [Interruption(step, generator.choice(SIGNALS), 300 ** generator.random() / 1000) for step in steps] + at_once


def complete(move: WatchedMove, switch: RunningCommand) -> None:
    """Stops etcd when the switch asks for that."""
    switch.wait_for(SEALED)
    move.etcd.kill()
    switch.expect_success()


def interrupt_follow(move: WatchedMove, generator: random.Random) -> None:
    for interruption in interruptions(IMPORT_STEPS, generator):
        move.file.unlink(missing_ok=True)
        before = set(move.file.parent.iterdir())
        interruption.strike(move.follow())
        left = set(move.file.parent.iterdir()) - before - {move.file}
        assert interruption.how == signal.SIGKILL or not left, f"{interruption} has left {left}"
        move.check_only_etcd_writes()

    move.start_oarlock()
    for interruption in interruptions(FOLLOW_STEPS, generator):
        interruption.strike(move.follow())
        move.check_only_etcd_writes()

    # The switch catches up by itself, and both commands can be repeated after it.
    complete(move, move.start("switch"))
    move.start("switch").expect_success()
    move.follow().expect_success()


def interrupt_and_go_back(move: WatchedMove, generator: random.Random) -> None:
    follow = move.begin()
    for interruption in interruptions((CATCHING_UP, FREEZING, SEALED), generator):
        switch = move.start("switch")
        interruption.strike(switch)
        if SEALED in switch.output:
            move.check_neither_writes()
        # Without advice, the switch must not have frozen etcd.
        if (cancel := switch.advice("to go back")) and "etcd takes writes again" not in switch.output:
            move.spawn(cancel).expect_success()
        move.check_only_etcd_writes()

    # A cancelled switch must not open Oarlock, even if it notices nothing until etcd has gone.
    paused = move.start("switch")
    paused.wait_for(SEALED)
    move.start("switch", "--etcd-is-stopped").expect_failure("etcd still answers")
    pause_process(paused.process.pid)
    move.spawn(paused.advice("to go back")).expect_success()
    move.check_only_etcd_writes()
    move.etcd.kill()
    paused.process.send_signal(signal.SIGCONT)
    assert paused.wait() != 0, paused.output
    move.spawn(paused.advice("to finish once")).expect_failure("may lack etcd's last writes")

    move.etcd.start()
    move.check_only_etcd_writes()
    complete(move, move.start("switch"))
    follow.expect_success()


def interrupt_and_finish(step: str, move: WatchedMove, generator: random.Random) -> None:
    follow = move.begin()
    marker = move.folder / "stop-has-begun"
    stop_command = f"touch {shlex.quote(str(marker))} && kill -9 {' '.join(map(str, move.etcd.pids))}"
    switch = move.start("switch", "--stop-etcd", stop_command)
    Interruption(step, generator.choice(SIGNALS)).strike(switch)

    if marker.exists():
        move.etcd.kill()
        move.spawn(switch.advice("to finish once")).expect_success()
    else:
        move.spawn(switch.advice("to finish while")).expect_success()
    follow.expect_success()


def kill_members(move: WatchedMove, generator: random.Random) -> None:
    follow = move.begin()
    for cluster in (move.etcd, move.oarlock):
        # The commands talk to the first member, until it fails.
        cluster.kill(cluster.members[0], cluster.leader())
        cluster.start()
        move.check_only_etcd_writes()
    move.start("verify").expect_success()

    # Both leaders die while etcd is being frozen. The switch may fail, but then its advice must work.
    leaders = [move.etcd.leader(), move.oarlock.leader()]
    switch = move.start("switch")
    switch.wait_for(FREEZING)
    time.sleep(generator.uniform(0, 0.01))
    for leader in leaders:
        leader.kill()
    if not switch.prints(SEALED):
        switch = move.spawn(switch.advice("to finish while"))
    Interruption(SEALED, signal.SIGKILL).strike(switch)

    # The freeze and the seal outlast a crash of all members.
    for cluster in (move.etcd, move.oarlock):
        cluster.kill()
        cluster.start()
    move.check_neither_writes()

    # One member of etcd that still runs keeps Oarlock closed.
    switch = move.spawn(switch.advice("to finish while"))
    switch.wait_for(SEALED)
    move.etcd.kill(*move.etcd.members[:2])
    move.oarlock.kill(move.oarlock.leader())
    switch.wait_for("waiting until etcd's member n3")
    assert not move.oarlock_writer.writes
    complete(move, switch)
    follow.expect_success()
    move.oarlock.start()


def lose_oarlock(move: WatchedMove, _generator: random.Random) -> None:
    follow = move.begin()
    switch = move.start("switch", "--timeout=2s")
    switch.wait_for(FREEZING)
    move.oarlock.kill()
    if switch.prints(SEALED):
        switch.interrupt()

    # Only Oarlock knows whether it has opened, so no later command may disarm etcd without it.
    move.spawn(switch.advice("to go back")).expect_failure("knows whether it has opened")
    if "etcd takes writes again" in switch.output:
        move.check_only_etcd_writes()
    else:
        move.check_neither_writes()

    move.oarlock.start()
    move.start("cancel").expect_success()
    move.check_only_etcd_writes()
    complete(move, move.start("switch"))
    follow.expect_success()


def begin_again(move: WatchedMove) -> RunningCommand:
    move.check_only_etcd_writes()
    move.oarlock.kill()
    for member in move.oarlock.members:
        shutil.rmtree(member.data)
    move.file.unlink()
    return move.begin()


def change_users(move: WatchedMove, _generator: random.Random) -> None:
    follow = move.begin()
    move.etcd.etcdctl("user", "add", "late:first")
    follow.expect_failure("users or roles have changed")
    move.start("switch").expect_failure("users or roles have changed")

    # Users can change while etcd is frozen. The API of 3.4 does not show a new password.
    follow = begin_again(move)
    switch = move.start("switch")
    switch.wait_for(SEALED)
    JsonClient(move.etcd).call("auth/user/changepw", name="late", password="second")
    if move.etcd.version == "3.4":
        follow.wait_for("does not show that a password has changed")
        move.etcd.etcdctl("user", "grant-role", "late", "app")
    switch.expect_failure("users or roles have changed")
    follow.expect_failure("users or roles have changed")

    follow = begin_again(move)
    complete(move, move.start("switch"))
    follow.expect_success()
    JsonClient(move.oarlock).call("auth/authenticate", name="late", password="second")


def compact_meanwhile(move: WatchedMove, _generator: random.Random) -> None:
    move.begin().interrupt()
    client = JsonClient(move.etcd)
    client.put(b"/missed")
    client.call("kv/compaction", revision=client.put(b"/missed"), physical=True)
    move.follow().expect_failure("Begin again")
    move.start("switch", "--timeout=2s").expect_failure("Begin again")

    follow = begin_again(move)
    complete(move, move.start("switch"))
    follow.expect_success()


def hold_short_lease(move: WatchedMove, _generator: random.Random) -> None:
    holder = JsonClient(move.etcd)
    lease = int(holder.call("lease/grant", TTL=SHORT_LEASE_SECONDS)["ID"])
    holder.put(b"/held", lease=lease)

    def follow_for_longer() -> RunningCommand:
        move.begin()
        time.sleep(SHORT_LEASE_SECONDS + 1)
        switch = move.start("switch")
        switch.wait_for(SEALED)
        return switch

    # Only etcd sees the renewals, the last one while it is frozen.
    with ThreadPoolExecutor(1) as pool:
        sealing = pool.submit(follow_for_longer)
        while wait([sealing], timeout=0.5).not_done:
            holder.call("lease/keepalive", ID=str(lease))
    promised_until = time.monotonic() + SHORT_LEASE_SECONDS
    assert int(holder.call("lease/keepalive", ID=str(lease))["result"]["TTL"]) == SHORT_LEASE_SECONDS
    complete(move, sealing.result())
    move.oarlock.kill()
    move.oarlock.start()
    move.oarlock_writer.wait_for_write()

    observer = JsonClient(move.oarlock, ROOT)
    while "kvs" in observer.call("kv/range", key=b"/held"):
        assert time.monotonic() < promised_until + 30, "the lease does not expire"
        time.sleep(0.1)
    assert time.monotonic() >= promised_until, "the lease has ended before the time that etcd promised"


def change_user_after_kill(move: WatchedMove, _generator: random.Random) -> None:
    move.begin().interrupt()
    switch = move.start("switch")
    Interruption(SEALED, signal.SIGKILL).strike(switch)
    move.etcd.etcdctl("user", "add", "late:first")

    # Once a command has seen the change, the earlier seal must no longer open Oarlock.
    move.spawn(switch.advice("to finish while")).expect_failure("users or roles have changed")
    move.etcd.kill()
    assert move.spawn(switch.advice("to finish once")).wait() != 0, "Oarlock has opened with outdated users"

    move.etcd.start()
    move.spawn(switch.advice("to go back")).expect_success()
    begin_again(move)
    complete(move, move.start("switch"))


def restore_etcd_meanwhile(move: WatchedMove, _generator: random.Random) -> None:
    backup = move.folder / "backup.db"
    move.etcd.save(backup)
    move.check_only_etcd_writes()
    move.begin().interrupt()
    revision = JsonClient(move.etcd).revision()

    # The restored etcd has the same cluster id, and soon the same revisions and number of keys, but other keys.
    move.etcd.kill()
    shutil.rmtree(move.etcd.members[0].data)
    move.etcd.restore(backup)
    move.etcd_writer.writes.clear()
    move.etcd.start()
    client = JsonClient(move.etcd)
    while client.revision() <= revision:
        move.check_only_etcd_writes()

    follow = move.follow()
    assert not move.start("switch").prints(SEALED), "the switch accepts an etcd with another history"
    follow.interrupt()
    begin_again(move)
    complete(move, move.start("switch"))


def exceed_quota(move: WatchedMove, _generator: random.Random) -> None:
    member = move.etcd.members[0]
    member.flags = {**member.flags, "quota-backend-bytes": SMALL_QUOTA_BYTES}
    move.etcd.kill()
    move.etcd.start()
    client = JsonClient(move.etcd)
    client.put(b"/kept")
    move.begin().interrupt()
    switch = move.start("switch")
    switch.wait_for(SEALED)

    # This put raises the alarm NOSPACE. In 3.4 and 3.5, a first NOSPACE takes the place of CORRUPT, and allows deletions.
    with contextlib.suppress(RequestFailed):
        client.put(b"/large", bytes(SMALL_QUOTA_BYTES))
    time.sleep(0.5)
    with contextlib.suppress(RequestFailed):
        client.call("kv/deleterange", key=b"/kept")
    assert "kvs" in client.call("kv/range", key=b"/kept"), "the frozen etcd has deleted a key"
    complete(move, switch)


def disarm_half(move: WatchedMove, _generator: random.Random) -> None:
    move.begin().interrupt()
    Interruption(SEALED, signal.SIGKILL).strike(move.start("switch"))

    # Tools for defragmentation disarm only NOSPACE. In 3.4, that ends the effect of CORRUPT, too.
    client = JsonClient(move.etcd)
    for alarm in client.call("maintenance/alarm")["alarms"]:
        client.call("maintenance/alarm", action="DEACTIVATE", memberID=alarm["memberID"], alarm="NOSPACE")
    move.check_only_etcd_writes()

    move.start("switch").expect_failure("disarmed half of an earlier freeze")
    move.start("cancel").expect_success()
    complete(move, move.start("switch"))


def disarm_before_stop(move: WatchedMove, _generator: random.Random) -> None:
    move.begin().interrupt()
    held = move.folder / "held"
    os.mkfifo(held)
    switch = move.start("switch", "--stop-etcd", f"cat {shlex.quote(str(held))}")

    # The paused switch cannot ask etcd between the writes and the kill. Before the second write, etcd has reported the first.
    with held.open("w"):
        pause_process(switch.process.pid)
        move.etcd.etcdctl("alarm", "disarm")
        for _ in range(2):
            move.etcd_writer.wait_for_write()
        move.etcd.kill()
    switch.process.send_signal(signal.SIGCONT)
    switch.expect_failure("etcd has taken further writes")
    move.start("switch", "--etcd-is-stopped").expect_failure("Start etcd")

    # Only etcd's log shows a write that comes after the end of the switch.
    move.etcd.start()
    wal = f"--etcd-wal={move.etcd.wal_command()}"
    move.start("switch", "--etcd-wal=true").expect_failure("has not changed etcd")
    switch = move.start("switch", wal)
    Interruption(SEALED, signal.SIGKILL).strike(switch)
    move.etcd.etcdctl("alarm", "disarm")
    move.etcd_writer.wait_for_write()
    move.etcd.kill()
    move.spawn(switch.advice("to finish once")).expect_failure("somebody has disarmed")

    move.etcd.start()
    Interruption(SEALED, signal.SIGKILL).strike(move.start("switch", wal))
    move.etcd.kill()
    move.spawn(switch.advice("to finish once")).expect_success()


def grant_lease_again(move: WatchedMove, _generator: random.Random) -> None:
    client = JsonClient(move.etcd)
    for lease in (7, 8):
        client.call("lease/grant", ID=lease, TTL=1000)
    move.begin()

    # The switch has read all times to live when it holds the clients.
    held = move.folder / "held"
    os.mkfifo(held)
    switch = move.start("switch", "--route", f"route() {{ [ $1 != none ] || cat {shlex.quote(str(held))}; }}; route")
    with held.open("w"):
        for lease in (7, 8):
            client.call("lease/revoke", ID=lease)
        for lease in (7, 9):
            client.call("lease/grant", ID=lease, TTL=2000)
        client.put(b"/leased", lease=7)
    complete(move, switch)

    leases = JsonClient(move.oarlock, ROOT).leases()
    assert [leases.get(lease) for lease in (7, 8, 9)] == [2000, None, 2000], leases


def let_members_differ(move: WatchedMove, _generator: random.Random) -> None:
    snapshots = [move.folder / name for name in ("right.db", "wrong.db")]
    JsonClient(move.etcd).put(b"/disputed", b"the right value")
    move.etcd.save(snapshots[0])
    move.etcd.kill()
    move.etcd_writer.writes.clear()

    # The first member, from which the import reads, has another value at the same revision.
    snapshots[1].write_bytes(snapshots[0].read_bytes().replace(b"the right value", b"the wrong value"))
    for member in move.etcd.members:
        shutil.rmtree(member.data)
        restore_member(move.etcd.restore_tool, member, snapshots[member is move.etcd.members[0]], "--skip-hash-check")
    move.etcd.start()

    move.begin()
    for verb in ("verify", "switch"):
        move.start(verb).expect_failure("etcd's members differ")
    JsonClient(move.etcd).put(b"/disputed", b"settled")
    complete(move, move.start("switch"))


def name_learner_first(move: WatchedMove, _generator: random.Random) -> None:
    learner = move.etcd.members[0]
    listed = JsonClient(move.etcd).call("cluster/member/list")["members"]
    own_id = next(member["ID"] for member in listed if member["name"] == learner.name)
    voter = JsonClient(move.etcd)
    voter.member_index = 1

    # etcd changes its members only when all have been connected for five seconds.
    def change(path: str, **request: object) -> None:
        wait_until(lambda: voter.call(path, **request), path, retry_on=(RequestFailed,))

    change("cluster/member/remove", ID=own_id)
    move.etcd.kill(learner)
    shutil.rmtree(learner.data)
    change("cluster/member/add", peerURLs=[learner.peer_url], isLearner=True)
    learner.flags = {**learner.flags, "initial-cluster-state": "existing"}
    move.etcd.start()

    move.begin()
    move.start("verify").expect_success()
    complete(move, move.start("switch"))
    # Later checks read from the first member.
    move.etcd.members.reverse()


@dataclass(frozen=True)
class Scenario:
    # Ends with an open Oarlock.
    run: Callable[[WatchedMove, random.Random], None]
    # Number of members on each side.
    size: int = 1
    versions: Sequence[str] = ("3.4", "3.6")


SCENARIOS = {
    "follow": Scenario(interrupt_follow),
    "go-back": Scenario(interrupt_and_go_back, size=3),
    "finish-freezing": Scenario(functools.partial(interrupt_and_finish, FREEZING)),
    "finish-stopping": Scenario(functools.partial(interrupt_and_finish, STOPPING)),
    "finish-opening": Scenario(functools.partial(interrupt_and_finish, OPENING)),
    "kill-members": Scenario(kill_members, size=3),
    "lose-oarlock": Scenario(lose_oarlock, versions=["3.6"]),
    "change-users": Scenario(change_users),
    "change-user-after-kill": Scenario(change_user_after_kill, versions=["3.6"]),
    "compaction": Scenario(compact_meanwhile),
    "short-lease": Scenario(hold_short_lease, size=3, versions=["3.6"]),
    "restored-etcd": Scenario(restore_etcd_meanwhile, versions=["3.5"]),
    "quota": Scenario(exceed_quota, versions=["3.4", "3.5"]),
    "half-disarmed": Scenario(disarm_half, versions=["3.4"]),
    "disarmed-before-stop": Scenario(disarm_before_stop),
    "lease-granted-again": Scenario(grant_lease_again, versions=["3.7"]),
    "members-differ": Scenario(let_members_differ, size=3, versions=["3.7"]),
    "learner": Scenario(name_learner_first, size=3, versions=["3.6", "3.7"]),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlock and oarlockd")
    parser.add_argument("--version", action="append", choices=ETCD_VERSIONS, help="instead of each scenario's own versions")
    parser.add_argument("--only", action="append", choices=SCENARIOS, help="only this scenario")
    parser.add_argument("--seed", type=int, default=1, help="seed of the signals and their delays")
    arguments = parser.parse_args()
    exit_on_signals()

    for name in arguments.only or SCENARIOS:
        scenario = SCENARIOS[name]
        for version in arguments.version or scenario.versions:
            print(f"etcd {version}, {name}: ", end="", flush=True)
            began = time.monotonic()
            with watched_move(arguments.programs.resolve(), version, scenario.size) as move:
                scenario.run(move, random.Random(f"{arguments.seed} {version} {name}"))
                print(f"ok, {move.check_moved()} acknowledged writes, {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
