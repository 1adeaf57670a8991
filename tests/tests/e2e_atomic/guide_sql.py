"""Runs every SQL statement of the guides on messages in one database, with awkward values.

Usage: guide_sql.py DATABASE URL. The database must have Oarlock's tables. Statements and parameters come from the pages,
so that the drivers convert the values as they do for a reader.
"""

import ast
import importlib
import re
import sqlite3
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

GUIDES = Path(__file__).resolve().parents[3] / "docs/guides"
PAGES = ["messages.md", "journal.md"]
STATEMENT = r"(?:INSERT|UPDATE|DELETE|SELECT) "
VALUES = ["1", r'{"path": "C:\\temp"}', r'{"say": "\"hi\" \u00eb"}', r"\x41", "it's 100% ?", "größe 🚣\n", ""]


@dataclass(frozen=True)
class Statement:
    sql: str
    # Python expression for the parameters.
    parameters: str = "[]"


def statements(page: str, database: str) -> list[Statement]:
    """Returns the statements in the page's code and text, without those that are meant for other databases."""
    text = (GUIDES / page).read_text()
    found = []
    for code in re.findall(r"```python\n(.*?)```", text, re.DOTALL):
        for call in ast.walk(ast.parse(code)):
            if isinstance(call, ast.Call) and isinstance(call.func, ast.Attribute) and call.func.attr == "execute":
                found.append(Statement(ast.literal_eval(call.args[0]), *map(ast.unparse, call.args[1:])))
    for code in re.findall(r"```rust\n(.*?)```", text, re.DOTALL):
        found += map(Statement, re.findall(f'"({STATEMENT}.*?)"', code))
    found += map(Statement, re.findall(f"`({STATEMENT}[^`]*)`", text))
    assert len(found) == len(re.findall(f'["`]{STATEMENT}', text)), f"{page} has SQL in a place that this test misses"

    # Each receipt statement must be in the table, which names its databases.
    databases = {sql: names.split(", ") for names, sql in re.findall(r"^\| (.*) \| `(INSERT .*)` \|$", text, re.MULTILINE)}
    receipts = [Statement(sql, "receipt") for sql, names in databases.items() if database in names]
    assert all(one.sql in databases for one in found if "INTO oarlock_receipts" in one.sql)
    return [one for one in found if one.sql not in databases] + receipts


def connect(database: str, url: str) -> Any:
    if database == "SQLite":
        return sqlite3.connect(url.removeprefix("sqlite:"))
    if database == "PostgreSQL":
        return importlib.import_module("psycopg2").connect(url)
    parts = urlsplit(url)
    return importlib.import_module("pymysql").connect(host=parts.hostname, port=parts.port, user=parts.username, database=parts.path[1:])


def check(database: str, cursor: Any, guides: list[Statement], value: str) -> None:
    def run(statement: Statement) -> int:
        parameters = eval(statement.parameters, {"order": value, "message": value, "receipt": f"shop/{value}"})
        sql = statement.sql.replace("%s", "?") if database == "SQLite" else statement.sql
        cursor.execute(sql, parameters if isinstance(parameters, list) else [parameters])
        return int(cursor.rowcount)

    def column(query: str) -> list[bytes]:
        cursor.execute(query)
        return [cell.encode() if isinstance(cell, str) else bytes(cell) for (cell,) in cursor.fetchall()]

    for statement in guides:
        changed = run(statement)
        if "INTO oarlock_receipts" in statement.sql:
            assert (changed, run(statement)) == (1, 0), f"{statement.sql} does not recognize a repeated {value!r}"
            assert column("SELECT id FROM oarlock_receipts") == [f"shop/{value}".encode()]

    bodies = column("SELECT body FROM oarlock_outbox")
    assert bodies == [value.encode()] * len(PAGES), f"{value!r} was stored as {bodies}"
    assert column("SELECT id FROM oarlock_receipts") == [], f"the receipt of {value!r} was not inserted and deleted"


def main() -> None:
    database, url = sys.argv[1:]
    guides = [statement for page in PAGES for statement in statements(page, database)]
    assert sum("INTO oarlock_receipts" in one.sql for one in guides) == 1, f"the guide has no receipt for {database}"

    connection = connect(database, url)
    cursor = connection.cursor()
    cursor.execute("CREATE TABLE account (id integer, cents integer)")
    # Orders have numbers, so only these are inserted here.
    cursor.execute("CREATE TABLE paid (id integer)")
    connection.commit()
    for value in VALUES:
        check(database, cursor, [one for one in guides if value.isdigit() or "INTO paid" not in one.sql], value)
        connection.rollback()

    # Programs may leave out the time of a receipt in every database.
    cursor.execute("INSERT INTO oarlock_receipts (id) VALUES ('shop/1')")


if __name__ == "__main__":
    main()
