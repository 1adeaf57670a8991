"""A cluster of real members, and the clients that give the console something to show."""

import base64
import http.client
import json
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/cluster"))
from members import TIMEOUT, LocalCluster, Processes, wait_until

__all__ = ["Cluster", "wait_until"]

# The members derive their advertised URLs from the addresses on which they listen.
FLAGS = {"advertise-client-urls": None, "initial-advertise-peer-urls": None, "bcrypt-cost": 4}


class Cluster(LocalCluster):
    """Members and background commands, which end with the `with` block."""

    def __init__(self, programs, count, flags):
        super().__init__(programs, count, FLAGS | flags)
        self.commands = Processes()
        self.login = []

    def __exit__(self, *exception):
        self.commands.kill_all()
        super().__exit__(*exception)

    def url(self, name="n1"):
        return self.members[name].url

    def request(self, path, body=None, name="n1"):
        """Returns status and body of a response."""
        connection = http.client.HTTPConnection("127.0.0.1", self.members[name].port, timeout=TIMEOUT)
        try:
            connection.request("POST" if body else "GET", path, body)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def put_all(self, pairs):
        """Writes keys of any bytes in one transaction, while authentication is off."""
        text = lambda data: base64.b64encode(data).decode()
        puts = [{"requestPut": {"key": text(key), "value": text(value)}} for key, value in pairs]
        status, body = self.request("/v3/kv/txn", json.dumps({"success": puts}))
        assert status == 200, body

    def command(self, arguments, user):
        login = [f"--user={user}:{user}"] if user else self.login
        endpoints = ",".join(map(self.url, self.members))
        return [self.programs / "oarlock", "--config-file", os.devnull, f"--endpoints={endpoints}", "--timeout=60s",
                *login, *arguments]

    def run(self, *arguments, user=None):
        done = subprocess.run(self.command(arguments, user), stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def background(self, *arguments, user=None):
        self.commands.spawn("oarlock", self.command(arguments, user))

    def enable_authentication(self, roles):
        """Adds users, whose passwords are their names."""
        password = self.folder / "password"
        for user, role in roles.items():
            password.write_text(user)
            self.run("auth", "add", user, "--role", role, "--new-password-file", password)
        self.run("auth", "enable")
        self.login = ["--user=root:root"]
