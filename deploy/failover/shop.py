"""The shop of the game day: python3 shop.py ADDRESS OTHER_ADDRESS

POST /orders stores an order, and a message in the outbox. The agent delivers that message to POST /reservations, which
reserves the goods in the second database. GET /health logs in to both databases. GET /trial also writes an order and a
reservation, and rolls them back.
"""

import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

ORDERS, STORAGE = 5441, 5442
address, other_address = sys.argv[1:]


def connect(port):
    hosts = f"{address},{other_address}"
    connection = psycopg2.connect(
        host=hosts, port=port, user="shop", dbname="postgres", target_session_attrs="read-write", connect_timeout=10
    )
    return closing(connection)


def take_order(cursor, item):
    cursor.execute("INSERT INTO orders (item) VALUES (%s)", [item])
    cursor.execute("INSERT INTO oarlock_outbox (topic, body) VALUES ('placed', %s)", [item.encode()])


def reserve(cursor, message_id, item):
    receipt = f"storage/{message_id}"
    cursor.execute("INSERT INTO oarlock_receipts (id, at) VALUES (%s, now()) ON CONFLICT DO NOTHING", [receipt])
    if cursor.rowcount:  # otherwise the message was handled before
        cursor.execute("INSERT INTO reservations (item) VALUES (%s)", [item])


def commit(port, write, *arguments):
    with connect(port) as database, database, database.cursor() as cursor:
        write(cursor, *arguments)


def try_out(port, write, *arguments):
    with connect(port) as database, database.cursor() as cursor:  # closing without a commit rolls back
        cursor.execute("SET LOCAL statement_timeout = '4s'")
        write(cursor, *arguments)


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            if self.path == "/trial":
                try_out(ORDERS, take_order, "trial")
                try_out(STORAGE, reserve, "trial", "trial")
            with connect(ORDERS), connect(STORAGE):
                self.send_response_only(200)
        except psycopg2.Error:
            self.send_response_only(503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self):
        item = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        try:
            if self.path == "/reservations":
                commit(STORAGE, reserve, self.headers["Oarlock-Id"], item)
            else:
                commit(ORDERS, take_order, item)
            self.send_response(201)
        except psycopg2.OperationalError:
            self.send_response(503)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer((address, 8080), Shop).serve_forever()
