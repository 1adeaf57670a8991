package oarlock_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"

	"oarlock.test/oarlock.git/client/go/oarlock"
	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// simulatedMember serves watches in the simulated time of synctest, so its tests do not depend on the machine's load. At revision
// 1 it has no keys, and revision 2 creates one.
type simulatedMember struct {
	pb.UnimplementedKvServer
	pb.UnimplementedWatchServer
	pb.UnimplementedClusterServer
	pb.UnimplementedAuthServer

	// core is a semaphore: the member opens one watch at a time, in the order of arrival.
	core         chan struct{}
	hasKey       atomic.Bool
	isCutOff     atomic.Bool // from its peers, so that it sends no heartbeats
	hangsInReads atomic.Bool
	// listDelay is the further time that ListMembers takes.
	listDelay atomic.Int64
	// loginDelay is the time that Login takes.
	loginDelay atomic.Int64
	logins     atomic.Int32
	// stalls is the number of watches that will get no answer.
	stalls  atomic.Int32
	watches atomic.Int32
	// members is its answer to ListMembers.
	members  []*pb.Member
	listener *bufconn.Listener
}

func newSimulatedMember(t *testing.T, members []*pb.Member) *simulatedMember {
	member := &simulatedMember{core: make(chan struct{}, 1), members: members, listener: bufconn.Listen(1 << 20)}
	server := grpc.NewServer(grpc.WaitForHandlers(true), grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}))
	pb.RegisterKvServer(server, member)
	pb.RegisterWatchServer(server, member)
	pb.RegisterClusterServer(server, member)
	pb.RegisterAuthServer(server, member)
	go server.Serve(member.listener)
	t.Cleanup(server.Stop)
	return member
}

func startSimulatedMember(t *testing.T) (*simulatedMember, *testClient) {
	member := newSimulatedMember(t, nil)
	client := newTestClient(t, "127.0.0.1:1", oarlock.Config{Timeout: 10 * time.Second, SessionTimeout: 10 * time.Second})
	client.connect = func(ctx context.Context, _, _ string) (net.Conn, error) { return member.listener.DialContext(ctx) }
	return member, client
}

// work takes the member's only core for a moment, and reports whether the caller is still there.
func (m *simulatedMember) work(ctx context.Context) bool {
	select {
	case m.core <- struct{}{}:
		time.Sleep(6 * time.Millisecond)
		<-m.core
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (m *simulatedMember) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	if m.hangsInReads.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &pb.RangeResponse{Header: &pb.Header{Revision: 1}}, nil
}

func (m *simulatedMember) ListMembers(ctx context.Context, _ *pb.ListMembersRequest) (*pb.ListMembersResponse, error) {
	m.work(ctx)
	time.Sleep(time.Duration(m.listDelay.Load()))
	return &pb.ListMembersResponse{Members: m.members}, nil
}

func (m *simulatedMember) Login(context.Context, *pb.LoginRequest) (*pb.LoginResponse, error) {
	number := m.logins.Add(1)
	time.Sleep(time.Duration(m.loginDelay.Load()))
	return &pb.LoginResponse{Token: fmt.Sprint("token-", number)}, nil
}

func (m *simulatedMember) Watch(stream pb.Watch_WatchServer) error {
	ctx := stream.Context()
	m.watches.Add(1)
	if m.stalls.Add(-1) >= 0 {
		<-ctx.Done()
	}
	if !m.work(ctx) {
		return nil
	}
	stream.Send(&pb.WatchResponse{Frame: &pb.WatchFrame{Kind: &pb.WatchFrame_Created_{}}})
	if m.hasKey.Load() && m.work(ctx) {
		events := &pb.WatchFrame_Events{ThroughRevision: 2, Events: []*pb.WatchEvent{{Record: &pb.KeyValue{Key: []byte("/key")}}}}
		stream.Send(&pb.WatchResponse{Frame: &pb.WatchFrame{Kind: &pb.WatchFrame_Events_{Events: events}}})
	}
	for {
		select {
		case <-time.After(2 * time.Second):
		case <-ctx.Done():
			return nil
		}
		if !m.isCutOff.Load() {
			stream.Send(new(pb.WatchResponse))
		}
	}
}

func TestThousandViewsShareOnePauseAndResumeAtASlowMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		member, client := startSimulatedMember(t)
		var caches [1000]*oarlock.Cache
		var openings sync.WaitGroup
		client.Get(t.Context(), "/key")
		for i := range caches {
			openings.Go(func() { caches[i] = must(client.Cache(t.Context(), "/")) })
		}
		openings.Wait()

		client.cutOff()
		before := client.dials.Load()
		time.Sleep(3 * time.Second)
		if dials := client.dials.Load() - before; dials > 30 {
			t.Errorf("the client has tried %d connections in 3 seconds", dials)
		}

		// The member needs 12 seconds for all watches, which is much longer than a stream may be silent.
		member.hasKey.Store(true)
		member.watches.Store(0)
		client.reconnect()
		time.Sleep(14 * time.Second)
		current := 0
		for _, cache := range caches {
			current += cache.Len()
		}
		if watches := member.watches.Load(); current != len(caches) || int(watches) != len(caches) {
			t.Errorf("%d caches are current, after %d watches", current, watches)
		}
	})
}

func TestOnlyTheSilenceOfAllStreamsFailsAMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		member, client := startSimulatedMember(t)
		must(client.Cache(t.Context(), "/"))
		time.Sleep(time.Second)
		member.hasKey.Store(true)
		member.stalls.Store(2)
		stalled := must(client.Cache(t.Context(), "/"))
		time.Sleep(time.Minute)
		if failovers := client.log.count("trying the next member"); stalled.Len() != 1 || failovers != 0 {
			t.Errorf("the stalled cache has %d keys, after %d failovers", stalled.Len(), failovers)
		}

		// The member still creates watches, which must not hide that it is cut off.
		member.hasKey.Store(false)
		member.isCutOff.Store(true)
		for range 6 {
			must(client.Cache(t.Context(), "/"))
			time.Sleep(time.Second)
		}
		if client.log.count("was silent") != 1 {
			t.Error("the client has stayed with a member that is cut off")
		}
	})
}

// The given member has no leader, but lists the members. That must not count as a success, after which the client would begin
// with its own site again.
func TestOtherSiteGetsItsTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		list := []*pb.Member{
			{Site: "b", ClientUrls: []string{"http://127.0.0.1:1"}},
			{Site: "b", ClientUrls: []string{"http://127.0.0.1:2"}},
			{Site: "a", ClientUrls: []string{"http://127.0.0.1:3"}},
		}
		running := map[string]*simulatedMember{"127.0.0.1:1": newSimulatedMember(t, list), "127.0.0.1:3": newSimulatedMember(t, list)}
		running["127.0.0.1:1"].hangsInReads.Store(true)
		client := newTestClient(t, "127.0.0.1:1", oarlock.Config{})
		client.connect = func(ctx context.Context, _, address string) (net.Conn, error) {
			if running[address] == nil {
				return nil, net.ErrClosed
			}
			return running[address].listener.DialContext(ctx)
		}
		wantError(t, errorOf(client.Query(t.Context(), oarlock.Query{Key: "/key"})), nil)
	})
}
