"""A password that changes while the program runs, with a member of its own."""

import os
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

from members import LocalCluster, wait_until

import oarlock

from .support import PROGRAMS, TIMEOUT, environment


class PasswordTest(unittest.TestCase):
    def command(self, *arguments: str, password: str = "") -> None:
        variables = {"OARLOCK_ENDPOINTS": self.url, "OARLOCK_CONFIG": os.devnull, **self.login}
        command = [str(PROGRAMS / "oarlock"), f"--timeout={TIMEOUT}s", *arguments]
        done = subprocess.run(
            command, env=environment() | variables, input=password, capture_output=True, text=True, check=False
        )
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_streams_wait_for_the_new_password_file(self) -> None:
        cluster = self.enterContext(LocalCluster(PROGRAMS, 1))
        self.url = cluster.members["n1"].url
        self.login: dict[str, str] = {}
        self.command("auth", "add", "root", "--role=root", "--new-password-file=-", password="the old password")
        self.command("auth", "enable")
        self.login = {"OARLOCK_USER": "root:the old password"}
        file = cluster.folder / "password"
        file.write_text("the old password")
        executor = self.enterContext(ThreadPoolExecutor(2))
        client = self.enterContext(
            oarlock.Client(self.url, user="root", password_file=file, timeout=TIMEOUT, session_timeout=TIMEOUT)
        )
        cache = client.cache("/a")
        events = executor.submit(next, client.watch("/a"))
        holder = client.lock("lock")
        waiter = executor.submit(client.lock, "lock")
        claims = client._core.runtime().claims
        assert claims
        wait_until(lambda: sum(claim.is_answered for claim in list(claims._claims.values())) == 2, "the queue")

        with self.assertLogs("oarlock") as logs:
            self.command("auth", "password", "root", "--new-password-file=-", password="the new password")
            wait_until(lambda: any("password" in line for line in logs.output), "a refused login")
            self.assertRaisesRegex(oarlock.Rejected, "password", client.get, "/a")
        file.write_text("the new password")

        revision = wait_until(lambda: client.put("/a", "1"), "a login", retry_on=(oarlock.Error,))
        self.assertTrue(cache.wait_for_change(revision - 1, TIMEOUT))
        self.assertEqual(events.result(TIMEOUT)[0].key, b"/a")
        holder.release()
        waiter.result(TIMEOUT).check()
