package grpcresolver_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"oarlock.test/oarlock.git/client/go/grpcresolver"
	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// connectUntilCut returns a client, and a function that cuts it off from the cluster for good.
func connectUntilCut(t *testing.T, cluster *oarlocktest.Cluster) (*oarlock.Client, func()) {
	network, cut := context.WithCancel(context.Background())
	t.Cleanup(cut)
	dialer := func(ctx context.Context, address string) (net.Conn, error) {
		if network.Err() != nil {
			return nil, errors.New("the network is down")
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			context.AfterFunc(network, func() { conn.Close() })
		}
		return conn, err
	}
	config := oarlock.Config{Endpoints: []string{cluster.Endpoint}, SessionTimeout: 4 * time.Second}
	config.DialOptions = []grpc.DialOption{grpc.WithContextDialer(dialer)}
	return oarlocktest.Connect(t, config), cut
}

func TestIdleConnectionKeepsItsInstancesInAnOutage(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	startInstance(t, cluster.Client(), "web-0")
	client, cut := connectUntilCut(t, cluster)
	conn, err := grpc.NewClient("oarlock:///web", grpc.WithResolvers(grpcresolver.NewBuilder(client)),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithIdleTimeout(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	for _, situation := range []string{"before the outage", "during the outage"} {
		ctx, cancel := context.WithTimeout(t.Context(), oarlocktest.Timeout)
		defer cancel()
		if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, new(grpc_health_v1.HealthCheckRequest)); err != nil {
			t.Fatalf("%s: %v", situation, err)
		}
		cut()
		oarlocktest.WaitFor(t, "an idle connection", func() bool { return conn.GetState() == connectivity.Idle })
	}
}

func TestExpiredInstancesServeWhileTheyAcceptConnections(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	servers, cut := connectUntilCut(t, cluster)
	live := startInstance(t, servers, "live")
	draining := startInstance(t, servers, "draining", oarlock.WithHealth(oarlock.HealthDraining))
	deregistered := startInstance(t, servers, "deregistered")
	client := cluster.Client()
	call := dial(t, client, "oarlock:///web")
	oarlocktest.WaitFor(t, "calls to both", func() bool { return call() == nil && live.calls.Load() > 0 && deregistered.calls.Load() > 0 })
	if err := deregistered.registration.Close(); err != nil {
		t.Fatal(err)
	}

	cut()
	oarlocktest.WaitFor(t, "the expiry", func() bool {
		records, _, err := client.Range(t.Context(), "/oarlock/services/web/")
		return call() == nil && err == nil && len(records) == 0
	})
	before := deregistered.calls.Load()
	for range 50 {
		if err := call(); err != nil {
			t.Fatal(err)
		}
	}
	if draining.calls.Load() > 0 || deregistered.calls.Load() > before {
		t.Error("an instance that had left has got calls")
	}

	live.server.Stop()
	oarlocktest.WaitFor(t, "an empty list", func() bool { return strings.Contains(fmt.Sprint(call()), "no usable instance") })
}
