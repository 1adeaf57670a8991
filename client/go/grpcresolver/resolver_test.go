package grpcresolver_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"oarlock.test/oarlock.git/client/go/grpcresolver"
	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// instance is a registered gRPC server that counts its calls.
type instance struct {
	server       *grpc.Server
	registration *oarlock.Registration
	port         int
	calls        atomic.Int64
}

func startInstance(t *testing.T, client *oarlock.Client, name string, opts ...oarlock.RegisterOption) *instance {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	i := &instance{port: listener.Addr().(*net.TCPAddr).Port}
	count := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		i.calls.Add(1)
		return handle(ctx, request)
	}
	i.server = grpc.NewServer(grpc.UnaryInterceptor(count))
	grpc_health_v1.RegisterHealthServer(i.server, health.NewServer())
	go i.server.Serve(listener)
	t.Cleanup(i.server.Stop)
	if i.registration, err = client.Register(t.Context(), "web", name, "127.0.0.1", i.port, opts...); err != nil {
		t.Fatal(err)
	}
	return i
}

// dial returns a function that makes one call to the target.
func dial(t *testing.T, client *oarlock.Client, target string) func() error {
	conn, err := grpc.NewClient(target, grpc.WithResolvers(grpcresolver.NewBuilder(client)), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), oarlocktest.Timeout)
		defer cancel()
		_, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, new(grpc_health_v1.HealthCheckRequest))
		return err
	}
}

func TestNoCallIsLostWhileInstancesAreReplaced(t *testing.T) {
	config := oarlock.Config{Endpoints: []string{oarlocktest.Start(t).Endpoint}}
	servers := oarlocktest.Connect(t, config)
	instances := []*instance{startInstance(t, servers, "web-0"), startInstance(t, servers, "web-1")}
	call := dial(t, oarlocktest.Connect(t, config), "oarlock:///web")

	var calls atomic.Int64
	var callers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer callers.Wait()
	defer stop()
	for range 4 {
		callers.Go(func() {
			for ctx.Err() == nil {
				if err := call(); err != nil {
					t.Errorf("a call was lost: %v", err)
					return
				}
				calls.Add(1)
			}
		})
	}

	for round := range 4 {
		old := instances[round]
		successor := startInstance(t, servers, fmt.Sprint("web-", len(instances)))
		instances = append(instances, successor)
		oarlocktest.WaitFor(t, "calls to both instances", func() bool { return old.calls.Load() > 0 && successor.calls.Load() > 0 })

		if err := old.registration.SetHealth(ctx, oarlock.HealthDraining, "is replaced"); err != nil {
			t.Fatal(err)
		}
		// The server still runs, so only the resolver can keep calls away from it.
		seen := old.calls.Load()
		since := calls.Load()
		oarlocktest.WaitFor(t, "100 calls that avoid the draining instance", func() bool {
			if now := old.calls.Load(); now != seen {
				seen = now
				since = calls.Load()
			}
			return calls.Load() >= since+100
		})
		old.server.GracefulStop()
		if err := old.registration.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestErrorsNameTheirCause(t *testing.T) {
	client := oarlocktest.Start(t).Client()
	for target, want := range map[string]string{
		"oarlock://web":        "three slashes",
		"oarlock:///web?tag=x": `with the tags ["x"]`,
		"oarlock:///Web":       "a-z",
		"oarlock:///web":       `"web" has no usable instance`,
	} {
		call := dial(t, client, target)
		oarlocktest.WaitFor(t, "an error with "+want, func() bool { return strings.Contains(fmt.Sprint(call()), want) })
	}
	call := dial(t, client, "oarlock:///web")
	if call() == nil {
		t.Error("a call to a service without instances has succeeded")
	}
	first := startInstance(t, client, "web-0")
	second := startInstance(t, client, "web-1")
	oarlocktest.WaitFor(t, "calls to both instances", func() bool {
		return call() == nil && first.calls.Load() > 0 && second.calls.Load() > 0
	})
}

func TestCallsFollowWeightsAndTags(t *testing.T) {
	client := oarlocktest.Start(t).Client()
	stable := startInstance(t, client, "stable", oarlock.WithWeight(95), oarlock.WithTags("stable", "eu"))
	canary := startInstance(t, client, "canary", oarlock.WithWeight(5), oarlock.WithTags("eu"))
	callsToCanary := func(call func() error) int64 {
		canary.calls.Store(0)
		for range 400 {
			if err := call(); err != nil {
				t.Fatal(err)
			}
		}
		return canary.calls.Load()
	}

	call := dial(t, client, "oarlock:///web")
	oarlocktest.WaitFor(t, "calls to both", func() bool { return call() == nil && stable.calls.Load() > 0 && canary.calls.Load() > 0 })
	if count := callsToCanary(call); count == 0 || count > 60 {
		t.Errorf("the canary has got %d of 400 calls", count)
	}
	if count := callsToCanary(dial(t, client, "oarlock:///web?tag=eu&tag=stable")); count != 0 {
		t.Fatalf("an instance without the tag has got %d calls", count)
	}

	if _, err := client.Register(t.Context(), "web", "canary", "127.0.0.1", canary.port, oarlock.WithWeight(1000)); err != nil {
		t.Fatal(err)
	}
	oarlocktest.WaitFor(t, "the new weight", func() bool { return callsToCanary(call) > 300 })
}
