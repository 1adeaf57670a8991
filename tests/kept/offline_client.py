#!/usr/bin/env python3
"""Keeps the directory of an offline client with unsent writes, or checks that today's agent sends them."""

from pathlib import Path
from typing import Any

from workspace import HOST, Workspace, argument_parser, expect_equal, kill, open_workspace, refuse_to_replace, request, wait_for

FIRST_PORT = 29640
AGENT = f"{HOST}:29643"
SETTINGS = f"""
http = "{AGENT}"

[offline]
dir = "till"
prefetch = ["/menu/"]
"""

# Writes that the cluster has. The second is a conflict.
SENT: list[tuple[str, dict[str, str]]] = [
    ("enqueue", {"queue": "/sales", "name": "sale-1", "value": "1 coffee"}),
    ("cas", {"key": "/menu/coffee", "expected": "1", "value": "2"}),
]
# Writes that only the outbox has. The last is a conflict.
UNSENT: list[tuple[str, dict[str, str]]] = [
    ("enqueue", {"queue": "/sales", "name": "sale-2", "value": "2 teas"}),
    ("put", {"key": "/menu/cake", "value": "400"}),
    ("delete", {"key": "/menu/soup"}),
    ("cas", {"key": "/menu/tea", "expected": "250", "value": "260"}),
    ("cas", {"key": "/menu/coffee", "expected": "3", "value": "4"}),
]


def get(path: str) -> Any:
    return request("GET", f"http://{AGENT}/v1/offline{path}")[1]


def write(writes: list[tuple[str, dict[str, str]]]) -> None:
    for verb, fields in writes:
        status, body = request("POST", f"http://{AGENT}/v1/offline/{verb}", fields)
        assert status == 202, f"{verb} {fields}: {status} {body}"


def keep(workspace: Workspace, archive: Path) -> None:
    refuse_to_replace(archive)
    workspace.start_member()
    for article, price in {"coffee": "320", "tea": "250", "soup": "500", "water": "100"}.items():
        workspace.oarlock("put", f"/menu/{article}", price)

    agent = workspace.start_agent("till", SETTINGS)
    wait_for("the cache is on disk", lambda: any(b"water" in file.read_bytes() for file in workspace.folder.glob("till/cache-*")))
    write(SENT)
    wait_for("the writes are covered", lambda: get("")["covered"] == len(SENT))

    workspace.member.kill()
    write(UNSENT)
    kill(agent)
    workspace.pack(archive, "n1", "till")


def check(workspace: Workspace, archive: Path) -> None:
    workspace.unpack(archive)
    workspace.start_agent("till", SETTINGS)
    status = wait_for("the agent serves", lambda: get(""))
    expect_equal("the number of writes", status["accepted"], len(SENT + UNSENT))
    expect_equal("a cached value", get("/get?key=/menu/water")["value"], "100")

    workspace.start_member()
    wait_for("the writes are covered", lambda: get("")["covered"] == len(SENT + UNSENT))
    menu = {"/menu/cake": "400", "/menu/coffee": "320", "/menu/tea": "260", "/menu/water": "100"}
    expect_equal("the keys", workspace.values("/menu/"), menu)
    sales = [item["payload"].split("\n", 1)[1] for item in workspace.oarlock_json("queue", "ls", "/sales")]
    expect_equal("the queue", sales, ["1 coffee", "2 teas"])
    conflicts = [(conflict["ours"], conflict["theirs"]) for conflict in get("/conflicts")]
    expect_equal("the conflicts", conflicts, [("2", "320"), ("4", "320")])


def main() -> None:
    arguments = argument_parser(__doc__).parse_args()
    action = keep if arguments.action == "keep" else check
    with open_workspace(arguments.programs, FIRST_PORT) as workspace:
        action(workspace, arguments.folder / "offline.tar.gz")


if __name__ == "__main__":
    main()
