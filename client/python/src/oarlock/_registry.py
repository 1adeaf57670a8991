"""Records of service discovery: one ephemeral key with JSON for each instance of a service."""

import contextlib
import dataclasses
import enum
import ipaddress
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from ._concurrency import logger
from ._errors import Invalid
from ._types import Record
from ._wire import integer, to_bytes

_NAME = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_ITEMS_MAX = 64
_WORD_BYTES_MAX = 63
_TEXT_BYTES_MAX = 1024


class Health(enum.StrEnum):
    """The health of an instance. Only `PASSING` and `WARNING` instances get new work."""

    PASSING = "passing"
    WARNING = "warning"
    DRAINING = "draining"
    CRITICAL = "critical"


@dataclass(frozen=True, slots=True)
class Instance:
    """A registered instance of a service.

    Attributes:
        name: Its name within the service.
        address: An IP address or a host name.
        ports: Further ports by name, such as ``metrics``.
        weight: Its share of the load, relative to other instances.
    """

    name: str
    address: str
    port: int = 0
    zone: str = ""
    weight: int = 100
    tags: tuple[str, ...] = ()
    metadata: Mapping[str, str] = field(default_factory=dict, hash=False)
    ports: Mapping[str, int] = field(default_factory=dict, hash=False)
    health: Health = Health.PASSING
    health_reason: str = ""

    @property
    def is_usable(self) -> bool:
        """Whether the instance may get new work."""
        return self.health in (Health.PASSING, Health.WARNING)

    @property
    def authority(self) -> str:
        """Address and port as in a URL, such as ``10.0.0.7:80`` or ``[::1]:80``."""
        return f"[{self.address}]:{self.port}" if ":" in self.address else f"{self.address}:{self.port}"


def service_prefix(service: str) -> str:
    return f"/oarlock/services/{_checked_name('service', service)}/"


def instance_key(service: str, instance: str) -> str:
    return service_prefix(service) + _checked_name("instance", instance)


def parse_health(health: str) -> Health:
    try:
        return Health(health)
    except ValueError:
        raise Invalid(f"health is {health!r}; it must be one of {', '.join(Health)}") from None


def encode_instance(instance: Instance) -> bytes:
    """Checks an instance, and returns the value of its key."""
    _check(instance)
    return to_bytes(json.dumps(instance_fields(instance), separators=(",", ":"), ensure_ascii=False))


def as_draining(key: bytes, value: bytes) -> bytes:
    """Returns the record for the time of a shutdown. A worse health stays."""
    instance = parse_instance(Record(key, value))
    assert instance, "a registration writes only valid instances"
    if not instance.is_usable:
        return value
    return encode_instance(dataclasses.replace(instance, health=Health.DRAINING, health_reason="shutdown"))


def warn_if_unreachable(instance: Instance) -> None:
    with contextlib.suppress(ValueError):
        if ipaddress.ip_address(instance.address).is_unspecified:
            logger.warning("the address %s is only for listening; register one that others can reach", instance.address)


def instance_fields(instance: Instance) -> dict[str, object]:
    record = {
        "address": instance.address,
        "port": instance.port,
        "ports": dict(instance.ports),
        "zone": instance.zone,
        "weight": instance.weight,
        "tags": instance.tags,
        "metadata": dict(instance.metadata),
        "health": instance.health,
        "health_reason": instance.health_reason,
    }
    return {name: value for name, value in record.items() if value or name in ("port", "weight")}


def parse_instance(record: Record) -> Instance | None:
    """Returns None for a record that is not an instance. Anybody may write any value below the registry's prefix."""
    try:
        fields = json.loads(record.value)
        instance = Instance(
            name=_checked_name("instance", record.key.decode().split("/", 4)[4]),
            address=fields["address"],
            port=fields.get("port", 0),
            zone=fields.get("zone", ""),
            weight=fields.get("weight", 100),
            tags=tuple(fields.get("tags", ())),
            metadata=dict(fields.get("metadata", {})),
            ports=dict(fields.get("ports", {})),
            health=Health(fields.get("health", "passing")),
            health_reason=fields.get("health_reason", ""),
        )
        _check_types(instance)
    except (ValueError, TypeError, LookupError, RecursionError):
        return None
    return instance


def _checked_name(what: str, name: str) -> str:
    if not re.fullmatch(_NAME, name):
        raise Invalid(f"{what} is {name!r}; it must have 1 to 63 of a-z, 0-9 and hyphens, with no hyphen at either end")
    return name


def _check_types(instance: Instance) -> None:
    for port in (instance.port, *instance.ports.values()):
        integer("port", port, 0, 65535)
    integer("weight", instance.weight, 0, 2**32 - 1)
    names = (*instance.tags, *instance.ports, *instance.metadata)
    for text in (instance.address, instance.zone, instance.health_reason, *names, *instance.metadata.values()):
        if not isinstance(text, str):
            raise TypeError(f"expected str, not {text!r}")


def _check(instance: Instance) -> None:
    _check_types(instance)
    if not _is_address(instance.address):
        raise Invalid(f"address is {instance.address!r}; it must be an IP address or a host name, without a port")
    for what, words in (("ports", instance.ports), ("tags", instance.tags), ("metadata", instance.metadata)):
        if len(words) > _ITEMS_MAX:
            raise Invalid(f"{what} has {len(words)} items; at most {_ITEMS_MAX} are allowed")
        for word in words:
            _check_word(f"a name in {what}", word)
    if instance.zone:
        _check_word("zone", instance.zone)
    for text in (instance.health_reason, *instance.metadata.values()):
        if len(to_bytes(text)) > _TEXT_BYTES_MAX:
            raise Invalid(f"a value of metadata, or the reason for a health, has more than {_TEXT_BYTES_MAX} bytes")


def _check_word(what: str, word: str) -> None:
    if not 0 < len(to_bytes(word)) <= _WORD_BYTES_MAX or re.search(r"[\x00-\x1f\x7f-\x9f]", word):
        raise Invalid(f"{what} is {word!r}; it must have 1 to {_WORD_BYTES_MAX} bytes and no control characters")


def _is_address(address: str) -> bool:
    try:
        ipaddress.ip_address(address)
    except ValueError:
        labels = address.removesuffix(".").lower().replace("_", "a").split(".")
        # A name that ends with a number is a malformed IPv4 address.
        return len(address) <= 253 and not labels[-1].isdigit() and all(re.fullmatch(_NAME, part) for part in labels)
    return "%" not in address
