package opentelemetry

import (
	"slices"
	"testing"

	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func TestFailedCallIsTracedAndMeasured(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	tracer := trace.NewTracerProvider(trace.WithSpanProcessor(spans)).Tracer("test")
	reader := metric.NewManualReader()
	hooks, err := Hooks(tracer, metric.NewMeterProvider(metric.WithReader(reader)).Meter("test"))
	if err != nil {
		t.Fatal(err)
	}
	client := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{oarlocktest.Start(t).Endpoint}, Hooks: hooks})

	ctx, request := tracer.Start(t.Context(), "request")
	client.Put(ctx, "/key", nil, oarlock.WithGuard(oarlock.Guard{Kind: oarlock.GuardLock, Name: "lock", Token: 1}))
	isFailedPut := func(span trace.ReadOnlySpan) bool {
		isChild := span.Parent().SpanID() == request.SpanContext().SpanID()
		return isChild && span.Name() == "oarlock.v1.Kv/Put" && span.Status().Code == codes.Error
	}
	if !slices.ContainsFunc(spans.Ended(), isFailedPut) {
		t.Error("the trace lacks the failed call")
	}
	oarlocktest.WaitFor(t, "both metrics", func() bool {
		var data metricdata.ResourceMetrics
		return reader.Collect(ctx, &data) == nil && len(data.ScopeMetrics) == 1 && len(data.ScopeMetrics[0].Metrics) == 2
	})
}
