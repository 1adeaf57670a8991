"""Checks rule 4 for the commands that follow the cluster without a job, and that signals for reloading do not end them."""

import contextlib
import os
import signal
from collections.abc import Callable

from wrapper_cases import WrapperCase
from wrapper_rules import require
from wrapper_terminal import UserTerminal, process_state


def render(terminal: UserTerminal, call: Callable[[str], None], step: int) -> Callable[[], object]:
    terminal.testbed.oarlock(f"put /{terminal.name} {step}")
    if step == 1:
        terminal.write("template", f'{{{{ key("/{terminal.name}") }}}}')
        call("render template --to rendered --reload 'cp rendered reloaded'")
    return lambda: terminal.read("reloaded").strip() == str(step)


def agent(terminal: UserTerminal, call: Callable[[str], None], step: int) -> Callable[[], object]:
    service = f'[[service]]\nname = "{terminal.name}"\ninstance = "i"\naddress = "127.0.0.1"\nport = {step}\n'
    terminal.write("agent.toml", f'drain = "0s"\n{service}')
    if step == 1:
        call("agent --config agent.toml")
    elif step == 3:
        os.kill(int(terminal.read("called.pid")), signal.SIGHUP)
    return lambda: f"127.0.0.1:{step}" in terminal.testbed.oarlock(f"service resolve {terminal.name}")


def pool_member(terminal: UserTerminal, call: Callable[[str], None], step: int) -> Callable[[], object]:
    oarlock = terminal.testbed.oarlock
    if step == 1:
        oarlock(f"pool create {terminal.name}")
        call(f"pool join {terminal.name} --instance i --ttl 2m")
    oarlock(f"pool add {terminal.name} shard-{step}")
    return lambda: f'"shards":{step}' in oarlock(f"pool status {terminal.name} -o json")


def archiver(terminal: UserTerminal, call: Callable[[str], None], step: int) -> Callable[[], object]:
    if step == 1:
        call("archive run --to archive")

    def size() -> int:
        with contextlib.suppress(FileNotFoundError):
            return sum(file.stat().st_size for file in (terminal.folder / "archive").rglob("*") if file.is_file())
        return 0

    def has_grown() -> bool:
        terminal.testbed.oarlock(f"put /{terminal.name} {step}")
        return size() > before

    before = size()
    return has_grown


# Each function causes work, and returns a condition that holds when it is done. In step 1, it starts the command.
WORK = {"render": render, "agent": agent, "pool join without a command": pool_member, "archive run": archiver}


def check_follower(terminal: UserTerminal, case: WrapperCase) -> None:
    process = 0

    def call(words: str) -> None:
        nonlocal process
        process = terminal.call(f"oarlock --timeout 1m {words}", case.output)

    def wait_for(is_done: Callable[[], object]) -> None:
        def is_done_while_running() -> bool:
            require(process_state(process), 4, f"it has ended with {terminal.read('status').strip()}")
            return bool(is_done())

        terminal.wait(is_done_while_running, "rule 4: its work")

    wait_for(WORK[case.command](terminal, call, 1))
    is_done = WORK[case.command](terminal, call, 2)
    if not case.command.startswith("pool"):
        for number in [signal.SIGUSR1, signal.SIGUSR2, signal.SIGHUP]:
            os.kill(process, number)
    wait_for(is_done)
    wait_for(WORK[case.command](terminal, call, 3))

    with contextlib.suppress(ProcessLookupError):
        os.kill(process, signal.SIGTERM)
    require(terminal.status() == 0, 4, f"its exit code is {terminal.status()}")
