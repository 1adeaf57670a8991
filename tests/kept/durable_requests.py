#!/usr/bin/env python3
"""Keeps unfinished requests of durable execution, or checks that today's replicas finish them.

Each request makes two calls to a bank. The service `shop` has one replica, and `voting` has three that vote.
"""

import json
import subprocess
import threading
from dataclasses import dataclass
from email.message import Message
from pathlib import Path
from typing import Any

from workspace import (
    HOST,
    Workspace,
    argument_parser,
    expect_equal,
    kill,
    open_workspace,
    refuse_to_replace,
    request,
    serve,
    wait_for,
    write_json,
)

FIRST_PORT = 29630
BANK_PORT = 29633
PROGRAM_PORT = 29634
SHIM_PORT = 29635
SHOP_PORT = 29636
VOTER_PORTS = {"voter-1": 29637, "voter-2": 29638, "voter-3": 29639}
BANK = f"http://{HOST}:{BANK_PORT}"

# The calls of each version of the handler.
STEPS = {1: ["pay", "ship"], 2: ["reserve", "ship"]}


@dataclass(frozen=True)
class Order:
    """A request. Kept data refers to these fields, and to the calls that follow from them, so neither may change."""

    id: str
    key: str
    backend: str
    service: str = "shop"
    version: int = 2

    @property
    def url(self) -> str:
        port = SHOP_PORT if self.service == "shop" else VOTER_PORTS["voter-1"]
        return f"http://{HOST}:{port}/order/{self.key}"

    def path(self, step: int) -> str:
        return f"/{self.backend}/{self.id}/{STEPS[self.version][step]}"

    def record(self, kind: str) -> str:
        return f"/replicated/{self.service}/{kind}/{self.key}/{self.id}"


# Begun by version 1, and set aside by version 2. A later request of its key has finished.
SET_ASIDE = Order("set-aside", "anna", "idempotent", version=1)
OVERTAKER = Order("overtaker", "anna", "idempotent")
# The bank has executed the first call, of which the journal knows nothing.
IN_FIRST_CALL = Order("in-first-call", "ben", "idempotent")
# The journal has the first response. A later request of its key has not begun.
IN_SECOND_CALL = Order("in-second-call", "carla", "idempotent")
QUEUED = Order("queued", "carla", "idempotent")
# The journal has the attempt of a call that must not be repeated.
IN_PLAIN_CALL = Order("in-plain-call", "dora", "plain")
# The outcome of a call is unknown, and the request waits for an operator.
UNSETTLED = Order("unsettled", "emil", "waiting")
# Only the shim has the second response.
ANSWERED_AT_SHIM = Order("answered-at-shim", "finn", "shim")
# The shim was killed during the second call, too.
CUT_AT_SHIM = Order("cut-at-shim", "greta", "shim")
# The voters were killed during the second call, and only the shim has its response.
VOTERS_IN_CALL = Order("voters-in-call", "hugo", "shim", "voting")
# One voter has voted for the reply.
ONE_VOTE = Order("one-vote", "ida", "shim", "voting")


class Bank:
    """Executes each call, unless it is a repetition below /idempotent/ with the same `Idempotency-Key`."""

    def __init__(self, executed: list[list[str]]) -> None:
        # Path and idempotency key of each execution.
        self.executed = executed
        # Paths whose response is withheld until the event is set.
        self.withheld: dict[str, threading.Event] = {}
        self.dropped: set[str] = set()
        self._lock = threading.Lock()
        serve(BANK_PORT, self._respond)

    def has_executed(self, path: str) -> bool:
        return any(path == executed for executed, _ in self.executed)

    def _respond(self, path: str, headers: Message, _body: bytes) -> tuple[int, str] | None:
        execution = [path, headers.get("Idempotency-Key", "")]
        event = self.withheld.get(path)
        with self._lock:
            if not (path.startswith("/idempotent/") and execution in self.executed):
                self.executed.append(execution)
        if event:
            event.wait()
        return None if path in self.dropped else (200, f"done {path}")


class Program:
    """The handler, at /VERSION/REPLICA. Its reply has the responses, and the number of finished requests of the key."""

    def __init__(self) -> None:
        # Replicas and requests for which the program never returns the reply.
        self.stuck: set[tuple[str, str]] = set()
        serve(PROGRAM_PORT, self._respond)

    def _respond(self, path: str, _headers: Message, body: bytes) -> tuple[int, str]:
        _, version, replica = path.split("/")
        question = json.loads(body)
        backend = question["request"]["backend"]
        responses = question["responses"]

        steps = STEPS[int(version)]
        if len(responses) < len(steps):
            target = f"/{backend}/{question['id']}/{steps[len(responses)]}"
            call = {"backend": backend, "path": target, "json": {"cents": 500, "random": question["random"]}}
            return 200, json.dumps({"calls": [call]})

        if (replica, question["id"]) in self.stuck:
            threading.Event().wait()
        number = question["state"].get("orders", 0) + 1
        reply = {"number": number, "responses": [response.get("body", "unknown") for response in responses]}
        return 200, json.dumps({"reply": reply, "state": {"orders": number}})


class Replicas:
    """Starts the agents and the shim."""

    def __init__(self, workspace: Workspace, session_timeout: str) -> None:
        self.workspace = workspace
        self.session_timeout = session_timeout

    def start_shim(self) -> subprocess.Popen[bytes]:
        flags = [f"--listen={HOST}:{SHIM_PORT}", f"--backend={BANK}", "--caller=shop", "--caller=voting=2of3"]
        return self.workspace.processes.spawn("shim", self.workspace.command("shim", "--name=bank", *flags))

    def start_shop(self, version: int, settings: str = "") -> subprocess.Popen[bytes]:
        # Voters may have only backends with a shim.
        backends = f"""
            backends.idempotent = {{ idempotent = "{BANK}", reply_timeout = "1h" }}
            backends.plain = {{ plain = "{BANK}", reply_timeout = "1h" }}
            backends.waiting = {{ plain = "{BANK}", reply_timeout = "1h", unknown = "wait" }}
            """
        return self._start("shop", "shop", SHOP_PORT, version, settings + backends)

    def start_voters(self) -> list[subprocess.Popen[bytes]]:
        return [self._start("voting", name, port, 2, "vote = 3") for name, port in VOTER_PORTS.items()]

    def _start(self, service: str, name: str, port: int, version: int, settings: str) -> subprocess.Popen[bytes]:
        return self.workspace.start_agent(
            name,
            f"""
            session_timeout = "{self.session_timeout}"

            [[replica]]
            name = "{service}"
            instance = "{name}"
            listen = "{HOST}:{port}"
            handlers = ["order"]
            version = {version}
            program = "http://{HOST}:{PROGRAM_PORT}/{version}/{name}"
            program_timeout = "1h"
            patience = "500ms"
            {settings}
            backends.shim = {{ shim = "http://{HOST}:{SHIM_PORT}", reply_timeout = "1h" }}
            """,
        )


def read_records(workspace: Workspace) -> dict[str, str]:
    """Returns the records of the services and of the shim's calls."""
    return workspace.values("/replicated/") | workspace.values("/shims/bank/calls/") | workspace.values("/shims/bank/open/")


def states(workspace: Workspace) -> dict[str, str]:
    """Returns the state of each open request by its id, according to `oarlock work`."""
    listed = workspace.oarlock_json("work")
    return {work["work"].split("/")[-1]: work["state"] for work in listed if work["work"].startswith("request/")}


def submit(workspace: Workspace, order: Order) -> None:
    def is_stored() -> bool:
        status, _ = request("POST", order.url, {"backend": order.backend}, {"Idempotency-Key": order.id})
        return status == 200 or bool(workspace.values(order.record("requests")))

    wait_for(f"{order.id} is stored", is_stored)


def fetch_reply(order: Order, status: int = 200) -> Any:
    def fetch() -> Any:
        found, body = request("GET", order.url, headers={"Idempotency-Key": order.id})
        if found != status:
            raise OSError(f"status {found}: {body}")
        return body

    return wait_for(f"status {status} for {order.id}", fetch)


def keep(workspace: Workspace, folder: Path) -> None:
    refuse_to_replace(folder)
    bank = Bank([])
    program = Program()
    # The check waits until these sessions have expired.
    replicas = Replicas(workspace, session_timeout="5s")
    workspace.start_member()
    shim = replicas.start_shim()

    def run_until_call(order: Order, step: int) -> None:
        bank.withheld[order.path(step)] = threading.Event()
        submit(workspace, order)
        wait_for(f"the bank gets {order.path(step)}", lambda: bank.has_executed(order.path(step)))

    shop = replicas.start_shop(version=1)
    run_until_call(SET_ASIDE, 1)
    kill(shop)
    shop = replicas.start_shop(version=2)
    fetch_reply(SET_ASIDE, 409)
    submit(workspace, OVERTAKER)
    fetch_reply(OVERTAKER)

    bank.dropped.add(UNSETTLED.path(1))
    submit(workspace, UNSETTLED)
    wait_for("an operator is needed", lambda: states(workspace)[UNSETTLED.id] == "unknown")

    voters = replicas.start_voters()
    program.stuck = {("voter-2", ONE_VOTE.id), ("voter-3", ONE_VOTE.id)}
    submit(workspace, ONE_VOTE)
    wait_for("the first vote", lambda: workspace.values(ONE_VOTE.record("votes")))

    run_until_call(IN_FIRST_CALL, 0)
    for order in (IN_SECOND_CALL, IN_PLAIN_CALL, ANSWERED_AT_SHIM, CUT_AT_SHIM, VOTERS_IN_CALL):
        run_until_call(order, 1)
    submit(workspace, QUEUED)
    kill(shop, *voters)

    for order in (ANSWERED_AT_SHIM, VOTERS_IN_CALL):
        bank.withheld[order.path(1)].set()
    wait_for("the shim has only one open call", lambda: len(workspace.values("/shims/bank/open/")) == 1)
    kill(shim)

    expected = {"records": read_records(workspace), "states": states(workspace), "executed": bank.executed}
    workspace.member.kill()
    folder.mkdir()
    workspace.pack(folder / "member.tar.gz", "n1")
    for name, value in expected.items():
        write_json(folder / f"{name}.json", value)


def expect_reply(order: Order, number: int = 1, second_response: str | None = None) -> None:
    responses = [f"done {order.path(0)}", second_response or f"done {order.path(1)}"]
    expect_equal(f"the reply to {order.id}", fetch_reply(order), {"number": number, "responses": responses})


def check(workspace: Workspace, folder: Path) -> None:
    kept = {name: json.loads((folder / f"{name}.json").read_text()) for name in ("records", "states", "executed")}
    workspace.unpack(folder / "member.tar.gz")
    workspace.start_member()
    expect_equal("the records", read_records(workspace), kept["records"])
    expect_equal("the list of open requests", states(workspace), kept["states"])

    bank = Bank(kept["executed"])
    Program()
    replicas = Replicas(workspace, session_timeout="1h")
    replicas.start_shim()
    shop = replicas.start_shop(version=2)
    voters = replicas.start_voters()

    for order in (IN_FIRST_CALL, IN_SECOND_CALL, ANSWERED_AT_SHIM, VOTERS_IN_CALL, ONE_VOTE):
        expect_reply(order)
    expect_reply(QUEUED, number=2)
    for order in (IN_PLAIN_CALL, CUT_AT_SHIM):
        expect_reply(order, second_response="unknown")

    # Voters of two releases must compute the same vote.
    reply = json.loads(workspace.oarlock("get", ONE_VOTE.record("replies")))
    kept_vote = json.loads(kept["records"][ONE_VOTE.record("votes") + "/voter-1"])
    expect_equal("the digest of the vote", reply["vote"]["digest"], kept_vote["digest"])

    expect_equal("the requests that need an operator", states(workspace), {SET_ASIDE.id: "set-aside", UNSETTLED.id: "unknown"})
    workspace.oarlock("work", "settle", f"request/shop/{UNSETTLED.key}/{UNSETTLED.id}", "--executed=200", "--body=settled")
    expect_reply(UNSETTLED, second_response="settled")

    fetch_reply(SET_ASIDE, 409)
    shop.terminate()
    shop.wait()
    replicas.start_shop(version=2, settings=f'earlier_programs.1 = "http://{HOST}:{PROGRAM_PORT}/1/shop"')
    expect_reply(SET_ASIDE, number=2)

    orders = [SET_ASIDE, OVERTAKER, IN_FIRST_CALL, IN_SECOND_CALL, QUEUED, IN_PLAIN_CALL, UNSETTLED]
    orders += [ANSWERED_AT_SHIM, CUT_AT_SHIM, VOTERS_IN_CALL, ONE_VOTE]
    calls = sorted(order.path(step) for order in orders for step in (0, 1))
    expect_equal("each call was executed once", sorted(path for path, _ in bank.executed), calls)
    expect_equal("no request is left", states(workspace), {})
    expect_equal("no voter has stopped", [voter.poll() for voter in voters], [None] * len(voters))


def main() -> None:
    arguments = argument_parser(__doc__).parse_args()
    action = keep if arguments.action == "keep" else check
    with open_workspace(arguments.programs, FIRST_PORT) as workspace:
        action(workspace, arguments.folder / "requests")


if __name__ == "__main__":
    main()
