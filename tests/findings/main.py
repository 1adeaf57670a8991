#!/usr/bin/env python3
"""Runs run.py with the scenarios that fit this release. Takes the same arguments."""

import base64
import contextlib
import importlib
import socket
import sys
from typing import Any

sys.dont_write_bytecode = True

# These modules have no type annotations, so the type checker must not follow them.
run: Any = importlib.import_module("run")
scenarios: Any = importlib.import_module("scenarios")

# Only release 0.3 gives a following site a vote, and its members are refused. The rule has a unit test.
scenarios.SCENARIOS.remove(scenarios.site_votes)
CODES = [code for code in run.known_codes() if code != "site-votes"]
run.known_codes = lambda: CODES


def force_flag(stage: Any) -> None:
    *_, member = stage.prepare(3)
    member.flags["force-new-cluster"] = "true"
    stage.start()
    stage.named("force-flag-set", subject=member.name)

    del member.flags["force-new-cluster"]
    member.restart()
    stage.silent("force-flag-set")


def memory_unequal(stage: Any) -> None:
    *_, member = stage.prepare(3)
    member.flags["memory-limit-bytes"] = "256MiB"
    stage.start()
    stage.named("memory-unequal", subject=member.name)

    del member.flags["memory-limit-bytes"]
    member.restart()
    stage.silent("memory-unequal")


def memory_low(stage: Any) -> None:
    (member,) = stage.prepare(1)
    member.flags["memory-limit-bytes"] = "256MiB"
    stage.start()
    scenarios.http(f"{member.url}/v3/kv/put", {"key": "YQ==", "value": base64.b64encode(bytes(1 << 20)).decode()})

    with contextlib.ExitStack() as connections:

        def ask_without_reading() -> None:
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", member.port)))
            request = b'POST /v3/kv/range HTTP/1.1\r\nhost: localhost\r\ncontent-length: 14\r\n\r\n{"key":"YQ=="}'
            connection.sendall(request * 10)

        asking = stage.repeat(ask_without_reading, 0.1)
        stage.named("memory-low", subject=member.name)
        asking.set()
    stage.silent("memory-low")


scenarios.causes("memory-unequal")(memory_unequal)
scenarios.causes("memory-low")(memory_low)
scenarios.causes("force-flag-set")(force_flag)

if __name__ == "__main__":
    run.main()
