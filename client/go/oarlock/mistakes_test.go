package oarlock_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func wantMessage(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func TestInterruptedLockSaysWhyItCouldNotConnect(t *testing.T) {
	for _, test := range []struct{ endpoint, failure, hint string }{
		{"127.0.0.1:1", "error reading server preface", "uses TLS"},
		{"https://127.0.0.1:1", "write: broken pipe", "client certificate"},
		{"https://127.0.0.1", "connection refused", "2379"},
	} {
		ctx, giveUp := context.WithCancel(t.Context())
		var attempts atomic.Int32
		// No request leaves the process.
		refuse := func(_ context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
			if attempts.Add(1) == 2 {
				giveUp()
			}
			return status.Error(codes.Unavailable, test.failure)
		}
		options := []grpc.DialOption{grpc.WithUnaryInterceptor(refuse)}
		client := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{test.endpoint}, DisableDiscovery: true, DialOptions: options})
		_, err := client.Lock(ctx, "lock")
		giveUp()
		wantError(t, err, context.Canceled)
		wantMessage(t, err, test.failure)
		wantMessage(t, err, test.hint)
	}
}

func TestCancelledWatchDoesNotReportAnEarlierOutage(t *testing.T) {
	var streams atomic.Int32
	failFirst := func(ctx context.Context, description *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if streams.Add(1) == 1 {
			return nil, status.Error(codes.Unavailable, "outage")
		}
		return open(ctx, description, conn, method, opts...)
	}
	client := start(t, grpc.WithStreamInterceptor(failFirst))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	revision := must(client.Put(ctx, "/key", nil))
	for _, err := range client.Watch(ctx, "/key", oarlock.WithAfter(revision-1)) {
		cancel()
		if err != nil && strings.Contains(err.Error(), "outage") {
			t.Error(err)
		}
	}
}

func TestMistakesInCallsAreNamed(t *testing.T) {
	client := start(t)
	ctx := t.Context()
	wantInvalid := func(err error, text string) {
		t.Helper()
		wantError(t, err, oarlock.ErrInvalid)
		wantMessage(t, err, text)
	}
	_, err := client.Put(ctx, "/large", make([]byte, 20<<20))
	wantInvalid(err, "too large")
	_, err = client.Put(ctx, "/key", nil, oarlock.WithGuard(nil))
	wantInvalid(err, "guard is nil")
	_, err = client.CheckToken(ctx, (*oarlock.Lock)(nil))
	wantInvalid(err, "guard is nil")
	_, err = client.Lock(ctx, "lock", oarlock.WithLockDelay(15))
	wantInvalid(err, "needs a unit")
	_, err = client.Register(ctx, "web", "one", "0.0.0.0", 80)
	wantInvalid(err, "only for listening")
	must(client.Put(ctx, "/key", nil, oarlock.WithIdempotencyKey("used")))
	_, err = client.Add(ctx, "/sum", 1, oarlock.WithIdempotencyKey("used"))
	wantInvalid(err, "another write")

	lock := must(client.Lock(ctx, "lock"))
	if holder := must(client.Leader(ctx, "lock")).Value; !strings.HasSuffix(holder, fmt.Sprint(" pid ", os.Getpid())) {
		t.Errorf("others see the holder as %q", holder)
	}
	lock.Release()
	_, err = client.Get(lock.Context(ctx), "/key")
	if want := `oarlock: lock "lock" is not held: released`; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	wantError(t, errorOf(client.Put(lock.Context(ctx), "/key", nil)), oarlock.ErrNotHeld, oarlock.ErrNotProposed, context.Canceled)
}

func TestErrorNamesTheProxy(t *testing.T) {
	const proxy = "http://user:secret@proxy.invalid:3128"
	if os.Getenv("HTTPS_PROXY") != proxy {
		// A process reads the variable only once.
		command := exec.Command(os.Args[0], "-test.run="+t.Name())
		command.Env = []string{"HTTPS_PROXY=" + proxy, "GORACE=atexit_sleep_ms=0"}
		if output, err := command.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
		return
	}
	// No request leaves the process.
	refuse := func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }
	hang := func(ctx context.Context, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for _, dialer := range []grpc.DialOption{grpc.WithContextDialer(refuse), grpc.WithContextDialer(hang)} {
		synctest.Test(t, func(t *testing.T) {
			config := oarlock.Config{Endpoints: []string{"member.invalid:2379"}, Timeout: 500 * time.Millisecond}
			config.DialOptions = []grpc.DialOption{dialer}
			client := oarlocktest.Connect(t, config)
			wantMessage(t, errorOf(client.Get(t.Context(), "/key")), "HTTPS_PROXY names proxy.invalid:3128")
		})
	}
}

func TestDeletionOfAllKeysIsLogged(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{})
	for warnings, prefix := range []string{"/", ""} {
		must(client.Txn(t.Context(), oarlock.Txn{Then: []oarlock.Op{oarlock.OpDeletePrefix(prefix)}}))
		if count := client.log.count("empty prefix"); count != warnings {
			t.Errorf("%d warnings for the prefix %q", count, prefix)
		}
	}
}
