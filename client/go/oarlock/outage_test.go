package oarlock_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func freeURL() string {
	// Outgoing connections and the other tests use 127.0.0.1, so they cannot take the port in the meantime.
	listener := must(net.Listen("tcp", fmt.Sprintf("127.0.%d.%d:0", 1+rand.IntN(250), 1+rand.IntN(250))))
	defer listener.Close()
	return "http://" + listener.Addr().String()
}

// startServer runs oarlockd, for what "oarlock dev" cannot do. prepare gets the flags that name the member and its data.
func startServer(t *testing.T, prepare func(identity []string), flags ...string) string {
	if testing.Short() {
		t.Skip("needs a member")
	}
	clientURL := freeURL()
	peerURL := freeURL()
	identity := []string{"--name=n1", "--data-dir=" + filepath.Join(t.TempDir(), "data"), "--initial-cluster=n1=" + peerURL}
	prepare(identity)
	runServer(t, filepath.Join(os.Getenv("TEST_PROGRAMS"), "oarlockd"), clientURL, peerURL, append(identity, flags...))
	return clientURL
}

// runServer returns when a member accepts writes. It runs until stop is called, or the test ends.
func runServer(t *testing.T, program, clientURL, peerURL string, flags []string) (stop func()) {
	flags = append(flags, "--listen-client-urls="+clientURL, "--advertise-client-urls="+clientURL,
		"--listen-peer-urls="+peerURL, "--initial-advertise-peer-urls="+peerURL)
	command := exec.Command(program, flags...)
	command.Env = []string{}
	var messages strings.Builder
	command.Stderr = &messages
	must(0, command.Start())
	stop = func() {
		command.Process.Kill()
		command.Wait()
	}
	t.Cleanup(func() {
		stop()
		if t.Failed() {
			t.Log(&messages)
		}
	})
	must(newTestClient(t, clientURL, oarlock.Config{}).Put(t.Context(), "/ready", nil))
	return stop
}

func TestWatchThatCannotConnectLogsTheCause(t *testing.T) {
	t.Parallel()
	// The member does not use TLS.
	client := newTestClient(t, strings.Replace(oarlocktest.Start(t).Endpoint, "http:", "https:", 1), oarlock.Config{DisableDiscovery: true})
	go func() {
		for range client.Watch(t.Context(), "/") {
		}
	}()
	oarlocktest.WaitFor(t, "several attempts", func() bool { return client.log.count("trying the next member") >= 3 })
	if count := client.log.count(`WARN msg="oarlock: a member is unreachable" error="cannot connect to https:`); count != 1 {
		t.Errorf("the client has warned %d times", count)
	}
}

func TestWatchesCannotCrowdOutKeepAlives(t *testing.T) {
	t.Parallel()
	endpoint := startServer(t, func([]string) {}, "--max-concurrent-streams=16")
	var opened atomic.Int32
	count := func(ctx context.Context, description *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		defer opened.Add(1)
		return open(ctx, description, conn, method, opts...)
	}
	client := newTestClient(t, endpoint, oarlock.Config{DialOptions: []grpc.DialOption{grpc.WithStreamInterceptor(count)}})
	lock := must(client.Lock(t.Context(), "lock"))
	for range 100 {
		go func() {
			for range client.Watch(t.Context(), "/") {
			}
		}()
	}
	oarlocktest.WaitFor(t, "a full connection", func() bool { return opened.Load() >= 16 })
	if err := client.KeepAliveNow(); err != nil || lock.Check() != nil {
		t.Error(err, lock.Check())
	}
}

// asRelease04 gives the refusals of the pause the form that they have in release 0.4.0.
func asRelease04(opts []grpc.CallOption) {
	for _, option := range opts {
		if trailer, ok := option.(grpc.TrailerCallOption); ok {
			for _, encoded := range trailer.TrailerAddr.Get("oarlock-error-bin") {
				details := new(oarlockpb.Error)
				must(0, proto.Unmarshal([]byte(encoded), details))
				details.Message = regexp.MustCompile(`^paused for \d+ ms: `).ReplaceAllString(details.Message, "")
				details.Message = strings.Replace(details.Message, " or a recovery", "", 1)
				trailer.TrailerAddr.Set("oarlock-error-bin", string(must(proto.Marshal(details))))
			}
		}
	}
}

func TestPauseDoesNotChangeMembers(t *testing.T) {
	t.Parallel()
	source := oarlocktest.Start(t)
	endpoint := startServer(t, func(identity []string) {
		snapshot := filepath.Join(t.TempDir(), "snapshot")
		source.Run("snapshot", "save", snapshot)
		source.Run(append([]string{"snapshot", "restore", snapshot, "--pause=1h"}, identity...)...)
	})
	for release, rewrite := range map[string]func([]grpc.CallOption){"current": func([]grpc.CallOption) {}, "0.4.0": asRelease04} {
		var acquires, keepAlives atomic.Int32
		count := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			switch method {
			case oarlockpb.Locks_Acquire_FullMethodName:
				acquires.Add(1)
			case oarlockpb.Sessions_KeepAlive_FullMethodName:
				keepAlives.Add(1)
			}
			defer rewrite(opts)
			return invoke(ctx, method, request, response, conn, opts...)
		}
		client := newTestClient(t, endpoint, oarlock.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(count)}})
		go client.Lock(t.Context(), "lock")
		oarlocktest.WaitFor(t, "refusals", func() bool { return acquires.Load() > 2 && keepAlives.Load() > 2 })
		if count := client.log.count("after a failover"); count > 0 {
			t.Errorf("the client has left a member of the release %s %d times", release, count)
		}
	}
	source.Run("--endpoints", endpoint, "site", "resume")
}

func TestLostLeadThatIsNotReleasedIsReported(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{})
	must(client.Campaign(t.Context(), "election", ""))
	client.EndValidity()
	for range 2 {
		eventually(t, func() (any, error) { return nil, client.KeepAliveNow() })
	}
	if client.log.count("blocks others until the program calls Release") != 1 {
		t.Error("no warning of the lost lead")
	}

	go client.Campaign(t.Context(), "election", "")
	oarlocktest.WaitFor(t, "the second campaign", func() bool { return client.WaitingCount() == 1 && client.KeepAliveNow() == nil })
	if client.log.count("waits behind its own") != 1 {
		t.Error("no warning of the wait")
	}
}
