"""Real members on free loopback ports, and the clients that give the console something to show."""

import base64
import http.client
import json
import os
import socket
import subprocess
import tempfile
import time
from pathlib import Path

PATIENCE = 60


def wait_until(condition, what, patience=PATIENCE):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + patience
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {patience} s for: {what}"
        time.sleep(0.05)
    return result


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


class Cluster:
    """Members and background commands, which end with the `with` block."""

    def __init__(self, programs, count, *flags):
        self.programs, self.flags = Path(programs), flags
        self.directory = tempfile.TemporaryDirectory(prefix="oarlock-console-")
        ports = free_ports(2 * count)
        self.ports = {f"n{number + 1}": ports[number] for number in range(count)}
        self.peers = {name: f"http://127.0.0.1:{port}" for name, port in zip(self.ports, ports[count:])}
        self.members, self.commands, self.login = {}, [], []

    def __enter__(self):
        try:
            for name in self.ports:
                self.start(name)
            wait_until(lambda: all(self.is_ready(name) for name in self.ports), "the members")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for process in [*self.commands, *self.members.values()]:
            process.kill()
            process.wait()
        self.directory.cleanup()

    def url(self, name="n1"):
        return f"http://127.0.0.1:{self.ports[name]}"

    def start(self, name):
        founders = ",".join(f"{member}={url}" for member, url in self.peers.items())
        with open(f"{self.directory.name}/{name}.log", "ab") as log:
            self.members[name] = subprocess.Popen(
                [self.programs / "oarlockd", f"--name={name}", f"--data-dir={self.directory.name}/{name}",
                 f"--listen-client-urls={self.url(name)}", f"--listen-peer-urls={self.peers[name]}",
                 f"--initial-cluster={founders}", "--bcrypt-cost=4", *self.flags],
                stdout=log, stderr=log)

    def kill(self, name):
        self.members[name].kill()
        self.members[name].wait()

    def request(self, path, body=None, name="n1"):
        """Returns status and body of a response."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[name], timeout=PATIENCE)
        try:
            connection.request("POST" if body else "GET", path, body)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def is_ready(self, name):
        try:
            return self.request("/readyz", name=name)[0] == 200
        except OSError:
            return False

    def put_all(self, pairs):
        """Writes keys of any bytes in one transaction, while authentication is off."""
        text = lambda data: base64.b64encode(data).decode()
        puts = [{"requestPut": {"key": text(key), "value": text(value)}} for key, value in pairs]
        status, body = self.request("/v3/kv/txn", json.dumps({"success": puts}))
        assert status == 200, body

    def command(self, arguments, user):
        login = [f"--user={user}:{user}"] if user else self.login
        endpoints = ",".join(map(self.url, self.ports))
        return [self.programs / "oarlock", "--config-file", os.devnull, f"--endpoints={endpoints}", "--timeout=60s",
                *login, *arguments]

    def run(self, *arguments, user=None):
        done = subprocess.run(self.command(arguments, user), stdin=subprocess.DEVNULL, capture_output=True, text=True)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def background(self, *arguments, user=None):
        quiet = subprocess.DEVNULL
        self.commands.append(subprocess.Popen(self.command(arguments, user), stdin=quiet, stdout=quiet, stderr=quiet))

    def enable_authentication(self, roles):
        """Adds users, whose passwords are their names."""
        password = Path(self.directory.name, "password")
        for user, role in roles.items():
            password.write_text(user)
            self.run("auth", "add", user, "--role", role, "--new-password-file", password)
        self.run("auth", "enable")
        self.login = ["--user=root:root"]
