"""The commands of the README install the package outside of the checkout, and its service works."""

import importlib.util
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import unittest
from http.client import HTTPConnection
from pathlib import Path

from members import HOST, Processes, free_ports, wait_until

from . import PROJECT
from .support import PROGRAMS, TIMEOUT, ClientTest, endpoint, environment

CHECK = """
import importlib.metadata, importlib.resources, oarlock, oarlock.aio
assert importlib.resources.files("oarlock").joinpath("py.typed").is_file()
assert all("extra ==" in line for line in importlib.metadata.requires("oarlock-client"))
assert any("LICENSE" in file.name for file in importlib.metadata.files("oarlock-client"))
print(importlib.metadata.version("oarlock-client"))
"""
WITHOUT_PYTEST = """
import oarlock.testing, test_service
with oarlock.testing.Cluster() as cluster:
    test_service.test_billing_resumes(cluster)
"""


def readme_file(name: str) -> str:
    (text,) = re.findall(rf"```python\n# {name}\n(.*?)```", (PROJECT / "README.md").read_text(), re.DOTALL)
    return str(text)


class InstallTest(unittest.TestCase):
    def run_command(self, *command: str | Path) -> str:
        variables = {name: value for name, value in environment().items() if not name.startswith(("PYTHON", "GIT_"))}
        result = subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout.strip()

    def test_from_a_directory_and_from_a_git_url(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        checkout = PROJECT.parent.parent
        version = tomllib.loads((checkout / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        # A small repository has the files as they are now, and is quick to clone.
        repository = self.folder / "repository"
        shutil.copytree(PROJECT, repository / "client/python")
        git = ["git", "-C", str(repository), "-c", "user.name=test", "-c", "user.email=test@example.com"]
        for arguments in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "Add the client"]):
            self.run_command(*git, *arguments)
        self.run_command(sys.executable, "-m", "venv", "venv")
        python = self.folder / "venv/bin/python"
        for source in (str(PROJECT), f"git+{repository.as_uri()}#subdirectory=client/python"):
            self.run_command(python, "-m", "pip", "install", "--disable-pip-version-check", "--force-reinstall", source)
            self.assertEqual(self.run_command(python, "-c", CHECK), version)


class ServiceTest(ClientTest):
    def test_service_leads_reports_readiness_and_shuts_down(self) -> None:
        (port,) = free_ports(1)
        processes = self.enterContext(Processes(environment=environment()))
        command = [sys.executable, "-c", readme_file("service.py")]
        service = processes.spawn(
            "service", command, {"OARLOCK_ENDPOINTS": endpoint(), "HOST": HOST, "PORT": str(port)}
        )

        def is_ready() -> bool:
            probe = HTTPConnection(HOST, port, timeout=TIMEOUT)
            probe.request("GET", "/")
            with probe.getresponse() as response:
                return response.status == 200

        wait_until(lambda: self.client.get("/app/runs"), "the leader's work")
        wait_until(is_ready, "readiness")
        service.terminate()
        self.assertEqual(service.wait(TIMEOUT), 0)
        self.assertIsNone(self.client.leader("/app/billing"))

    def test_unit_test_of_the_service_passes(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ("service.py", "test_service.py"):
            (folder / name).write_text(readme_file(name))
        arguments = ["-m", "pytest"] if importlib.util.find_spec("pytest") else ["-c", WITHOUT_PYTEST]
        variables = environment() | {"PATH": str(PROGRAMS.resolve()), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        # With its own folder for bytecode, Python would compile all of pytest.
        del variables["PYTHONPYCACHEPREFIX"]
        command = [sys.executable, "-B", *arguments]
        result = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
