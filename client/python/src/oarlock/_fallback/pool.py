"""`Departures.Depart` by the operator's request. If the process is killed meanwhile, its instance stays draining."""

from .._call import Call
from .._wire import Json, get_int


def begin_drain(call: Call, names: Json) -> None:
    call.write("Pools/SetMemberState", {**names, "state": "DRAINING"})


def has_successor(call: Call, names: Json) -> bool:
    members = call.read("Pools/Describe", {"pool": names["pool"]}).get("described", {}).get("members", [])
    others = (member for member in members if member.get("instance") != names["instance"])
    return any(get_int(member, "session") and member.get("state", "ACTIVE") == "ACTIVE" for member in others)
