"""A client of the JSON API that etcd and Oarlock share. It lets tests read a cluster without any code of the move."""

import base64
import contextlib
import http.client
import json
from typing import Any

from from_etcd.servers import Cluster

Json = dict[str, Any]
ALL_KEYS = {"key": b"\0", "range_end": b"\0"}


class RequestFailed(Exception):
    """The server has refused a request, or has not answered it."""


class JsonClient:
    """One connection, for one thread. After a failure it connects to the next member, and logs in again.

    It logs in as `user` (NAME:PASSWORD), or else as the cluster's user. Requests take bytes; responses have Base64.
    """

    def __init__(self, cluster: Cluster, user: str | None = None, timeout: float = 30) -> None:
        self.cluster = cluster
        self.user = user
        self.timeout = timeout
        self.member_index = 0
        self._connection: http.client.HTTPConnection | None = None
        self._headers: dict[str, str] = {}

    def call(self, path: str, **request: object) -> Json:
        try:
            self._log_in()
            return dict(json.load(self._post(path, request)))
        except (OSError, http.client.HTTPException, RequestFailed) as error:
            self.close()
            self.member_index = (self.member_index + 1) % len(self.cluster.members)
            raise RequestFailed(f"{path}: {error}") from error

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None
        self._headers = {}

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> int:
        """Returns the revision of the write."""
        return int(self.call("kv/put", key=key, value=value, lease=str(lease))["header"]["revision"])

    def revision(self) -> int:
        return int(self.call("kv/range", key=b"any")["header"]["revision"])

    def keys(self, revision: int = 0) -> dict[bytes, Json]:
        records = self.call("kv/range", revision=str(revision), **ALL_KEYS).get("kvs", [])
        return {base64.b64decode(record["key"]): record for record in records}

    def events(self, first: int, last: int) -> list[Json]:
        """Returns the events of these revisions with their previous values. The last revision must have an event."""
        events: list[Json] = []
        self._log_in()
        with contextlib.closing(self):
            stream = self._post("watch", {"create_request": {"start_revision": str(first), "prev_kv": True, **ALL_KEYS}})
            while not events or int(events[-1]["kv"]["mod_revision"]) < last:
                result = json.loads(stream.readline())["result"]
                if result.get("canceled"):
                    raise RequestFailed(f"watch: {result}")
                events += result.get("events", [])
        return events

    def leases(self) -> dict[int, int]:
        """Returns the granted TTL of each lease."""
        ids = [lease["ID"] for lease in self.call("lease/leases").get("leases", [])]
        return {int(lease): int(self.call("lease/timetolive", ID=lease)["grantedTTL"]) for lease in ids}

    def _log_in(self) -> None:
        user = self.user or self.cluster.user
        if user and not self._headers:
            name, _, password = user.partition(":")
            response = json.load(self._post("auth/authenticate", {"name": name, "password": password}))
            self._headers = {"Authorization": response["token"]}

    def _post(self, path: str, request: Json) -> http.client.HTTPResponse:
        if not self._connection:
            address = self.cluster.members[self.member_index].url.partition("://")[2]
            if context := self.cluster.tls_context:
                self._connection = http.client.HTTPSConnection(address, timeout=self.timeout, context=context)
            else:
                self._connection = http.client.HTTPConnection(address, timeout=self.timeout)

        body = json.dumps(request, default=lambda data: base64.b64encode(data).decode())
        self._connection.request("POST", f"/v3/{path}", body.encode(), self._headers)
        response = self._connection.getresponse()
        if response.status != 200:
            raise RequestFailed(response.read().decode(errors="replace"))
        return response
