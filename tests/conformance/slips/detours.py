"""Slips that take several commands, in place of the line `oarlock etcd switch`."""

import contextlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from from_etcd.json_client import JsonClient, RequestFailed
from members import wait_until

from slips.desk import TypedCommand
from slips.procedures import MEMBERS, NAMED_COUNTS, MoveFromEtcd, Procedure

# Below etcd's limit for one request.
LARGE_VALUE_BYTES = 1_400_000


@dataclass(frozen=True)
class Detour:
    # Takes the procedure and its last line, and returns the last command.
    walk: Callable[[Any, str], TypedCommand]
    must_move: bool = False
    named_counts: Sequence[int] = NAMED_COUNTS


def interrupt_after_seal(move: MoveFromEtcd, line: str) -> str:
    """Returns the printed command that finishes the switch once etcd has stopped."""
    switch = move.desk.start(line.replace("--stop-etcd ./stop-etcd", ""))
    switch.wait(unless=lambda: "stop all members of etcd now" in switch.output)
    assert switch.code is None, "the switch has ended before the seal"
    move.desk.close_terminals()
    return str(re.findall("to finish once.*?: (.*)", switch.output)[0])


def stop_one_member(move: MoveFromEtcd, line: str) -> TypedCommand:
    interrupt_after_seal(move, line)
    stopped = move.named(move.etcd.members)[0]
    move.etcd.kill(stopped)

    move.etcd.etcdctl("alarm", "disarm", member=move.etcd.leader())
    move.source_writer.wait_for_write()
    return move.desk.run(f"{line} --etcd-is-stopped")


def fail_twice(move: MoveFromEtcd, line: str) -> TypedCommand:
    for _ in range(2):
        assert "etcd takes writes again" in move.desk.run(line.replace("./route", "false")).output
    finish = interrupt_after_seal(move, line)
    move.etcd.kill()
    return move.desk.run(finish)


def fail_when_resumed(move: MoveFromEtcd, line: str) -> TypedCommand:
    finish = interrupt_after_seal(move, line)
    assert "etcd may still be frozen" in move.desk.run(line.replace("./route", "false")).output
    move.etcd.kill()
    return move.desk.run(finish)


def roll_log_over(move: MoveFromEtcd, line: str) -> TypedCommand:
    finish = interrupt_after_seal(move, line)
    client = JsonClient(move.etcd)

    # A frozen etcd logs the puts that it refuses.
    def has_rolled_over() -> bool:
        with contextlib.suppress(RequestFailed):
            client.put(b"/large", bytes(LARGE_VALUE_BYTES))
        return all(len(list(member.data.glob("member/wal/*.wal"))) > 1 for member in move.etcd.members)

    wait_until(has_rolled_over, "a second file of etcd's log", 180)
    move.etcd.kill()
    return move.desk.run(finish)


DETOURS: Mapping[type[Procedure], Mapping[str, Detour]] = {
    MoveFromEtcd: {
        "one member stops, and the others are disarmed": Detour(stop_one_member),
        "two switches fail, and the third is interrupted": Detour(fail_twice, must_move=True),
        "an interrupted switch fails when it is resumed": Detour(fail_when_resumed, must_move=True),
        "etcd's log rolls over": Detour(roll_log_over, must_move=True, named_counts=[MEMBERS]),
    }
}
