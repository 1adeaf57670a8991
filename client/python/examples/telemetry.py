"""Reports a client's calls and state to OpenTelemetry: ``oarlock.Client(on_event=Telemetry())``.

Copy this file into your program. It needs the package ``opentelemetry-api``.
"""

import time

from opentelemetry import metrics, trace  # type: ignore[import-not-found, unused-ignore]

import oarlock


class Telemetry:
    def __init__(self) -> None:
        self._tracer = trace.get_tracer("oarlock")
        meter = metrics.get_meter("oarlock")
        self._durations = meter.create_histogram("oarlock.call.duration", unit="s")
        self._sessions = meter.create_counter("oarlock.session.changes")
        self._members = meter.create_counter("oarlock.member.changes")
        self._clusters = meter.create_counter("oarlock.cluster.changes")

    def __call__(self, event: oarlock.ClientEvent) -> None:
        match event:
            case oarlock.CallEnded():
                self._record_call(event)
            case oarlock.SessionChanged():
                self._sessions.add(1, {"state": event.state})
            case oarlock.MemberChanged():
                self._members.add(1, {"endpoint": event.endpoint})
            case oarlock.ClusterChanged():
                self._clusters.add(1, {"kind": event.kind})

    def _record_call(self, call: oarlock.CallEnded) -> None:
        attributes = {"rpc.method": call.method}
        if call.error:
            attributes["error.type"] = type(call.error).__name__
        self._durations.record(call.duration, attributes)

        # Keep-alives and other background calls have no parent, and would each begin a trace.
        if not trace.get_current_span().is_recording():
            return
        started = time.time_ns() - int(call.duration * 1e9)
        span = self._tracer.start_span(
            call.method, kind=trace.SpanKind.CLIENT, attributes=attributes, start_time=started
        )
        if call.error:
            span.set_status(trace.StatusCode.ERROR, call.error.message)
        span.end()
