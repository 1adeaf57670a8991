"""Runs a Kubernetes API server on loopback that stores its objects in a cluster, and lists objects through it."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import time
from base64 import b64decode, b64encode
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

from .dns import free_port
from .runs import Running
from .scenes import ask
from .servers import Trouble

SERVERS = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"))
INSTALLED = SERVERS / "kubernetes-1.34/bin/kube-apiserver"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
# Number of objects that one transaction stores.
BATCH = 100
# Seconds within which the API server must be ready.
START_SECONDS = 120


@contextmanager
def api_server(program, cluster):
    """Yields a client of a new API server without a watch cache. The server ends with the block."""
    directory = cluster.directory / "kubernetes"
    directory.mkdir()
    token, port, key = secrets.token_hex(16), free_port(), directory / "accounts.key"
    (directory / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, stderr=subprocess.DEVNULL)
    flags = {
        "etcd-servers": cluster.endpoints(), "watch-cache": "false", "bind-address": "127.0.0.1", "secure-port": port,
        "advertise-address": "127.0.0.1", "endpoint-reconciler-type": "none", "cert-dir": directory,
        "token-auth-file": directory / "tokens.csv", "service-cluster-ip-range": "10.1.0.0/24",
        "service-account-issuer": "oarlock-bench", "service-account-key-file": key,
        "service-account-signing-key-file": key,
    }
    log = directory / "log"
    with open(log, "w") as output:
        with Running([program, *(f"--{name}={value}" for name, value in flags.items())], output) as process:
            client, deadline = ApiClient(cluster, port, token, directory / "apiserver.crt"), time.time() + START_SECONDS
            while not client.is_ready():
                if process.poll() is not None or time.time() > deadline:
                    raise Trouble(f"kube-apiserver did not start: {log.read_text()[-1000:]}")
                time.sleep(0.5)
            yield client


class ApiClient:
    """A client of one API server."""

    def __init__(self, cluster, port, token, certificate):
        self.cluster, self.port, self.token, self.certificate = cluster, port, token, certificate

    def connect(self):
        context = ssl.create_default_context(cafile=self.certificate)
        return http.client.HTTPSConnection("127.0.0.1", self.port, context=context, timeout=120)

    def call(self, connection, path, body=None):
        """Returns the response in protobuf, which the clients within Kubernetes use."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json",
                   "Accept": "application/vnd.kubernetes.protobuf, */*"}
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise Trouble(f"kube-apiserver answered {path} with {response.status}: {content[:300]}")
        return content

    def is_ready(self):
        try:
            return all(self.call(self.connect(), path) for path in ("/readyz", "/api/v1/namespaces/default"))
        except (OSError, Trouble):
            return False

    def create_config_maps(self, count):
        """Creates one config map through the API server, and copies its record in the store, which is much faster."""
        def name(number):
            return f"listed-{number:09}".encode()

        def key(number):
            return b64encode(b"/registry/configmaps/default/" + name(number)).decode()

        first = {"metadata": {"name": name(0).decode()}, "data": {"value": secrets.token_hex(512)}}
        self.call(self.connect(), CONFIG_MAPS, first)
        member = self.cluster.endpoints().split(",")[0]
        record = b64decode(ask(self.cluster, "/v3/kv/range", {"key": key(0)}, member)["kvs"][0]["value"])
        for batch in range(1, count, BATCH):
            puts = [{"key": key(number), "value": b64encode(record.replace(name(0), name(number))).decode()}
                    for number in range(batch, min(batch + BATCH, count))]
            ask(self.cluster, "/v3/kv/txn", {"success": [{"request_put": put} for put in puts]}, member)

    def list_config_maps(self, limit):
        """Lists all config maps in pages. Returns the milliseconds of the calls, and the number of objects."""
        connection, seconds, count, token = self.connect(), 0, 0, b""
        while True:
            began = time.monotonic()
            response = self.call(connection, f"{CONFIG_MAPS}?{urlencode({'limit': limit, 'continue': token})}")
            seconds += time.monotonic() - began
            # Four bytes mark the format. The envelope's field 2 is the list, which has metadata (1) and items (2).
            page = list(fields(dict(fields(memoryview(response)[4:]))[2]))
            count += sum(number == 2 for number, _ in page)
            token = bytes(dict(fields(dict(page)[1])).get(3, b""))
            if not token:
                return seconds * 1000, count


def fields(message):
    """Yields number and content of the strings and messages in a protobuf message. Skips its varints."""
    position = 0
    while position < len(message):
        tag, position = varint(message, position)
        value, position = varint(message, position)
        if tag & 7 == 2:
            yield tag >> 3, message[position:position + value]
            position += value


def varint(message, position):
    """Returns the number at a position, and the position after it."""
    value, shift = 0, 0
    while True:
        byte = message[position]
        value, shift, position = value | (byte & 0x7F) << shift, shift + 7, position + 1
        if byte < 0x80:
            return value, position
