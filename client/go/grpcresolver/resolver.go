// Package grpcresolver lets grpc-go find the instances of a service in Oarlock's registry.
//
//	conn, err := grpc.NewClient("oarlock:///web",
//		grpc.WithResolvers(grpcresolver.NewBuilder(client)),
//		grpc.WithTransportCredentials(credentials))
//
// The connection spreads its calls over the instances that are passing or warning, with the policy round_robin. To use another
// policy, pass grpc.WithDisableServiceConfig and grpc.WithDefaultServiceConfig. Instances with the weight zero get calls only
// if there are no others. While Oarlock is unreachable, the connection keeps the instances that it knows.
//
// To stop a server without losing a call, set its health to draining, give its clients a moment to hear of that, and call
// GracefulStop.
package grpcresolver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/resolver"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// Scheme is the scheme of the targets that the resolver handles.
const Scheme = "oarlock"

const (
	roundRobin = `{"loadBalancingConfig": [{"round_robin": {}}]}`
	pickFirst  = `{"loadBalancingConfig": [{"pick_first": {}}]}`
	retryPause = time.Second
)

// NewBuilder returns a builder for grpc.WithResolvers or [resolver.Register]. The client must stay open while connections use it.
func NewBuilder(client *oarlock.Client) resolver.Builder { return builder{client} }

type builder struct{ client *oarlock.Client }

func (builder) Scheme() string { return Scheme }

func (b builder) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	if target.URL.Host != "" || target.Endpoint() == "" {
		return nil, fmt.Errorf("grpcresolver: the target %q must have the form oarlock:///SERVICE, with three slashes", target.URL.String())
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &serviceResolver{client: b.client, service: target.Endpoint(), conn: conn, cancel: cancel, done: make(chan struct{})}
	go r.run(ctx)
	return r, nil
}

// serviceResolver passes the instances of one service to one gRPC connection.
type serviceResolver struct {
	client  *oarlock.Client
	service string
	conn    resolver.ClientConn
	cancel  context.CancelFunc
	done    chan struct{}
}

// ResolveNow does nothing, because the cluster pushes every change.
func (*serviceResolver) ResolveNow(resolver.ResolveNowOptions) {}

func (r *serviceResolver) Close() {
	r.cancel()
	<-r.done
}

func (r *serviceResolver) run(ctx context.Context) {
	defer close(r.done)
	for {
		err := r.follow(ctx)
		if ctx.Err() != nil {
			return
		}
		r.conn.ReportError(err)
		if errors.Is(err, oarlock.ErrClosed) {
			return
		}
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return
		}
	}
}

func (r *serviceResolver) follow(ctx context.Context) error {
	service, err := r.client.Resolve(ctx, r.service)
	if err != nil {
		return err
	}
	defer service.Close()
	for {
		changed := service.Changed()
		if err := service.Err(); err != nil {
			return err
		}
		r.update(service.Instances())
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *serviceResolver) update(instances []oarlock.Instance) {
	if len(instances) == 0 {
		// Unlike round_robin, pick_first passes the reason on to the calls that fail.
		_ = r.conn.UpdateState(resolver.State{ServiceConfig: r.conn.ParseServiceConfig(pickFirst)})
		r.conn.ReportError(fmt.Errorf("the service %q has no usable instance", r.service))
		return
	}
	hasWeight := slices.ContainsFunc(instances, func(instance oarlock.Instance) bool { return instance.Weight > 0 })
	state := resolver.State{ServiceConfig: r.conn.ParseServiceConfig(roundRobin)}
	for _, instance := range instances {
		if instance.Weight > 0 || !hasWeight {
			state.Addresses = append(state.Addresses, resolver.Address{Addr: instance.HostPort()})
		}
	}
	// An error asks for another resolution, which would find the same instances.
	_ = r.conn.UpdateState(state)
}
