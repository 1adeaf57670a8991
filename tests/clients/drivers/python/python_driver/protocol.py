"""The lines of the drivers' protocol, and their conversion to and from the client's arguments and results."""

import json
import os
import sys
import threading
import time
import traceback
from collections.abc import Iterable
from typing import Any

import oarlock
import oarlock.aio

Json = dict[str, Any]
Hold = oarlock.Hold | oarlock.aio.Hold
CHECK_INTERVAL = 0.05
LOCK_CALLS = ("lock", "read_lock", "write_lock", "semaphore", "campaign")

_output = threading.Lock()


class Failed(Exception):
    """The error of work that was told to fail."""


def now() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def emit(line: Json) -> None:
    text = json.dumps({"at": now(), **line})
    with _output:
        sys.stdout.write(text + "\n")
        sys.stdout.flush()


def exit_between_lines() -> None:
    with _output:
        os._exit(0)


def report_validity(name: str, hold: Hold) -> None:
    at = now()
    try:
        hold.check()
    except oarlock.NotHeld:
        return
    emit({"notice": "valid", "hold": name, "at": at})


def describe(error: BaseException) -> Json:
    fields: Json
    match error:
        case Failed() | oarlock.Exhausted():
            fields = {"error": type(error).__name__}
        case oarlock.Rejected():
            fields = {"error": "Rejected", "code": "TAKEN" if isinstance(error, oarlock.Taken) else error.code}
        case oarlock.NotHeld():
            fields = {"error": "NotHeld", "cause": error.cause}
        case oarlock.NotProposed(code="WRONG_CLUSTER"):
            fields = {"error": "NotProposed", "code": error.code}
        case oarlock.Error():
            fields = {"error": type(error).__name__}
        case _:
            return {"error": "Driver", "message": "".join(traceback.format_exception(error))}
    return {**fields, "message": str(error)}


def health_of(client: oarlock.Client | oarlock.aio.Client) -> Json:
    return {"ready": client.ready, "healthy": client.health().is_healthy()}


def shutdown_arguments(request: Json) -> Json:
    return {"timeout": request["limit"]} if "limit" in request else {}


def decode(text: str) -> bytes:
    return bytes.fromhex(text[4:]) if text.startswith("hex:") else text.encode()


def encode(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeError:
        return f"hex:{data.hex()}"


def pick(request: Json, *names: str) -> Json:
    return {name: request[name] for name in names if request.get(name) is not None}


def settings(request: Json) -> Json:
    files = {"ca_file": request.get("cacert"), "cert_file": request.get("cert"), "key_file": request.get("cert_key")}
    cluster = pick(request, "endpoints", "lineage", "config_file", "token_file", "user", "password")
    return files | cluster | pick(request, "session_timeout", "timeout", "discover") | {"on_event": report_event}


def report_event(event: oarlock.ClientEvent) -> None:
    if isinstance(event, oarlock.ClusterChanged):
        emit({"notice": "cluster_changed", "kind": event.kind})


def write_options(request: Json, holds: dict[str, Any]) -> Json:
    guard = {"guard": holds[request["guard"]]} if request.get("guard") else {}
    return guard | pick(request, "covered", "idempotency_key")


def lock_arguments(request: Json) -> Json:
    value = {"value": decode(request["value"])} if "value" in request else {}
    return value | pick(request, "name", "wait", "lock_delay", "capacity", "weight", "priority", "preempt")


def txn_arguments(request: Json) -> Json:
    if request["call"] == "cas":
        key = decode(request["key"])
        expected = request.get("expected")
        condition = oarlock.Version(key) == 0 if expected is None else oarlock.Value(key) == decode(expected)
        return {"when": [condition], "then": [oarlock.Put(key, decode(request["value"]))]}
    when = [oarlock.Value(decode(key)) == decode(value) for key, value in request.get("when", [])]
    branches = {
        branch: [oarlock.Put(decode(key), decode(value)) for key, value in request.get(branch, [])]
        for branch in ("then", "otherwise")
    }
    return {"when": when, **branches}


def value_of(source: oarlock.Record | oarlock.Leader | None) -> Json:
    return {"value": None if source is None else encode(source.value)}


def records_of(records: Iterable[oarlock.Record]) -> Json:
    return {"records": [[encode(record.key), encode(record.value)] for record in records]}


def item_of(item: list[oarlock.Event] | oarlock.Leader | None) -> Json:
    if not isinstance(item, list):
        return value_of(item)
    events = [[encode(event.key), None if event.deleted else encode(event.value)] for event in item]
    return {"revision": item[0].revision, "events": events}


def read_view(view: object, request: Json) -> Json:
    match view:
        case oarlock.Cache() | oarlock.aio.Cache():
            return records_of(view.values())
        case oarlock.Resolver() | oarlock.aio.Resolver():
            return {"instances": sorted(instance.authority for instance in view)}
        case oarlock.Routes() | oarlock.aio.Routes():
            owner = view.owner(request["shard"])
            return {"owner": owner.instance if owner else None}
    raise TypeError(f"{view!r} is not a view")
