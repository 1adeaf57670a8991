package oarlock_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"oarlock.test/oarlock.git/client/go/oarlock"
	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// startWithLineage returns a cluster that has published its lineage.
func startWithLineage(t *testing.T) (cluster *oarlocktest.Cluster, lineage string) {
	cluster = oarlocktest.Start(t)
	conn := must(grpc.NewClient(strings.TrimPrefix(cluster.Endpoint, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	oarlocktest.WaitFor(t, "a lineage", func() bool {
		identity, _ := pb.NewIdentityClient(conn).Identify(t.Context(), new(pb.IdentifyRequest))
		lineage = identity.GetLineage()
		return lineage != ""
	})
	return cluster, lineage
}

// redirect sends all connections of the client to a cluster, as if that had taken the place of the client's.
func (c *testClient) redirect(cluster *oarlocktest.Cluster) {
	c.mu.Lock()
	c.connect = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, strings.TrimPrefix(cluster.Endpoint, "http://"))
	}
	c.mu.Unlock()
	c.cutOff()
	c.reconnect()
}

func TestTwoClusters(t *testing.T) {
	t.Parallel()
	own, lineage := startWithLineage(t)
	other, _ := startWithLineage(t)
	t.Run("a tie needs a pin", func(t *testing.T) {
		both := other.Endpoint + "," + own.Endpoint
		must(own.Client().Put(t.Context(), "/own", nil))
		must(newTestClient(t, both, oarlock.Config{Lineage: strings.ToUpper(lineage)}).Get(t.Context(), "/own"))
		// Under load, one endpoint can be so late that the other wins.
		oarlocktest.WaitFor(t, "a tie", func() bool {
			client := newTestClient(t, both, oarlock.Config{Timeout: 300 * time.Millisecond})
			defer client.Close()
			_, err := client.Get(t.Context(), "/own")
			return errors.Is(err, oarlock.ErrWrongCluster) && errors.Is(err, oarlock.ErrNotProposed)
		})
	})
	t.Run("a pinned client stays", func(t *testing.T) {
		client := newTestClient(t, own.Endpoint, oarlock.Config{Lineage: lineage, Timeout: time.Second})
		eventually(t, func() (uint64, error) { return client.Put(t.Context(), "/pinned", nil) })
		client.redirect(other)
		oarlocktest.WaitFor(t, "a refusal", func() bool {
			_, err := client.Put(t.Context(), "/pinned", nil)
			return errors.Is(err, oarlock.ErrWrongCluster) && strings.Contains(err.Error(), lineage)
		})
		_, err := other.Client().Get(t.Context(), "/pinned")
		wantError(t, err, oarlock.ErrNotFound)
		client.redirect(own)
		eventually(t, func() (oarlock.KeyValue, error) { return client.Get(t.Context(), "/pinned") })
	})
	t.Run("views follow a replacement", func(t *testing.T) { testViewsFollowAReplacement(t, own, other) })
	t.Run("writes do not", func(t *testing.T) { testWritesStayBehind(t, own, other) })
}

func testViewsFollowAReplacement(t *testing.T, own, other *oarlocktest.Cluster) {
	ctx := t.Context()
	changes := make(chan oarlock.ClusterChange, 10)
	client := newTestClient(t, own.Endpoint, oarlock.Config{Hooks: oarlock.Hooks{ClusterChanged: func(c oarlock.ClusterChange) { changes <- c }}})
	var revision uint64
	for range 20 {
		revision = must(client.Put(ctx, "/flags/old", nil))
	}
	must(0, client.CreatePool(ctx, "pool", 1))
	must(client.Register(ctx, "web", "one", "127.0.0.1", 80))
	cache := must(client.Cache(ctx, "/flags/"))
	routes := must(client.Routes(ctx, "pool"))
	watch := client.Watch(ctx, "/flags/", oarlock.WithAfter(revision))
	successor := other.Client()
	must(successor.Put(ctx, "/flags/new", nil))

	client.redirect(other)
	if change := receive(t, changes); change.Kind != oarlock.ClusterReplacement || change.Lineage == change.PreviousLineage {
		t.Errorf("the change is %+v", change)
	}
	for _, err := range watch {
		wantError(t, err, oarlock.ErrCompacted)
		break
	}
	oarlocktest.WaitFor(t, "the new keys", func() bool { _, ok := cache.Get("/flags/new"); return ok && cache.Len() == 1 })
	oarlocktest.WaitFor(t, "empty routes", func() bool { return routes.Slots() == 0 })
	must(0, successor.CreatePool(ctx, "pool", 2))
	oarlocktest.WaitFor(t, "the new routes", func() bool { return routes.Slots() == 2 })
	service := must(successor.Resolve(ctx, "web"))
	oarlocktest.WaitFor(t, "the registration", func() bool { return len(service.Instances()) == 1 })
}

func testWritesStayBehind(t *testing.T, own, other *oarlocktest.Cluster) {
	var client *testClient
	var hasMoved atomic.Bool
	loseResponse := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, request, response, conn, opts...)
		if method == pb.Kv_Put_FullMethodName && err == nil && !hasMoved.Swap(true) {
			client.redirect(other)
			return status.Error(codes.Unavailable, "lost")
		}
		return err
	}
	client = newTestClient(t, own.Endpoint, oarlock.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(loseResponse)}})
	lock := must(client.Lock(t.Context(), "lock"))
	_, err := client.Put(t.Context(), "/once", nil)
	wantError(t, err, oarlock.ErrUnknown)
	wantError(t, lock.Check(), oarlock.ErrNotHeld)
	_, err = client.Put(t.Context(), "/once", nil, oarlock.WithGuard(lock))
	if wantError(t, err, oarlock.ErrFenced); !strings.Contains(err.Error(), "replaced") {
		t.Errorf("the new cluster has judged the guard: %v", err)
	}
	_, err = client.Get(t.Context(), "/once")
	wantError(t, err, oarlock.ErrNotFound)
	wantError(t, lock.Release(), nil)
}

func TestHooksAndReusedKey(t *testing.T) {
	t.Parallel()
	cluster, _ := startWithLineage(t)
	states := make(chan oarlock.SessionState, 100)
	members := make(chan string, 100)
	failures := make(chan oarlock.CallInfo, 100)
	// The host name makes the client resolve it, and try its addresses.
	endpoint := strings.Replace(cluster.Endpoint, "127.0.0.1", "localhost", 1)
	var log logBuffer
	client := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{endpoint}, Logger: slog.New(slog.NewTextHandler(&log, nil)), Hooks: oarlock.Hooks{
		SessionChanged: func(state oarlock.SessionState) { states <- state },
		MemberChanged:  func(endpoint string) { members <- endpoint },
		Call: func(_ context.Context, call oarlock.CallInfo) {
			if errors.Is(call.Err, oarlock.ErrFenced) {
				failures <- call
			}
		},
	}})

	lock := must(client.Lock(t.Context(), "lock"))
	client.EndValidity()
	client.ExpireSession()
	client.Put(t.Context(), "/key", nil, oarlock.WithGuard(lock))
	if call := receive(t, failures); call.Method != "oarlock.v1.Kv/Put" || call.Duration <= 0 || receive(t, members) != endpoint {
		t.Errorf("the call is %+v, or the first member is wrong", call)
	}

	for i, key := range []string{"/a", "/a", "/b"} {
		must(client.Put(t.Context(), key, nil, oarlock.WithIdempotencyKey("same")))
		if warnings := log.count("belongs to another write"); warnings != i/2 {
			t.Errorf("%d warnings after write %d", warnings, i)
		}
	}

	client.Close()
	var seen []oarlock.SessionState
	for !slices.Contains(seen, oarlock.SessionClosed) {
		seen = append(seen, receive(t, states))
	}
	if seen[0] != oarlock.SessionValid || seen[1] != oarlock.SessionUnconfirmed || seen[len(seen)-2] != oarlock.SessionNone {
		t.Errorf("the states are %v", seen)
	}
}
