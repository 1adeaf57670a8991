"""Sessions that the program manages itself, as the time to live of keys."""

from ._call import Call
from ._errors import Invalid, Rejected
from ._members import Generation
from ._runtime import Core
from ._session import SESSION_NOT_FOUND
from ._wire import get_int, milliseconds, positive_seconds


class LeaseState:
    def __init__(self, call: Call, ttl: float) -> None:
        wanted_ms = milliseconds("ttl", positive_seconds("ttl", ttl))
        # If a response is lost, its session owns nothing and expires.
        opened = call.repeatable("Sessions/Open", {"timeout_ms": wanted_ms, "is_lease": True})
        self.id = get_int(opened, "session")
        self.ttl = get_int(opened, "timeout_ms") / 1000
        self._secret = opened.get("secret", "")
        self._replacements = call.generation.replacements
        if get_int(opened, "timeout_ms") != int(wanted_ms):
            self.close(call)
            raise Invalid(f"ttl is {ttl:g}; it must be at {'least' if self.ttl > ttl else 'most'} {self.ttl:g} seconds")

    def check_generation(self, generation: Generation) -> None:
        # A restore keeps leases, but a new cluster may give the same id to somebody else.
        if generation.replacements != self._replacements:
            raise Rejected("the lease has ended, because the cluster was replaced", SESSION_NOT_FOUND)

    def renew(self, call: Call) -> float:
        response = call.require(self.check_generation).repeatable("Sessions/KeepAlive", {"session": str(self.id)})
        return get_int(response, "valid_for_ms") / 1000

    def close(self, call: Call) -> None:
        try:
            request = {"session": str(self.id), "secret": self._secret}
            call.require(self.check_generation).repeatable("Sessions/Close", request, has_effect=True)
        except Rejected as error:
            if error.code != SESSION_NOT_FOUND:
                raise


class BaseLease:
    def __init__(self, core: Core, state: LeaseState) -> None:
        self._core = core
        self._state = state

    def __repr__(self) -> str:
        return f"<{type(self).__module__}.Lease {self.id} ttl={self.ttl:g}>"

    @property
    def id(self) -> int:
        """The id of its session, which its keys have as `Record.owner`."""
        return self._state.id

    @property
    def ttl(self) -> float:
        """The seconds after the last renewal at which its keys are deleted."""
        return self._state.ttl
