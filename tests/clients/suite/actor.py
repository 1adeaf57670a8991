"""A driver process, with the calls that a scenario makes on it. README.md describes the protocol."""

import asyncio
import contextlib
import json
import re
import signal
from collections.abc import Sequence
from typing import Any

from members import pause_process

from .invariant import Hold
from .proxy import Network
from .trace import Json, ScenarioFailure, Trace, eventually, expect, now, within_step

ACQUIRING_CALLS = {"lock", "read_lock", "write_lock", "semaphore", "campaign"}
# The calls that run the driver's work, and the fields that together name what it holds.
RESOURCE_FIELDS = {"join_pool": ["pool"], "lead": ["name"], "work": ["queue"], "once": ["name", "slot"]}
# The name of the lock or election, unless a call gives another.
LOCK = "/lock"
# Words by which an operator finds each kind of change in a log.
CHANGE_WARNINGS = {"failover": "fail(ed )?over", "recovery": "recover|restor", "replacement": "replace"}


def replace_prefix(value: Any, old: str, new: str) -> Any:
    """Replaces the beginning of all strings in a JSON value."""
    if isinstance(value, str) and value.startswith(old):
        return new + value.removeprefix(old)
    if isinstance(value, list):
        return [replace_prefix(item, old, new) for item in value]
    if isinstance(value, dict):
        return {key: replace_prefix(item, old, new) for key, item in value.items()}
    return value


def describe(message: Json) -> str:
    return " ".join(f"{key}={value}" for key, value in message.items() if key not in ("id", "at"))


class Call:
    """A call that was sent. An expected value that is a tuple lists alternatives."""

    def __init__(self, actor: "Actor", request: Json) -> None:
        self.actor = actor
        self.request = request
        self.sent_at = now()
        self.answered: asyncio.Future[Json] = asyncio.get_running_loop().create_future()
        self.hold: Hold | None = None

    def __str__(self) -> str:
        return f"{self.actor.name}'s call {self.request['id']} ({self.request['call']})"

    async def answer(self) -> Json:
        answer = await within_step(asyncio.shield(self.answered), f"the answer to {self}")
        if answer.get("error") == "Driver":
            raise ScenarioFailure(f"{self}: {answer.get('message')}")
        return answer

    async def returns(self, **expected: Any) -> Json:
        answer = await self.answer()
        expect("ok" in answer, f"{self} succeeds; got {describe(answer)}")
        result: Json = answer["ok"]
        self._compare(result, expected)
        return result

    async def fails(self, error: str | tuple[str, ...], **expected: Any) -> Json:
        answer = await self.answer()
        self._compare(answer, {"error": error, **expected})
        return answer

    async def keeps_waiting(self, seconds: float = 0.3) -> None:
        await asyncio.sleep(seconds)
        expect(not self.answered.done(), f"{self} still waits")

    async def cancel(self) -> Json:
        """Returns the answer, which is a result if the cancellation came too late."""
        await self.actor.call("cancel", target=self.request["id"]).returns()
        answer = await self.answer()
        expect("ok" in answer or answer["error"] == "Cancelled", f"{self} is cancelled; got {describe(answer)}")
        return answer

    def _compare(self, actual: Json, expected: Json) -> None:
        for field, value in expected.items():
            alternatives = value if isinstance(value, tuple) else (value,)
            if field not in actual or actual[field] not in alternatives:
                raise ScenarioFailure(f"expected: {self} has {field}={value!r:.200}; got {describe(actual):.400}")


class Actor:
    """One client. Strings that begin with a slash get the play's prefix in calls, and lose it in answers."""

    def __init__(self, name: str, process: asyncio.subprocess.Process, network: Network, trace: Trace, prefix: str) -> None:
        self.name = name
        self.network = network
        self.holds: list[Hold] = []
        self.notices: list[Json] = []
        # The kinds of the changes of its cluster that the library has reported.
        self.cluster_changes: list[str] = []
        self.log: list[str] = []
        # Breaches of the protocol, and crashes.
        self.problems: list[str] = []
        self._process = process
        self._trace = trace
        self._prefix = prefix
        self._calls: list[Call] = []
        self._hold_by_name: dict[str, Hold] = {}
        self._resource_by_name: dict[str, str] = {}
        self._running_work: set[str] = set()
        self._is_killed = False
        self._may_exit = False
        self._readers = asyncio.gather(self._read_output(), self._read_log())

    def call(self, call: str, as_: str | None = None, **fields: Any) -> Call:
        """Sends a call, and does not wait for it."""
        request = {"id": len(self._calls) + 1, "call": call, **({"as": as_} if as_ else {}), **fields}
        self._trace.add(self.name, f"> {request['id']} {describe(request).removeprefix('call=')}")
        sent = Call(self, request)
        self._calls.append(sent)
        if as_ and call in ACQUIRING_CALLS:
            sent.hold = self._add_hold(as_, Hold.requested_by(f"{self.name}'s {as_}", request))
        if as_ and call in RESOURCE_FIELDS:
            self._resource_by_name[as_] = "/".join(request[field] for field in RESOURCE_FIELDS[call])
        if self._process.returncode is not None:
            raise ScenarioFailure(f"the driver of {self.name} has exited")
        # The paths in `connect` are files.
        line = request if call == "connect" else replace_prefix(request, "/", self._prefix)
        assert self._process.stdin
        self._process.stdin.write(json.dumps(line).encode() + b"\n")
        return sent

    def get(self, key: str) -> Call:
        return self.call("get", key=key)

    def put(self, key: str, value: str, **options: Any) -> Call:
        return self.call("put", key=key, value=value, **options)

    def lock(self, as_: str, name: str = LOCK, **options: Any) -> Call:
        return self.call("lock", as_, name=name, **options)

    def campaign(self, as_: str, **options: Any) -> Call:
        """Campaigns with the name of the hold as the value."""
        return self.call("campaign", as_, name=LOCK, value=as_, **options)

    def check(self, hold: str) -> Call:
        return self.call("check", hold=hold)

    def release(self, hold: str, **options: Any) -> Call:
        return self.call("release", hold=hold, **options)

    def next(self, stream: str) -> Call:
        return self.call("next", stream=stream)

    async def reach_cluster(self) -> None:
        """Reads until that succeeds. A client with a short timeout may need several calls on a loaded machine."""

        async def has_read() -> bool:
            return "ok" in await self.get("/any").answer()

        await eventually(has_read, f"a response to {self.name}")

    def resource_of(self, hold: str) -> str:
        """Returns the shard, election, item or run that a work holds. Its name is the same in every actor."""
        call, slash, part = hold.partition("/")
        return self._resource_by_name[call] + slash + part

    def printed(self, notice: str, hold: str | None = None) -> list[Json]:
        return [line for line in self.notices if line["notice"] == notice and hold in (None, line["hold"])]

    async def notice(self, notice: str, hold: str, number: int = 1) -> Json:
        """Waits until the driver has printed this notice `number` times, and returns the last of them."""

        async def find() -> list[Json]:
            return self.printed(notice, hold)[number - 1 :]

        return (await eventually(find, f"{self.name}'s notice {notice} of {hold}"))[0]

    async def finishes(self, hold: str, number: int = 1) -> None:
        """Waits for the end of a work, and expects that its hold was valid and its writes succeeded until then."""
        stopped = await self.notice("stopped", hold, number)
        expect(not stopped["cause"] and not stopped["error"], f"{self.name} finishes {hold}; got {describe(stopped)}")

    async def reports(self, **expected: bool) -> None:
        """Waits until `health` has these fields."""

        async def has_fields() -> bool:
            health = await self.call("health").returns()
            return all(health[field] == value for field, value in expected.items())

        await eventually(has_fields, f"{expected} in {self.name}'s health")

    async def changes_cluster(self, *kinds: str) -> None:
        """Waits until the library has reported as many changes of its cluster, and expects these kinds and a warning."""

        async def has_reported() -> bool:
            return len(self.cluster_changes) >= len(kinds)

        await eventually(has_reported, f"{self.name}'s notice of a {kinds[-1]}")
        expect(self.cluster_changes == list(kinds), f"{self.name} reports {kinds}; got {self.cluster_changes}")
        await self.logs(CHANGE_WARNINGS[kinds[-1]])

    def logged(self, pattern: str) -> list[str]:
        return [line for line in self.log if re.search(pattern, line, re.IGNORECASE)]

    async def logs(self, pattern: str) -> None:
        async def find() -> list[str]:
            return self.logged(pattern)

        await eventually(find, f"{pattern!r} in {self.name}'s log")

    async def loses(self, hold: str, *causes: str) -> None:
        """Waits until the library reports the loss by itself, and expects that a check agrees."""
        notice = await self.notice("lost", hold)
        expect(notice["cause"] in causes, f"{hold} is lost with one of the causes {causes}; got {notice['cause']}")
        await self.check(hold).fails("NotHeld", cause=causes)

    async def sees(self, view: str, shard: str | None = None, **expected: Sequence[Any] | str | None) -> None:
        """Waits until a cache, a resolver or routes have this content."""

        async def has_content() -> bool:
            content = await self.call("read", view=view, **({"shard": shard} if shard else {})).returns()
            return all(content[field] == value for field, value in expected.items())

        await eventually(has_content, f"{expected} in {self.name}'s {view}")

    async def pause(self) -> None:
        await asyncio.to_thread(pause_process, self._process.pid)
        self._trace.add(self.name, "is paused")

    def resume(self) -> None:
        self._trace.add(self.name, "is resumed")
        self._process.send_signal(signal.SIGCONT)

    def terminate(self) -> None:
        self._trace.add(self.name, "gets SIGTERM")
        self._may_exit = True
        self._process.terminate()

    async def exit_code(self) -> int:
        """Waits until the process has ended, and its output is read."""
        await within_step(asyncio.shield(self._readers), f"the end of {self.name}'s output")
        return await self._process.wait()

    async def kill(self) -> None:
        """Ends the process, and reads the rest of its output."""
        if not self._is_killed:
            self._is_killed = True
            self._may_exit = True
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()
            # A driver that is the child of another program ends with its input.
            assert self._process.stdin
            self._process.stdin.close()
        await self.exit_code()

    def _add_hold(self, name: str, hold: Hold) -> Hold:
        self._hold_by_name[name] = hold
        self.holds.append(hold)
        return hold

    async def _read_log(self) -> None:
        assert self._process.stderr
        async for line in self._process.stderr:
            self.log.append(line.decode(errors="replace").rstrip())
            self._trace.add(self.name, f"| {self.log[-1]}")

    async def _read_output(self) -> None:
        assert self._process.stdout
        async for line in self._process.stdout:
            if not line.endswith(b"\n"):
                break  # The driver was killed while it wrote.
            try:
                message = replace_prefix(json.loads(line), self._prefix, "/")
                if "notice" in message:
                    self._take_notice(message)
                else:
                    self._take_answer(message)
            except (ValueError, LookupError, TypeError, asyncio.InvalidStateError) as error:
                self.problems.append(f"{self.name} printed {line!r:.200}, which breaks the protocol: {error!r}")
        if not self._may_exit:
            self.problems.append(f"the driver of {self.name} has exited")
        for call in self._calls:
            if not call.answered.done():
                call.answered.set_result({"error": "Driver", "message": "the driver has exited"})

    def _take_answer(self, answer: Json) -> None:
        self._trace.add(self.name, f"< {answer['id']} {describe(answer)}")
        call = self._calls[answer["id"] - 1]
        if call.hold and "ok" in answer:
            call.hold.token = answer["ok"]["token"]
            call.hold.granted_at = answer["at"]
        if call.request["call"] == "check":
            hold = self._hold_by_name[call.request["hold"]]
            if "ok" in answer:
                hold.record_valid(call.sent_at)
            else:
                hold.record_end(answer["at"])
        call.answered.set_result(answer)

    def _take_notice(self, notice: Json) -> None:
        if notice["notice"] == "cluster_changed":
            self._trace.add(self.name, f"! cluster_changed {notice['kind']}")
            self.cluster_changes.append(notice["kind"])
            return
        name = notice["hold"]
        if notice["notice"] == "valid":
            self._hold_by_name[name].record_valid(notice["at"])
            return
        self._trace.add(self.name, f"! {describe(notice).removeprefix('notice=')}")
        self.notices.append(notice)
        if notice["notice"] == "started":
            if name in self._running_work:
                self.problems.append(f"{self.name} works twice at once on {name}")
            self._running_work.add(name)
            resource = self.resource_of(name)
            self._add_hold(name, Hold(f"{self.name}'s {name}", resource, token=notice["token"], granted_at=notice["at"]))
        elif notice["notice"] == "stopped":
            self._running_work.discard(name)
        elif notice["notice"] == "lost":
            self._hold_by_name[name].record_end(notice["at"])
