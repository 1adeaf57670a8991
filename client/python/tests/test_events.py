"""The hook for metrics and tracing, and its example."""

from members import wait_until

import oarlock

from . import PROJECT
from .support import TIMEOUT, ClientTest, endpoint, run_with_packages

TELEMETRY = f"""
import asyncio, contextlib, sys, time
from opentelemetry import metrics, trace
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
sys.path.append({str(PROJECT / "examples")!r})
import oarlock, telemetry

spans, reader, provider = InMemorySpanExporter(), InMemoryMetricReader(), TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(spans))
trace.set_tracer_provider(provider)
metrics.set_meter_provider(MeterProvider(metric_readers=[reader]))
settings = dict(timeout={TIMEOUT}, session_timeout={TIMEOUT}, on_event=telemetry.Telemetry())

async def read():
    async with oarlock.aio.Client(sys.argv[1], **settings) as client:
        await client.get("/traced")

with oarlock.Client(sys.argv[1], **settings) as client, client.lock("traced"):
    with trace.get_tracer("test").start_as_current_span("request") as parent:
        with contextlib.suppress(oarlock.Fenced):
            client.put("/traced", "", guard=oarlock.Guard("lock", "other", 1))
        asyncio.run(read())
for span in spans.get_finished_spans():
    if span.name.startswith("Kv/"):
        print(span.name, span.status.status_code.name, span.parent.span_id == parent.get_span_context().span_id)
while len(found := reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics) < 3:
    time.sleep(0.05)
print(*sorted(metric.name for metric in found))
"""


class EventTest(ClientTest):
    def test_hook_gets_calls_and_states_and_may_fail(self) -> None:
        events: list[oarlock.ClientEvent] = []

        def hook(event: oarlock.ClientEvent) -> None:
            events.append(event)
            raise ZeroDivisionError

        def states() -> list[str]:
            return [event.state for event in events.copy() if isinstance(event, oarlock.SessionChanged)]

        with self.assertLogs("oarlock", "ERROR"):
            with oarlock.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT, on_event=hook) as client:
                client.lock(self.name)
                self.assertRaises(oarlock.Taken, client.lock, self.name, wait=0)
            wait_until(lambda: states() == ["valid", "closed"], "the session's states")
        calls = [event for event in events if isinstance(event, oarlock.CallEnded) and event.method == "Locks/Acquire"]
        self.assertEqual([type(call.error) for call in calls], [type(None), oarlock.Taken])
        self.assertIn(oarlock.MemberChanged(endpoint()), events)

    def test_example_for_opentelemetry(self) -> None:
        expected = "Kv/Put ERROR True\nKv/Range UNSET True\n"
        expected += "oarlock.call.duration oarlock.member.changes oarlock.session.changes\n"
        self.assertEqual(run_with_packages(TELEMETRY, endpoint()), expected)
