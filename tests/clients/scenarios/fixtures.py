"""With a library's test support loaded, no client reaches the cluster that the environment names.

The play's cluster stands for the user's real one. The Rust library has no test support.
"""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

from suite.catalog import scenario
from suite.drivers import GEVENT, GO, PROGRAMS, PYTHON, find_go
from suite.places import Place
from suite.play import Play, encode
from suite.trace import expect


async def expect_untouched_by(play: Play, command: list[str], folder: Path) -> None:
    """Runs a user's tests, with the cluster named once by its variable, and once by a settings file."""
    endpoints = [member.url for member in play.cluster.members.values()]
    settings_file = play.cluster.folder / f"{play.service}.toml"
    settings_file.write_text(f"endpoints = {json.dumps(endpoints)}\n")
    by_variable = {"OARLOCK_ENDPOINTS": ",".join(endpoints), "OARLOCK_CONFIG": os.devnull}
    by_file = {"OARLOCK_CONFIG": str(settings_file)}

    programs = str(play.cluster.programs)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OARLOCK_")}
    environment |= play.drivers[play.driver].environment
    environment |= {"PATH": f"{programs}:{os.environ['PATH']}", "TEST_PROGRAMS": programs, "FLAG_KEY": play.path("/flag")}

    await play.put("/flag", "real")
    for naming in (by_variable, by_file):
        done = await asyncio.to_thread(
            subprocess.run, command, cwd=folder, env=environment | naming, capture_output=True, text=True, check=False
        )
        record = await play.record("/flag")
        expect(record is not None and record["value"] == encode("real"), f"the real cluster keeps its key, with {naming}")
        expect(done.returncode == 0, f"the tests pass; got {done.stdout}{done.stderr}")


@scenario(drivers=(GEVENT,), is_slow=True, only_in=Place)
async def pytest_spares_the_real_cluster(play: Play) -> None:
    # Only this driver's interpreter is sure to have pytest.
    command = [play.drivers[GEVENT].command[0], "-B", "-m", "pytest", "-p", "no:cacheprovider", "flags_under_pytest.py"]
    await expect_untouched_by(play, command, PROGRAMS / "python")


@scenario(drivers=(PYTHON,), is_slow=True, only_in=Place)
async def unittest_spares_the_real_cluster(play: Play) -> None:
    await expect_untouched_by(play, [sys.executable, "-B", "-m", "unittest", "flags_under_unittest"], PROGRAMS / "python")


@scenario(drivers=(GO,), is_slow=True, only_in=Place)
async def go_test_spares_the_real_cluster(play: Play) -> None:
    tests = str(play.cluster.folder / f"{play.service}.test")
    build = [find_go(), "test", "-buildvcs=false", "-vet=off", "-c", "-o", tests, "./isolation"]
    await asyncio.to_thread(subprocess.run, build, cwd=PROGRAMS / "go", check=True)
    await expect_untouched_by(play, [tests], PROGRAMS / "go")
