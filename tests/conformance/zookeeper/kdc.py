"""Runs MIT's KDC on a loopback port, with all files in a temporary folder.

It serves two realms. The servers belong to REALM, which trusts the users of FOREIGN_REALM.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Self

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cluster"))

from members import HOST, Processes, reserve_port, wait_until
from servers import KerberosSettings, ServerError

# kazoo's tests fix the names of this realm, of USER and of SERVER.
REALM = "KAZOOTEST.ORG"
FOREIGN_REALM = "FOREIGN.TEST"
USER = f"client@{REALM}"
HOST_USER = f"kafka/host1.test@{REALM}"
FOREIGN_USER = f"client@{FOREIGN_REALM}"
FOREIGN_HOST_USER = f"kafka/host1.test@{FOREIGN_REALM}"
USERS = (USER, HOST_USER, FOREIGN_USER, FOREIGN_HOST_USER)
SERVER = f"zookeeper/{HOST}@{REALM}"
# Another service of the same machine.
WEB_SERVER = f"HTTP/{HOST}@{REALM}"

SEARCH_PATH = f"{os.environ['PATH']}:/usr/sbin"
PACKAGES = {"krb5kdc": "krb5-kdc", "kadmin.local": "krb5-admin-server", "kinit": "krb5-user"}
# No setting may lead to a request to the DNS.
COMMON_SETTINGS = f"""[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
rdns = false
allow_rc4 = true
udp_preference_limit = 1
[logging]
kdc = STDERR
[realms]
"""


def missing_package() -> str | None:
    return next((package for tool, package in PACKAGES.items() if not shutil.which(tool, path=SEARCH_PATH)), None)


class Kdc:
    """A KDC that serves inside a `with` block, and is killed and deleted at its end."""

    def __init__(self) -> None:
        self._resources = contextlib.ExitStack()
        self.folder = Path(self._resources.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-kdc-")))
        self.krb5_conf = self.folder / "krb5.conf"
        # The keys of all USERS.
        self.client_keytab = self.folder / "client.keytab"
        # The keys of SERVER, and then those of WEB_SERVER.
        self.server_keytab = self.folder / "server.keytab"
        self.ticket_cache = self.folder / "tickets"
        self._process: subprocess.Popen[bytes] | None = None
        # The variables with which MIT's library and tools use this KDC.
        self.environment = {
            "PATH": SEARCH_PATH,
            "KRB5_CONFIG": str(self.krb5_conf),
            "KRB5_KDC_PROFILE": str(self.krb5_conf),
            "KRB5CCNAME": f"FILE:{self.ticket_cache}",
            "KRB5RCACHEDIR": str(self.folder),
        }

    def __enter__(self) -> Self:
        try:
            self._start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_exception: object) -> None:
        self._resources.close()

    def server_settings(self) -> KerberosSettings:
        return KerberosSettings(self.krb5_conf, self.server_keytab, SERVER)

    def run(self, *command: str | Path) -> str:
        """Runs one of MIT's tools, and returns its output."""
        done = subprocess.run(command, env=self.environment, input="", capture_output=True, text=True, timeout=60, check=False)
        if done.returncode != 0:
            raise ServerError(f"{command[0]} has failed: {done.stderr.strip()}{self._describe_exit()}")
        return done.stdout

    def admin(self, *command: str | Path, realm: str = REALM) -> None:
        self.run("kadmin.local", "-r", realm, "-p", "admin", *command)

    def kinit(self, user: str, *options: str) -> None:
        """Replaces all tickets in `ticket_cache` by a new one of `user`."""
        self.run("kinit", "-k", "-t", self.client_keytab, *options, user)

    def _start(self) -> None:
        port = reserve_port(self._resources)
        realms = (REALM, FOREIGN_REALM)
        self.krb5_conf.write_text(COMMON_SETTINGS + "".join(self._realm_settings(realm, port) for realm in realms))

        for realm in realms:
            self.run("kdb5_util", "-r", realm, "-P", "master", "create", "-s")
            # A key that both realms share makes the trust.
            self.admin("addprinc", "-pw", "trust", f"krbtgt/{REALM}@{FOREIGN_REALM}", realm=realm)
        for principal in (*USERS, SERVER, WEB_SERVER):
            realm = principal.partition("@")[2]
            self.admin("addprinc", "-nokey", principal, realm=realm)
            self.admin("ktadd", "-k", self.client_keytab if principal in USERS else self.server_keytab, principal, realm=realm)

        processes = self._resources.enter_context(Processes(logs=self.folder, environment=self.environment))
        self._process = processes.spawn("kdc", ["krb5kdc", "-n", "-r", REALM, "-r", FOREIGN_REALM])

        def listens() -> bool:
            if exit_description := self._describe_exit():
                raise ServerError(f"nothing listens on port {port}{exit_description}")
            with socket.socket() as probe:
                return probe.connect_ex((HOST, port)) == 0

        wait_until(listens, "the KDC")

    def _describe_exit(self) -> str:
        """Returns a clause for an error message if the KDC has exited, and otherwise nothing."""
        if not self._process or self._process.poll() is None:
            return ""
        last_lines = (self.folder / "kdc.log").read_text().splitlines()[-5:]
        return f"; the KDC has exited with status {self._process.returncode}: {' / '.join(last_lines)}"

    def _realm_settings(self, realm: str, port: int) -> str:
        lines = [f"{name} = {HOST}:{port}" for name in ("kdc", "kdc_listen", "kdc_tcp_listen")]
        lines += [f"database_name = {self.folder / realm}", f"key_stash_file = {self.folder / realm}.stash"]
        return "\n".join([f"{realm} = {{", *lines, "}\n"])
