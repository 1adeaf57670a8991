// Package opentelemetry is an example that reports a client's calls and changes to OpenTelemetry. Copy and adapt it.
//
//	hooks, err := opentelemetry.Hooks(otel.Tracer("oarlock"), otel.Meter("oarlock"))
//	client, err := oarlock.NewClient(oarlock.Config{Hooks: hooks})
package opentelemetry

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// Hooks returns hooks that make a span of each call within a trace, measure all calls, and count the changes.
func Hooks(tracer trace.Tracer, meter metric.Meter) (oarlock.Hooks, error) {
	durations, err := meter.Float64Histogram("oarlock.client.call.duration", metric.WithUnit("s"),
		metric.WithExplicitBucketBoundaries(0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10))
	if err != nil {
		return oarlock.Hooks{}, err
	}
	changes, err := meter.Int64Counter("oarlock.client.changes")
	if err != nil {
		return oarlock.Hooks{}, err
	}
	count := func(subject, to string) {
		changes.Add(context.Background(), 1, metric.WithAttributes(attribute.String("subject", subject), attribute.String("to", to)))
	}

	return oarlock.Hooks{
		Call: func(ctx context.Context, call oarlock.CallInfo) {
			attributes := []attribute.KeyValue{attribute.String("rpc.method", call.Method), attribute.String("outcome", outcome(call.Err))}
			durations.Record(ctx, call.Duration.Seconds(), metric.WithAttributes(attributes...))
			if !trace.SpanContextFromContext(ctx).IsValid() {
				return // The client's own calls would each begin a trace.
			}

			_, span := tracer.Start(ctx, call.Method,
				trace.WithTimestamp(call.Start), trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(attributes...))
			if call.Err != nil {
				span.SetStatus(codes.Error, call.Err.Error())
			}
			span.End(trace.WithTimestamp(call.Start.Add(call.Duration)))
		},
		SessionChanged: func(state oarlock.SessionState) { count("session", string(state)) },
		MemberChanged:  func(endpoint string) { count("member", endpoint) },
		ClusterChanged: func(change oarlock.ClusterChange) { count("cluster", string(change.Kind)) },
	}, nil
}

// outcome has few values, unlike the messages of errors, and so suits a metric.
func outcome(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, oarlock.ErrUnknown):
		return "unknown"
	case errors.Is(err, oarlock.ErrNotProposed):
		return "not_proposed"
	case errors.Is(err, oarlock.ErrRejected):
		return "rejected"
	}
	return "invalid"
}
