"""Peers that are not healthy members."""

import contextlib
import http.client
import http.server
import itertools
import math
import os
import random
import socket
import socketserver
import threading
import time
import unittest
from collections.abc import Iterable, Iterator
from unittest import mock

import oarlock
from oarlock._binding import ClusterIdentity
from oarlock._http import Connection

from .support import TIMEOUT, endpoint

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"


class PeerTest(unittest.TestCase):
    def client(self, parts: Iterable[bytes], timeout: float = 0.5, scheme: str = "http") -> oarlock.Client:
        """Returns a client that knows only one `peer`."""
        return self.enterContext(oarlock.Client(self.peer(parts, scheme), timeout=timeout, discover=False))

    def peer(self, parts: Iterable[bytes], scheme: str = "http") -> str:
        """Returns the URL of a peer that sends these parts, with a pause after each."""
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))

        def serve() -> None:
            with contextlib.suppress(OSError), listener.accept()[0] as connection:
                connection.recv(1 << 16)
                for part in parts:
                    connection.sendall(part)
                    time.sleep(0.002)

        threading.Thread(target=serve, daemon=True).start()
        return f"{scheme}://127.0.0.1:{listener.getsockname()[1]}"

    def test_trickled_bytes_do_not_extend_the_timeout(self) -> None:
        for start, scheme in (
            (HEAD + b"Padding: ", "http"),
            (HEAD + b"Content-Length: 100000000\r\n\r\n", "http"),
            (b"\x16\x03\x03\x40\x00", "https"),
        ):
            client = self.client(itertools.chain([start], itertools.repeat(b" ")), scheme=scheme)
            began = time.monotonic()
            self.assertRaises(oarlock.NotProposed, client.get, "a")
            self.assertLess(time.monotonic() - began, 25)

    def test_large_write_gets_more_time_for_its_answer(self) -> None:
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))

        def refuse_slowly() -> None:
            with listener, listener.accept()[0] as connection:
                request = connection.makefile("rb")
                request.readline()
                request.read(int(http.client.parse_headers(request)["Content-Length"]))
                time.sleep(2)
                connection.sendall(b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")

        threading.Thread(target=refuse_slowly, daemon=True).start()
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        client = self.enterContext(oarlock.Client(url, timeout=TIMEOUT, discover=False))
        transport = client._core.transport()
        transport.generation.log_clock.set(1)
        transport.tracker._accept(transport.members.current, ClusterIdentity())
        self.assertRaisesRegex(oarlock.Invalid, "too large", client.put, "a", bytes(20 << 20))

    def test_peer_without_the_api_is_avoided(self) -> None:
        client = self.enterContext(oarlock.Client([self.web_server(), endpoint()], timeout=TIMEOUT, discover=False))
        client.put(self.id(), "written")

    def test_peer_without_the_api_is_named(self) -> None:
        client = self.enterContext(oarlock.Client(self.web_server(), timeout=TIMEOUT))
        self.assertRaisesRegex(oarlock.Invalid, "0.4", client.get, "a")

    def web_server(self) -> str:
        class NotFound(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                self.wfile.write(b"HTTP/1.0 404 Not Found\r\nContent-Length: 0\r\n\r\n")

        server = self.enterContext(socketserver.TCPServer(("127.0.0.1", 0), NotFound))
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_address[1]}"


class ScriptedSocket:
    """A socket that delivers a response in random parts, and then ends."""

    def __init__(self, response: bytes, generator: random.Random) -> None:
        cuts = sorted(generator.sample(range(1, len(response)), generator.randrange(min(len(response), 40))))
        self.parts = [response[start:end] for start, end in itertools.pairwise([0, *cuts, len(response)])]

    def settimeout(self, timeout: float) -> None:
        pass

    def recv(self, size: int) -> bytes:
        return self.parts.pop(0) if self.parts else b""


class ParserFuzzTest(unittest.TestCase):
    """Random responses. FUZZ_CASES sets their number."""

    def cases(self) -> Iterator[tuple[random.Random, list[bytes], bytes]]:
        """Yields the lines of a body, and a valid response with them."""
        for seed in range(int(os.environ.get("FUZZ_CASES", 500))):
            generator = random.Random(seed)
            lines = [bytes(generator.choices(b"0a;\r\xff", k=generator.randrange(20))) for _ in range(seed % 4)]
            body = b"".join(line + b"\n" for line in lines)
            size = generator.randint(1, 30)
            chunks = [body[start : start + size] for start in range(0, len(body), size)]
            chunked = b"".join(b"%X%s\r\n%s\r\n" % (len(part), generator.choice([b"", b";a"]), part) for part in chunks)
            framings = [
                b"Content-Length: %d\r\n\r\n%s" % (len(body), body),
                b"transfer-encoding: chunked\r\n\r\n%s0\r\n%s\r\n" % (chunked, generator.choice([b"", b"A: b\r\n"])),
                b"\r\n" + body,
            ]
            yield generator, lines, HEAD + generator.choice(framings)

    def receiving(self, response: bytes, generator: random.Random) -> Connection:
        with mock.patch("socket.socket", lambda *_: ScriptedSocket(response, generator)):
            connection = Connection(socket.AF_INET)
        connection.send(b"", math.inf)
        connection.read_head(math.inf)
        return connection

    def test_splits_do_not_change_the_result(self) -> None:
        for generator, lines, response in self.cases():
            connection = self.receiving(response, generator)
            self.assertEqual(connection.read_body(math.inf), b"".join(line + b"\n" for line in lines), response)
            self.assertEqual(connection.is_reusable(), not response.startswith(HEAD + b"\r\n"), response)
            stream = self.receiving(response, generator)
            self.assertEqual([stream.read_line(math.inf) for _ in lines], lines, response)
            self.assertRaises(ConnectionError, stream.read_line, math.inf)

    def test_truncated_body_is_never_taken_for_whole(self) -> None:
        for generator, _, response in self.cases():
            if not response.startswith(HEAD + b"\r\n"):
                with self.assertRaises(OSError, msg=response):
                    self.receiving(response[: generator.randrange(1, len(response))], generator).read_body(math.inf)

    def test_damaged_response_raises_nothing_but_os_error(self) -> None:
        for generator, _, response in self.cases():
            damaged = bytearray(response)
            for _ in range(generator.randint(1, 4)):
                start = generator.randrange(len(damaged))
                insertion = generator.choice([generator.randbytes(2), b"", b"\r\n", b"-", b"\xb2", b"9" * 30])
                damaged[start : start + generator.randrange(4)] = insertion
            for read in (Connection.read_body, Connection.read_line):
                with contextlib.suppress(OSError):
                    read(self.receiving(bytes(damaged), generator), math.inf)
