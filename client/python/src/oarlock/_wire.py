"""Conversions between Python's values and the server's JSON.

In JSON, bytes are base64, 64-bit numbers are strings, and fields with their default value are missing.
"""

import binascii
import math
from typing import Any, TypeAlias

from ._errors import Invalid

Json: TypeAlias = dict[str, Any]
Data: TypeAlias = str | bytes


def to_bytes(data: Data, name: str = "a key, name or value") -> bytes:
    if isinstance(data, str):
        try:
            return data.encode("utf-8", "surrogateescape")
        except UnicodeEncodeError as error:
            raise Invalid(f"the text cannot be encoded as UTF-8: {error}") from None
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"{name} must be str or bytes, not {type(data).__name__}")


def to_name(data: Data) -> str:
    """Returns the name of a lock, pool or shard as text. `to_bytes` restores it, even if it is not UTF-8."""
    return to_bytes(data).decode("utf-8", "surrogateescape")


def encode(data: Data) -> str:
    return binascii.b2a_base64(to_bytes(data), newline=False).decode()


def get_bytes(message: Json, field: str) -> bytes:
    return binascii.a2b_base64(message.get(field, ""))


def get_name(message: Json, field: str) -> str:
    return to_name(get_bytes(message, field))


def get_int(message: Json, field: str) -> int:
    return int(message.get(field, 0))


def revision_of(response: Json) -> int:
    return get_int(response.get("header", {}), "revision")


def cluster_of(response: Json) -> int:
    return get_int(response.get("header", {}), "cluster_id")


def integer(name: str, value: int, lowest: int = 0, highest: int = 2**64 - 1) -> str:
    """Checks an argument, and returns it as a number of the JSON."""
    if not isinstance(value, int):
        raise TypeError(f"{name} must be an int, not {type(value).__name__}")
    if not lowest <= value <= highest:
        raise Invalid(f"{name} is {value}; it must be from {lowest} to {highest}")
    return f"{value:d}"


def flag(name: str, value: bool) -> bool:
    """Checks an argument that is a switch. The text "false", as from a settings file, would count as true."""
    if not isinstance(value, int | None):
        raise TypeError(f"{name} must be True or False, not {type(value).__name__}")
    return bool(value)


def seconds(name: str, value: float) -> float:
    """Checks an argument that is a time. Infinity is allowed."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number of seconds, not {type(value).__name__}")
    if not value >= 0:
        raise Invalid(f"{name} is {value}; it must be 0 or more seconds")
    return value


def milliseconds(name: str, value: float) -> str:
    if math.isinf(seconds(name, value)):
        raise Invalid(f"{name} must be finite")
    return integer(f"{name} in milliseconds", math.ceil(value * 1000))


def positive_seconds(name: str, value: float) -> float:
    if milliseconds(name, value) == "0":
        raise Invalid(f"{name} must be above 0")
    return value


def key_range(key: Data) -> Json:
    return {"key": encode(key)}


def prefix_range(prefix: Data) -> Json:
    start = to_bytes(prefix)
    stem = start.rstrip(b"\xff")
    # As the end of a range, a zero byte means "up to the last key".
    end = stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"
    return {"key": encode(start or b"\0"), "range_end": encode(end)}
