package oarlock_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"oarlock.test/oarlock.git/client/go/oarlock"
	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// slowNetwork connects a client with three endpoints to one simulated member. Unlike testClient, it can make several connections
// at once.
type slowNetwork struct {
	member      *simulatedMember
	client      *oarlock.Client
	connectTime atomic.Int64
	dials       atomic.Int32
	connections sync.Map
}

func startSlowNetwork(t *testing.T) *slowNetwork {
	network := &slowNetwork{member: newSimulatedMember(t, nil)}
	// The member's calls must end before the simulation does.
	t.Cleanup(func() { time.Sleep(10 * time.Second) })
	network.client = oarlocktest.Connect(t, oarlock.Config{
		Endpoints:   []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"},
		Timeout:     10 * time.Second,
		User:        "app:secret",
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(network.dial)},
	})
	// The cache's watch, which opens in the background, notices every restart at once.
	must(network.client.Cache(t.Context(), "/"))
	time.Sleep(time.Second)
	return network
}

func (n *slowNetwork) dial(ctx context.Context, _ string) (net.Conn, error) {
	n.dials.Add(1)
	select {
	case <-time.After(time.Duration(n.connectTime.Load())):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	conn, err := n.member.listener.DialContext(ctx)
	if err == nil {
		n.connections.Store(conn, nil)
	}
	return conn, err
}

// restart breaks all connections, and begins to count new ones, which take the given time.
func (n *slowNetwork) restart(connectTime time.Duration) {
	n.connectTime.Store(int64(connectTime))
	n.dials.Store(0)
	for conn := range n.connections.Range {
		conn.(net.Conn).Close()
	}
}

func (n *slowNetwork) wantDials(t *testing.T, want int32) {
	t.Helper()
	if dials := n.dials.Load(); dials != want {
		t.Errorf("the client has opened %d connections, want %d", dials, want)
	}
}

func TestSlowFailoverStartsNoSurvey(t *testing.T) {
	t.Parallel()
	// The survey becomes due at each step of the failover.
	for uptime := time.Duration(0); uptime < 5*time.Second; uptime += 200 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			network := startSlowNetwork(t)
			time.Sleep(uptime)
			network.restart(1500 * time.Millisecond)
			time.Sleep(10 * time.Second)
			// The client cannot know that the first member is only slow, so it tries a second one.
			network.wantDials(t, 2)
		})
	}
}

func TestSlowListOfMembersCausesNoFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := startSlowNetwork(t)
		network.member.listDelay.Store(int64(3 * time.Second))
		network.restart(0)
		time.Sleep(time.Minute)
		network.wantDials(t, 1)
	})
}

func TestSlowEarlyLoginCausesNoFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := startSlowNetwork(t)
		network.member.loginDelay.Store(int64(3 * time.Second))
		network.dials.Store(0)
		network.client.AgeToken()
		network.client.UseToken()
		time.Sleep(time.Minute)
		if logins := network.member.logins.Load(); logins != 1 {
			t.Errorf("the client has sent %d logins", logins)
		}
		// Logins have a connection of their own.
		network.wantDials(t, 1)
	})
}

func TestRefusedTokenDoesNotWaitForAnEarlyLogin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := startSlowNetwork(t)
		network.member.loginDelay.Store(int64(8 * time.Second))
		network.client.AgeToken()
		network.client.UseToken()
		time.Sleep(100 * time.Millisecond)

		network.member.loginDelay.Store(0)
		began := time.Now()
		wantError(t, oarlock.RefuseToken(network.client), nil)
		if waited := time.Since(began); waited > 100*time.Millisecond {
			t.Errorf("the new token has taken %v", waited)
		}

		newest := network.client.UseToken()
		time.Sleep(time.Minute)
		if token := network.client.UseToken(); token != newest {
			t.Errorf("the early login has replaced %s by %s", newest, token)
		}
	})
}

func TestRefusedTokenBeginsNoEarlyLogin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := startSlowNetwork(t)
		network.member.loginDelay.Store(int64(500 * time.Millisecond))
		network.client.AgeToken()
		time.AfterFunc(100*time.Millisecond, func() { network.client.UseToken() })

		wantError(t, oarlock.RefuseToken(network.client), nil)
		if logins := network.member.logins.Load(); logins != 1 {
			t.Errorf("the client has sent %d logins", logins)
		}
	})
}

func TestNewLinkConfirmsTheSessionWithItsFirstConnection(t *testing.T) {
	t.Parallel()
	// Only connections that have carried a probe may carry keep-alives.
	var probed sync.Map
	var isLimited atomic.Bool
	limit := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == pb.Identity_Identify_FullMethodName {
			probed.Store(conn, nil)
		}
		if _, isProbed := probed.Load(conn); method == pb.Sessions_KeepAlive_FullMethodName && isLimited.Load() && !isProbed {
			return status.Error(codes.Unavailable, "no second connection")
		}
		return invoke(ctx, method, request, response, conn, opts...)
	}
	options := []grpc.DialOption{grpc.WithUnaryInterceptor(limit)}
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{DialOptions: options})
	must(client.Lock(t.Context(), "lock"))

	isLimited.Store(true)
	before := client.ValidUntil()
	client.cutOff()
	client.reconnect()
	oarlocktest.WaitFor(t, "a longer validity", func() bool { return client.ValidUntil() > before })
}
