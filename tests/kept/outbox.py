#!/usr/bin/python3
"""Keeps a database's outbox with unsent and set-aside messages, or checks that today's relay sends them.

It runs with Debian's Python, for which `deploy/setup.sh --tests` installs MariaDB's driver.
"""

import contextlib
import importlib
import json
import os
import shutil
import signal
import sqlite3
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from email.message import Message
from pathlib import Path
from typing import Any

from workspace import HOST, Workspace, argument_parser, expect_equal, kill, open_workspace, refuse_to_replace, serve, wait_for

# The runs for different databases have ports of their own, so that they need not wait for each other.
FIRST_PORTS = {"sqlite": 29650, "postgres": 29660, "mariadb": 29670}


@dataclass(frozen=True)
class Row:
    """A message. Kept data contains these fields, so they may not change."""

    id: str
    key: str | None
    body: bytes = b"paid"
    headers: dict[str, str] = field(default_factory=dict)


# Refused, and set aside.
SET_ASIDE = [Row("refused", "anna"), Row("refused-without-key", None)]
# Sent, although an earlier message of its key was set aside. The row is kept for the journal.
SENT = Row("overtaker", "anna")
# The receiver has answered "not now" to the first, for which the second waits.
WAITING = [Row("not-now", "ben"), Row("behind-not-now", "ben")]
# Inserted after the relay was killed.
UNTRIED = [Row("untried-1", "anna"), Row("untried-2", "anna"), Row("binary", None, b"\x00\xff'\n", {"X-Shop": "east"})]


class Database(ABC):
    url: str

    def __init__(self, workspace: Workspace, port: int) -> None:
        self.workspace = workspace
        self.port = port
        self.start()

    @abstractmethod
    def start(self) -> None:
        """Starts an empty database, and sets `url`."""

    @abstractmethod
    def execute(self, script: str) -> None: ...

    @abstractmethod
    def dump(self) -> str: ...

    def close(self) -> None:
        """Ends a server that would leave something behind if it were killed."""

    def bytes_literal(self, value: bytes) -> str:
        return f"X'{value.hex()}'"

    def insert(self, rows: list[Row]) -> None:
        for row in rows:
            key = f"'{row.key}'" if row.key else "NULL"
            values = f"'{row.id}', 'orders', {key}, '{json.dumps(row.headers)}', {self.bytes_literal(row.body)}"
            self.execute(f"INSERT INTO oarlock_outbox (id, topic, ordering_key, headers, body) VALUES ({values});")

    def make_data_directory(self) -> list[str]:
        """Creates the directory `data`, and returns the beginning of the server's commands. Servers refuse to run as root."""
        (self.workspace.folder / "data").mkdir(mode=0o700)
        if os.geteuid() != 0:
            return []
        self.workspace.folder.chmod(0o755)
        shutil.chown(self.workspace.folder / "data", "nobody")
        return ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]


class Sqlite(Database):
    def start(self) -> None:
        self.path = self.workspace.folder / "bank.db"
        self.path.touch()
        self.url = f"sqlite:{self.path}"

    def execute(self, script: str) -> None:
        with contextlib.closing(sqlite3.connect(self.path, timeout=120)) as connection:
            connection.executescript(script)

    def dump(self) -> str:
        with contextlib.closing(sqlite3.connect(self.path)) as connection:
            return "".join(f"{statement}\n" for statement in connection.iterdump())


class Postgres(Database):
    def start(self) -> None:
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        self.url = f"postgres://oarlock@{HOST}:{self.port}/postgres"
        as_user = self.make_data_directory()
        self.workspace.run(*as_user, self.programs / "initdb", "--no-sync", "--username=oarlock", "--auth=trust", "data")
        settings = [f"--listen_addresses={HOST}", f"--port={self.port}", "--unix_socket_directories=", "--fsync=off"]
        self.server = self.workspace.processes.spawn("postgres", [*as_user, self.programs / "postgres", "-D", "data", *settings])
        log = self.workspace.folder / "postgres.log"
        wait_for("PostgreSQL serves", lambda: "ready to accept connections" in log.read_text())

    def execute(self, script: str) -> None:
        (self.workspace.folder / "script.sql").write_text(script)
        self.workspace.run(self.programs / "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file=script.sql", self.url)

    def dump(self) -> str:
        lines = self.workspace.run(self.programs / "pg_dump", "--no-owner", "--inserts", self.url).splitlines(keepends=True)
        # Older versions of psql lack the commands `\restrict` and `\unrestrict`.
        return "".join(line for line in lines if line.strip() and not line.startswith(("--", "\\")))

    def close(self) -> None:
        self.server.send_signal(signal.SIGQUIT)
        self.server.wait()

    def bytes_literal(self, value: bytes) -> str:
        return f"'\\x{value.hex()}'"


class MariaDb(Database):
    def start(self) -> None:
        # The driver has no type annotations.
        self.driver: Any = importlib.import_module("pymysql")
        self.url = f"mariadb://oarlock@{HOST}:{self.port}/bank"
        data = self.workspace.folder / "data"
        # Without checks of privileges, the server needs no system tables.
        options = [f"--datadir={data}", f"--tmpdir={data}", f"--socket={data}/socket", "--skip-grant-tables"]
        options += [f"--bind-address={HOST}", f"--port={self.port}", "--innodb-log-file-size=16M"]
        self.workspace.processes.spawn("mariadb", [*self.make_data_directory(), "/usr/sbin/mariadbd", "--no-defaults", *options])
        log = self.workspace.folder / "mariadb.log"
        wait_for("MariaDB serves", lambda: "ready for connections" in log.read_text())

        self.connection = self.driver.connect(host=HOST, port=self.port, user="oarlock", autocommit=True)
        self.execute("CREATE DATABASE bank;\nUSE bank;")

    def query(self, statement: str) -> Any:
        with self.connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall()

    def execute(self, script: str) -> None:
        for statement in script.strip().split(";\n"):
            self.query(statement)

    def dump(self) -> str:
        def literal(value: object) -> str:
            return self.bytes_literal(value) if isinstance(value, bytes) else str(self.connection.escape(value))

        statements = [self.query("SHOW CREATE TABLE oarlock_outbox")[0][1]]
        for row in self.query("SELECT * FROM oarlock_outbox ORDER BY number"):
            statements.append(f"INSERT INTO oarlock_outbox VALUES ({', '.join(map(literal, row))})")
        return "".join(f"{statement};\n" for statement in statements)


class Outbox:
    """The commands `oarlock outbox`, and a receiver."""

    def __init__(self, workspace: Workspace, database: Database) -> None:
        self.workspace = workspace
        self.resource = f"--resource=bank={database.url}"
        # Status for each id that the receiver does not accept.
        self.statuses: dict[str, int] = {}
        self.accepted: list[Row] = []
        self.destination = f"--to={serve(0, self._respond)}/"

    def _respond(self, _path: str, headers: Message, body: bytes) -> tuple[int, str]:
        own_headers = {"X-Shop": headers["X-Shop"]} if "X-Shop" in headers else {}
        row = Row(headers["Oarlock-Id"], headers["Oarlock-Key"], body, own_headers)
        if row.id not in self.statuses:
            self.accepted.append(row)
        return self.statuses.get(row.id, 200), ""

    def run(self, *arguments: str) -> None:
        self.workspace.oarlock("outbox", *arguments, self.resource)

    def listed(self, *flags: str) -> list[str]:
        return [message["id"] for message in self.workspace.oarlock_json("outbox", "ls", self.resource, *flags)]


def ids(rows: list[Row]) -> list[str]:
    return [row.id for row in rows]


def keep(workspace: Workspace, database: Database, dump: Path) -> None:
    refuse_to_replace(dump)
    outbox = Outbox(workspace, database)
    outbox.statuses = dict.fromkeys(ids(SET_ASIDE), 422) | {WAITING[0].id: 503}
    outbox.run("init")
    database.insert([*SET_ASIDE, SENT, *WAITING])

    command = workspace.command("outbox", "relay", outbox.resource, outbox.destination, "--attempts=2", "--keep=100years")
    relay = workspace.processes.spawn("relay", command)
    wait_for("the relay sends one message", lambda: outbox.listed() == ids(SET_ASIDE + WAITING))
    wait_for("the relay sets messages aside", lambda: outbox.listed("--aside") == ids(SET_ASIDE))
    wait_for("the relay notes the delay", lambda: WAITING[0].id in outbox.listed("--failing"))
    kill(relay)

    database.insert(UNTRIED)
    dump.write_text(database.dump())


def check(workspace: Workspace, database: Database, dump: Path) -> None:
    database.execute(dump.read_text())
    outbox = Outbox(workspace, database)
    outbox.run("check")
    expect_equal("the unsent messages", outbox.listed(), ids(SET_ASIDE + WAITING + UNTRIED))

    def expect_sent(what: str, rows: list[Row]) -> None:
        # The sort is stable, so the order within each key is compared.
        def by_key(row: Row) -> str:
            return row.key or ""

        outbox.run("relay", outbox.destination, "--once")
        expect_equal(what, sorted(outbox.accepted, key=by_key), sorted(rows, key=by_key))
        outbox.accepted.clear()

    later = [Row("later", "anna")]
    database.insert(later)
    expect_sent("set-aside messages stay, and hold no key", WAITING + UNTRIED + later)
    expect_equal("the set-aside messages", outbox.listed("--aside"), ids(SET_ASIDE))

    outbox.run("retry", "--all")
    expect_sent("set-aside messages are sent on command", SET_ASIDE)
    expect_equal("no message is left", outbox.listed(), [])


def main() -> None:
    kinds: dict[str, type[Database]] = {"sqlite": Sqlite, "postgres": Postgres, "mariadb": MariaDb}
    parser = argument_parser(__doc__)
    parser.add_argument("database", choices=kinds)
    arguments = parser.parse_args()

    action = keep if arguments.action == "keep" else check
    first_port = FIRST_PORTS[arguments.database]
    with open_workspace(arguments.programs, first_port) as workspace:
        workspace.start_member()
        with contextlib.closing(kinds[arguments.database](workspace, first_port + 3)) as database:
            action(workspace, database, arguments.folder / "outbox" / f"{arguments.database}.sql")


if __name__ == "__main__":
    main()
