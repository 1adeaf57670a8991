"""The commands of the README install the package outside of the checkout."""

import shutil
import subprocess
import sys
import tempfile
import tomllib
import unittest
from pathlib import Path

from . import PROJECT
from .support import environment

CHECK = """
import importlib.metadata, importlib.resources, oarlock, oarlock.aio
assert importlib.resources.files("oarlock").joinpath("py.typed").is_file()
assert not importlib.metadata.requires("oarlock-client")
assert any("LICENSE" in file.name for file in importlib.metadata.files("oarlock-client"))
print(importlib.metadata.version("oarlock-client"))
"""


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
