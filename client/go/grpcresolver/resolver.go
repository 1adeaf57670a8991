// Package grpcresolver lets grpc-go find the instances of a service in Oarlock's registry.
//
//	conn, err := grpc.NewClient("oarlock:///web",
//		grpc.WithResolvers(grpcresolver.NewBuilder(client)),
//		grpc.WithTransportCredentials(credentials))
//
// The connection spreads its calls over the instances that are passing or warning, in proportion to their weights. To use another
// policy, pass grpc.WithDisableServiceConfig and grpc.WithDefaultServiceConfig. Instances with the weight zero get calls only
// if there are no others.
//
// While Oarlock is unreachable, the connection keeps the instances that it knows, also after it was idle. For that, the client
// follows each service until the client is closed. If the sessions of all instances expire, the connection keeps using those that
// accept connections; see [oarlock.Service.Expired].
//
// The target "oarlock:///web?tag=stable" uses only instances with that tag. With several tags, they must have all.
//
// To stop a server without losing a call, set its health to draining, give its clients a moment to hear of that, and call
// GracefulStop.
package grpcresolver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/resolver"

	"oarlock.test/oarlock.git/client/go/oarlock"
)

// Scheme is the scheme of the targets that the resolver handles.
const Scheme = "oarlock"

const (
	roundRobin = `{"loadBalancingConfig": [{"round_robin": {}}]}`
	weighted   = `{"loadBalancingConfig": [{"` + weightedPolicy + `": {}}]}`
	pickFirst  = `{"loadBalancingConfig": [{"pick_first": {}}]}`
	retryPause = time.Second
	// probeTimeout is the time within which an expired instance must accept a connection.
	probeTimeout = 5 * time.Second
)

// NewBuilder returns a builder for grpc.WithResolvers or [resolver.Register]. The client must stay open while connections use it.
func NewBuilder(client *oarlock.Client) resolver.Builder { return builder{client} }

type builder struct{ client *oarlock.Client }

func (builder) Scheme() string { return Scheme }

func (b builder) Build(target resolver.Target, conn resolver.ClientConn, options resolver.BuildOptions) (resolver.Resolver, error) {
	if target.URL.Host != "" || target.Endpoint() == "" {
		return nil, fmt.Errorf("grpcresolver: the target %q must have the form oarlock:///SERVICE, with three slashes", target.URL.String())
	}
	query := target.URL.Query()
	for name := range query {
		if name != "tag" {
			slog.Warn("grpcresolver: ignoring a parameter; only tag is supported", "target", target.URL.String(), "parameter", name)
		}
	}

	ctx, cancel := context.WithCancel(context.Background())
	r := &serviceResolver{
		client:       b.client,
		service:      target.Endpoint(),
		tags:         query["tag"],
		conn:         conn,
		dial:         options.Dialer,
		disconnected: make(chan struct{}, 1),
		cancel:       cancel,
		done:         make(chan struct{}),
	}
	if r.dial == nil {
		r.dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	go r.run(ctx)
	return r, nil
}

// serviceResolver passes the instances of one service to one gRPC connection.
type serviceResolver struct {
	client  *oarlock.Client
	service string
	tags    []string
	conn    resolver.ClientConn
	dial    func(context.Context, string) (net.Conn, error)
	// disconnected gets a value when gRPC has lost a connection, or cannot make one.
	disconnected chan struct{}
	cancel       context.CancelFunc
	done         chan struct{}
}

// ResolveNow makes the resolver probe the expired instances that it uses. The cluster pushes all other changes.
func (r *serviceResolver) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case r.disconnected <- struct{}{}:
	default:
	}
}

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
	service, err := openService(ctx, serviceKey{r.client, r.service})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		changed := service.Changed()
		if err := service.Err(); err != nil {
			return err
		}
		if instances := r.withTags(service.Instances()); len(instances) > 0 {
			r.update(instances)
			select {
			case <-changed:
			case <-ctx.Done():
			}
		} else {
			r.useExpired(ctx, service, changed)
		}
	}
	return ctx.Err()
}

// useExpired passes the expired instances to the connection. It returns when one of them refuses a connection, or the service
// changes.
func (r *serviceResolver) useExpired(ctx context.Context, service *sharedService, changed <-chan struct{}) {
	expired := r.withTags(service.lastResort())
	r.update(slices.Clone(expired))

	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	probe := func(instance oarlock.Instance) {
		if !r.acceptsConnections(ctx, instance) && ctx.Err() == nil {
			service.noteUnreachable(instance)
			cancel()
		}
	}

	for {
		for _, instance := range expired {
			probes.Go(func() { probe(instance) })
		}
		select {
		case <-r.disconnected:
		case <-changed:
			return
		case <-ctx.Done():
			return
		}
	}
}

func (r *serviceResolver) acceptsConnections(ctx context.Context, instance oarlock.Instance) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := r.dial(ctx, instance.HostPort())
	if err == nil {
		conn.Close()
	}
	return err == nil
}

func (r *serviceResolver) withTags(instances []oarlock.Instance) []oarlock.Instance {
	for _, tag := range r.tags {
		instances = slices.DeleteFunc(instances, func(instance oarlock.Instance) bool { return !slices.Contains(instance.Tags, tag) })
	}
	return instances
}

func (r *serviceResolver) update(instances []oarlock.Instance) {
	if len(instances) == 0 {
		// Unlike round_robin, pick_first passes the reason on to the calls that fail.
		_ = r.conn.UpdateState(resolver.State{ServiceConfig: r.conn.ParseServiceConfig(pickFirst)})
		err := fmt.Errorf("the service %q has no usable instance", r.service)
		if len(r.tags) > 0 {
			err = fmt.Errorf("%w with the tags %q", err, r.tags)
		}
		r.conn.ReportError(err)
		return
	}
	if slices.ContainsFunc(instances, func(instance oarlock.Instance) bool { return instance.Weight > 0 }) {
		instances = slices.DeleteFunc(instances, func(instance oarlock.Instance) bool { return instance.Weight == 0 })
	}

	var state resolver.State
	policy := roundRobin
	for _, instance := range instances {
		state.Addresses = append(state.Addresses, weightedAddress(instance.HostPort(), instance.Weight))
		if instance.Weight != instances[0].Weight {
			policy = weighted
		}
	}
	state.ServiceConfig = r.conn.ParseServiceConfig(policy)
	// An error asks for another resolution, which would find the same instances.
	_ = r.conn.UpdateState(state)
}
