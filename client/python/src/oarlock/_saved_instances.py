"""The file with a resolver's last instances, for a start during an outage. It has the format of the Rust client."""

import contextlib
import json
import os
import time
from collections.abc import Iterable
from typing import NamedTuple

from ._errors import Invalid
from ._registry import Instance, instance_fields, instance_key, parse_instance
from ._types import Record


class SavedInstances(NamedTuple):
    instances: dict[bytes, Instance]
    revision: int
    age: float


def load_instances(path: str, service: str) -> SavedInstances | None:
    """Returns None if the file does not exist."""
    try:
        with open(path, "rb") as file:
            table = json.load(file)
        if table["service"] != service:
            raise ValueError(f"it is of the service {table['service']}")
        keys = {instance_key(service, name).encode(): fields for name, fields in table["instances"].items()}
        parsed = {key: parse_instance(Record(key, json.dumps(fields).encode())) for key, fields in keys.items()}
        age = max(time.time() - table["current_unix_ms"] / 1000, 0)
        return SavedInstances({key: one for key, one in parsed.items() if one}, int(table["revision"]), age)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise Invalid(f"cannot resolve {service} from {path}: {error}; remove the file, or name another") from None


def save_instances(path: str, service: str, instances: Iterable[Instance], revision: int) -> None:
    """Replaces the file atomically, so forked processes may share it."""
    table = {
        "service": service,
        "revision": revision,
        "current_unix_ms": int(time.time() * 1000),
        "instances": {instance.name: instance_fields(instance) for instance in instances},
    }
    temporary = f"{path}.{os.urandom(8).hex()}"
    try:
        # Without a buffer, a process that is forked meanwhile has nothing to write a second time.
        with open(temporary, "xb", buffering=0) as file:
            rest = json.dumps(table).encode()
            while rest:
                rest = rest[file.write(rest) :]
            os.fsync(file.fileno())
        os.replace(temporary, path)
    except OSError:
        with contextlib.suppress(OSError):
            os.unlink(temporary)
        raise
