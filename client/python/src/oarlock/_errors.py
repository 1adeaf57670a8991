"""Exceptions. The class of each one says whether the operation happened."""

import re
from typing import Any, Self

WRONG_CLUSTER = "WRONG_CLUSTER"
_PAUSE_LEFT = re.compile(r"^paused for \d+ ms: ")


class Error(Exception):
    """Base class of all exceptions of this package.

    Attributes:
        message: The problem and its reason, for people.
        code: The server's error code, such as ``"FENCED"``, or an empty string.
        reason: Why a lock or a pool refused, such as ``"TAKEN"`` or ``"POOL_NOT_FOUND"``, or an empty string.
    """

    def __init__(self, message: str, code: str = "", reason: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.code = code
        self.reason = reason
        # The server's `oarlock.v1.Error`, if it sent one.
        self._details: dict[str, Any] = {}
        # Whether a login has failed that can succeed once its password file or token file is replaced.
        self._awaits_new_file = False

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args), self.__dict__

    def _copy(self) -> Self:
        """Returns the error without its traceback. An instance that is raised repeatedly would accumulate frames."""
        copy = type(self).__new__(type(self), *self.args)
        copy.__dict__.update(self.__dict__)
        return copy


def _restore(cls: type[Error], args: tuple[object, ...]) -> Error:
    return cls.__new__(cls, *args)


class NotProposed(Error):
    """The operation did not happen and will not, so it is safe to repeat. The client has retried until its timeout."""


class Rejected(Error):
    """The cluster rejected the operation. It fails again unless the state changes."""


class Fenced(Rejected):
    """A write was rejected because its guard is stale: the lock, lead or shard is lost."""


class Taken(Rejected):
    """A lock was not granted within ``wait``."""


class Exhausted(Rejected):
    """No attempt of a run of `Client.once` has succeeded, and none is left."""


class Compacted(Rejected):
    """The requested revision is no longer in the history, or the cluster was restored or replaced."""

    @property
    def oldest_revision(self) -> int:
        """The oldest revision that can still be read."""
        return int(self._details.get("oldest_revision", 0))


class Unknown(Error):
    """The write may have happened, or may still happen. Read the state, or repeat it with its ``idempotency_key``."""


class Invalid(Error, ValueError):
    """The request or a setting is invalid. Nothing happened."""


class Closed(Invalid):
    """The client, or the object that was used, is closed or shutting down. Nothing happened."""


class Cancelled(Error):
    """The ``cancel`` event ended the wait for a lock. You do not hold the lock."""


_CAUSES = {
    "released": "it was released",
    "expired": "its session expired",
    "closed": "its session was closed",
    "revoked": "an operator revoked it",
    "preempted": "a candidate with a higher priority took the lead",
    "handed_off": "the lead was handed to another candidate",
    "forced": "an operator took it away",
    "moved": "it moved to another member",
    "unconfirmed": "the cluster did not confirm its session in time",
    "unobserved": "it was lost while the client was disconnected",
    "forked": "it belongs to the parent of this forked process",
}


class NotHeld(Error):
    """A lock, lead or shard is lost, or may be lost. Stop all work that needs it.

    Attributes:
        name: The name of the lock, election or shard.
        cause: ``released``, ``expired``, ``closed``, ``revoked``, ``preempted``, ``handed_off``, ``forced``,
            ``moved``, ``unconfirmed``, ``unobserved`` or ``forked``.
    """

    def __init__(self, name: str, cause: str) -> None:
        super().__init__(f"{name!r} is not held: {_CAUSES.get(cause, cause)}")
        self.name = name
        self.cause = cause


def is_temporary(error: Error) -> bool:
    """Returns whether the same request may succeed a moment later, at this member or another."""
    # Space becomes free only when an operator frees some.
    return isinstance(error, Unknown) or (isinstance(error, NotProposed) and error.code != "NO_SPACE")


def is_mistake(error: BaseException) -> bool:
    """Returns whether only a change of the program helps. An operator can repair a login, a permission or a proxy."""
    if isinstance(error, Rejected):
        return error.reason == "BAD_REQUEST" or error.code in ("INVALID_ARGUMENT", "TOO_LARGE")
    codes = ("", "INVALID_ARGUMENT", "TOO_LARGE")
    return isinstance(error, Invalid) and error.code in codes and not error._awaits_new_file


def is_paused(error: Error) -> bool:
    """Returns whether the pause after a failover or a recovery is the reason. Every member would refuse the request."""
    if error.code != "UNAVAILABLE":
        return False
    # The second form is that of release 0.4.
    return bool(_PAUSE_LEFT.match(str(error._details.get("message")))) or "are paused after a failover" in error.message


def needs_login(error: Error) -> bool:
    return bool(error._details.get("needs_login"))


def closed_error(what: str = "client") -> Closed:
    return Closed(f"the {what} is closed")


def shutdown_error() -> Closed:
    return Closed("the client is shutting down")


def from_details(details: dict[str, Any]) -> Error:
    """Converts an `oarlock.v1.Error`."""
    code = str(details.get("code", ""))
    message = str(details.get("message", code))
    if code == "UNAVAILABLE" and message.startswith("wrong cluster: "):
        code = WRONG_CLUSTER
    elif code == "UNAVAILABLE":
        # Without the changing number, repeated refusals are equal, and are logged once.
        message = _PAUSE_LEFT.sub("", message)
    reason = str((details.get("object") or details.get("pool") or {}).get("reason", ""))
    cls: type[Error]
    match details.get("certainty"):
        case "NOT_PROPOSED" if code in ("INVALID_ARGUMENT", "TOO_LARGE", "UNIMPLEMENTED", "PERMISSION_DENIED"):
            cls = Invalid
        case "NOT_PROPOSED":
            cls = NotProposed
        case "REJECTED" if reason == "TAKEN":
            cls = Taken
        case "REJECTED":
            cls = {"FENCED": Fenced, "COMPACTED": Compacted}.get(code, Rejected)
        case _:
            cls = Unknown
    error = cls(message, code, reason)
    error._details = details
    return error


def from_status(status: dict[str, Any]) -> Error:
    """Converts the body of a failed call, or the last line of a stream."""
    details = status.get("details")
    if isinstance(details, dict):
        return from_details(details)
    message = str(status.get("message", ""))
    # Without details, there is only gRPC's status code.
    match status.get("code"):
        case 3 | 11:
            return Invalid(message, "INVALID_ARGUMENT")
        case 7 | 16:
            return Rejected(message, "PERMISSION_DENIED")
        case 12:
            return Invalid(message, "UNIMPLEMENTED")
        case _:
            return Unknown(message)
