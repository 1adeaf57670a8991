"""Differences that `oarlock etcd verify` must find. Each replaces bytes of a real snapshot by as many others."""

import base64
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass

from from_etcd.json_client import Json, JsonClient

# Leases with the TTL of `LEASE_SECONDS`. The first has a key.
LEASES = (0x7A000001, 0x7A000002, 0x7A000003)
LEASE_SECONDS = 100_000


@dataclass(frozen=True)
class PlantedDifference:
    # Regular expression for the line that `verify` must print, with the changed file as its source.
    report: str
    replacements: Mapping[bytes, bytes]

    def apply(self, snapshot: bytes) -> bytes:
        """Returns the changed snapshot, with a correct checksum."""
        database = snapshot[:-32]
        for old, new in self.replacements.items():
            assert len(old) == len(new) and old in database, f"cannot plant: {self.report}"
            database = database.replace(old, new)
        return database + hashlib.sha256(database).digest()


def write_old_targets(client: JsonClient) -> None:
    """Writes what will lie below the compacted revision, so that no event reveals a difference."""
    for lease in LEASES:
        client.call("lease/grant", ID=lease, TTL=LEASE_SECONDS)
    client.call("auth/role/add", name="spare-role-1")
    client.call("auth/role/grant", name="spare-role-1", perm={"permType": "READ", "key": b"/permitted-1"})
    client.call("auth/role/add", name="unused-role-1")
    client.call("auth/role/add", name="ops")
    client.call("auth/user/add", name="spare-user-1", options={"no_password": True})
    client.call("auth/user/grant", user="spare-user-1", role="spare-role-1")

    keys = [b"/planted/" + name for name in (b"value", b"create", b"version", b"lease", b"name-1", b"mod-1", b"mod-2")]
    client.call("kv/txn", success=[{"request_put": {"key": key}} for key in keys])
    for key in keys * 2:
        client.put(key, b"1", LEASES[0])


def write_new_targets(client: JsonClient) -> None:
    """Writes history that no present key reveals."""
    client.put(b"/planted/event", b"overwritten-1")
    client.put(b"/planted/event", b"present")


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def protobuf(*fields: int | bytes) -> bytes:
    """Encodes a message whose fields are numbered from 1."""
    encoded = b""
    for number, field in enumerate(fields, 1):
        if isinstance(field, int):
            encoded += varint(number << 3) + varint(field)
        else:
            encoded += varint(number << 3 | 2) + varint(len(field)) + field
    return encoded


def planted_differences(keys: Mapping[bytes, Json], compacted: int) -> list[PlantedDifference]:
    """Returns the differences for a snapshot with these keys and this compacted revision."""

    def change(name: bytes, **changes: int | bytes) -> dict[bytes, bytes]:
        record = keys[b"/planted/" + name]
        fields: dict[str, int | bytes] = {"key": b"/planted/" + name}
        fields |= {number: int(record[number]) for number in ("create_revision", "mod_revision", "version")}
        fields |= {"value": base64.b64decode(record["value"]), "lease": int(record["lease"])}
        return {protobuf(*fields.values()): protobuf(*(fields | changes).values())}

    def lease(lease_id: int, seconds: int = LEASE_SECONDS) -> bytes:
        return lease_id.to_bytes(8) + protobuf(lease_id, seconds)

    def mark(revision: int) -> bytes:
        return b"CompactRev" + revision.to_bytes(8)

    created = int(keys[b"/planted/create"]["create_revision"])
    # A row's position fixes its mod revision, so two keys that are otherwise equal trade their rows.
    traded = change(b"mod-1", key=b"/planted/mod-2") | change(b"mod-2", key=b"/planted/mod-1")
    differences = {
        r"key .*/planted/value.* has another value$": change(b"value", value=b"2"),
        r"key .*/planted/create.* has create revision \d+ instead of \d+$": change(b"create", create_revision=created + 1),
        r"key .*/planted/mod-1.* has mod revision \d+ instead of \d+$": traded,
        r"key .*/planted/version.* has version 3 instead of 2$": change(b"version", version=2),
        r"key .*/planted/lease.* has lease \w+ instead of \w+$": change(b"lease", lease=LEASES[1]),
        r"key .*/name-2.* is missing\n(.*\n)*key .*/name-1.* is not in the source": change(b"name-1", key=b"/planted/name-2"),
        r"history: .*/planted/event.* has another value": {b"overwritten-1": b"overwritten-2"},
        rf"the compacted revision is {compacted} instead of {compacted + 1}": {mark(compacted): mark(compacted + 1)},
        r"lease 7a000002 has a time to live": {lease(LEASES[1]): lease(LEASES[1], LEASE_SECONDS + 1)},
        r"lease 7a000003 is not in the source\nlease 7a000004 is missing": {lease(LEASES[2]): lease(LEASES[2] + 1)},
        r'user "app" has the roles': {b"\x1a\x03app": b"\x1a\x03ops"},
        r'user "spare-user-2" is missing\nuser "spare-user-1" is not in the source': {b"spare-user-1": b"spare-user-2"},
        r'role "spare-role-1" has other permissions': {b"/permitted-1": b"/permitted-2"},
        r'role "unused-role-2" is missing\nrole "unused-role-1" is not in the source': {b"unused-role-1": b"unused-role-2"},
        r"authentication is on": {b"authEnabled\x01": b"authEnabled\x00"},
    }
    return [PlantedDifference(report, replacements) for report, replacements in differences.items()]
