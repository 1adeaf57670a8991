#!/usr/bin/env python3
"""Runs run.py with the scenarios that fit this release. Takes the same arguments."""

import importlib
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


scenarios.causes("force-flag-set")(force_flag)

if __name__ == "__main__":
    run.main()
