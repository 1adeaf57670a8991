"""Cases in which `oarlock queue run` must neither lose its item nor have it done twice."""

import json

from members import SteadyCluster
from wrapper_cases import FINISH_IN_DRAIN, GIVE_UP_AFTER_DRAIN, PENDING_RESULT, WrapperCase
from wrapper_rules import JobRun
from wrapper_terminal import UserTerminal

# Runs `./job`, and exits with 0 whether that has finished or was stopped.
COMMAND = "sh -c 'trap \"exit 0\" INT TERM; ./job; exit 0'"


def check_item(terminal: UserTerminal, case: WrapperCase) -> None:
    if case.event == PENDING_RESULT:
        check_pending_result(terminal, case)
        return
    terminal.testbed.oarlock(f"queue put {terminal.name} x")
    drain = "100ms" if case.event == GIVE_UP_AFTER_DRAIN else "1h"
    line = f"oarlock queue run {terminal.name} --count 0 --timeout 1m --ttl 2m --drain {drain} -- {COMMAND}"
    is_for_wrapper = case.event in [FINISH_IN_DRAIN, GIVE_UP_AFTER_DRAIN]
    event = "SIGTERM to the wrapper" if is_for_wrapper else case.event.removeprefix("exit code 0 for ")
    run = JobRun(terminal, case._replace(event=event), line)

    run.cause_event()
    if case.event == FINISH_IN_DRAIN:
        terminal.testbed.oarlock(f"queue put {terminal.name} y")
        terminal.wait(lambda: "to finish" in terminal.messages(), "the start of the drain")
        run.finish()
    terminal.status()

    items = [json.loads(item) for item in terminal.testbed.oarlock(f"queue ls {terminal.name} -o json").splitlines()]
    left = [(item["payload"], item["attempts"], item["claimed"]) for item in items]
    assert left == [("y" if case.event == FINISH_IN_DRAIN else "x", 0, None)], f"the queue has {left}"
    requests = [note for note in run.notes() if note.startswith("SIG")]
    assert len(requests) == (0 if case.event == FINISH_IN_DRAIN else 1), f"the job got {requests}"


def check_pending_result(terminal: UserTerminal, case: WrapperCase) -> None:
    """Checks that a worker outlasts an outage at the end of an item, and completes the item afterwards."""
    with SteadyCluster(terminal.testbed.programs, 1) as cluster:
        member = cluster.members["n1"]
        queue = f"--endpoints {member.url} queue"
        terminal.testbed.oarlock(f"{queue} put q x")
        run = JobRun(terminal, case, f"oarlock {queue} run q --count 0 --timeout 5s --ttl 2m -- {COMMAND}")

        member.kill()
        run.finish()
        terminal.wait(lambda: ": pending" in terminal.messages(), "the report of the pending result")
        member.start()
        terminal.wait(lambda: "waiting 0\nclaimed 0" in terminal.testbed.oarlock(f"{queue} stats q"), "the item's completion")
        assert run.notes().count("finishing") == 1, "the item was done twice"

        terminal.testbed.oarlock(f"{queue} put q y")
        terminal.wait(lambda: ": completed" in terminal.messages(), "the next item")
