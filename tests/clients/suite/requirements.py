"""What some scenarios and places need from the machine, by the names that tests/skip uses."""

import os
from collections.abc import Callable

from .obstacles import HAPROXY, has_namespaces

# For each requirement: whether this machine meets it, and what to say if it does not.
REQUIREMENTS: dict[str, tuple[Callable[[], bool], str]] = {
    "previous-release": (lambda: bool(os.environ.get("OARLOCK_PREVIOUS")), "OARLOCK_PREVIOUS is not set"),
    "haproxy": (HAPROXY.exists, f"{HAPROXY} is missing; deploy/setup.sh --clients installs it"),
    "namespaces": (has_namespaces, "unshare cannot give a driver its own /etc/hosts"),
}


def why_missing(requirement: str | None) -> str | None:
    """Returns None if there is no requirement, or this machine meets it."""
    if requirement is None:
        return None
    is_met, reason = REQUIREMENTS[requirement]
    return None if is_met() else reason
