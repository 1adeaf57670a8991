package oarlock_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// logBuffer collects the lines of a logger.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), text)
}

// endedStream is a stream that a member has ended because the users or roles have changed.
type endedStream struct{ grpc.ClientStream }

func (endedStream) RecvMsg(any) error { return status.Error(codes.Unauthenticated, "log in first") }

func (endedStream) Trailer() metadata.MD {
	details := &oarlockpb.Error{Code: oarlockpb.ErrorCode_PERMISSION_DENIED, Certainty: oarlockpb.Certainty_REJECTED, NeedsLogin: true}
	return metadata.Pairs("oarlock-error-bin", string(must(proto.Marshal(details))))
}

// A client that logs in with its certificate has no token to renew.
func TestClientWithoutTokenRepeatsAStreamThatNeedsALogin(t *testing.T) {
	var streams atomic.Int32
	endFirst := func(ctx context.Context, description *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, description, conn, method, opts...)
		if err == nil && streams.Add(1) == 1 {
			return endedStream{stream}, nil
		}
		return stream, err
	}
	if _, err := start(t, grpc.WithStreamInterceptor(endFirst)).Lock(t.Context(), "lock"); err != nil {
		t.Error(err)
	}
}

func TestStreamsOutlastAnOutdatedPasswordFile(t *testing.T) {
	cluster := oarlocktest.Start(t)
	folder := t.TempDir()
	oldFile := filepath.Join(folder, "old")
	newFile := filepath.Join(folder, "new")
	if err := errors.Join(os.WriteFile(oldFile, []byte("first"), 0o600), os.WriteFile(newFile, []byte("second"), 0o600)); err != nil {
		t.Fatal(err)
	}
	cluster.Run("auth", "add", "root", "--role=root", "--new-password-file", oldFile)
	cluster.Run("auth", "enable")
	log := new(logBuffer)
	logger := slog.New(slog.NewTextHandler(log, nil))
	client := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{cluster.Endpoint}, User: "root", PasswordFile: oldFile, Logger: logger})
	ctx := t.Context()

	cache := must(client.Cache(ctx, "/"))
	must(client.Put(ctx, "/before", nil))
	lock := must(client.Lock(ctx, "lock"))
	var calls sync.WaitGroup
	calls.Go(func() {
		if _, err := client.Lock(ctx, "lock"); err != nil {
			t.Errorf("the waiter has failed: %v", err)
		}
	})
	if err := client.CreatePool(ctx, "pool", 1); err != nil {
		t.Fatal(err)
	}
	routes := must(client.Routes(ctx, "pool"))
	hasOwner := func() bool { _, ok := routes.Owner("0"); return ok }
	var isWorking atomic.Bool
	poolCtx, leave := context.WithCancel(ctx)
	defer leave()
	calls.Go(func() {
		// The error may be a timeout. The instance must leave in any case.
		_ = client.JoinPool(poolCtx, "pool", "one", func(ctx context.Context, _ *oarlock.Shard) error {
			isWorking.Store(true)
			<-ctx.Done()
			return nil
		})
	})
	oarlocktest.WaitFor(t, "all streams", func() bool { return cache.Len() == 1 && hasOwner() && isWorking.Load() && client.WaitingCount() == 1 })

	cluster.Run("--user=root:first", "auth", "password", "root", "--new-password-file", newFile)
	oarlocktest.WaitFor(t, "four paused streams", func() bool { return log.count("paused until the login works") >= 4 })
	leave()
	oarlocktest.WaitFor(t, "a refused leave", func() bool { return log.count("cannot leave the pool") > 0 })
	// Each stream tries again after a second.
	time.Sleep(3 * time.Second)
	if count := log.count("paused until the login works"); count != 4 {
		t.Errorf("four paused streams have logged %d warnings", count)
	}
	if err := os.Rename(newFile, oldFile); err != nil {
		t.Fatal(err)
	}

	oarlocktest.WaitFor(t, "a write", func() bool { _, err := client.Put(ctx, "/after", nil); return err == nil })
	oarlocktest.WaitFor(t, "the cache and the leave", func() bool { return cache.Len() == 2 && !hasOwner() })
	lock.Release()
	calls.Wait()
}

func TestCallsUseTheOldTokenDuringAnEarlyLogin(t *testing.T) {
	cluster := oarlocktest.Start(t)
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	cluster.Run("auth", "add", "root", "--role=root", "--new-password-file", file)
	cluster.Run("auth", "enable")

	// The first token seems to be near its end, and no later login gets a response.
	var hasToken, isRenewing atomic.Bool
	intercept := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		_, isLogin := response.(*oarlockpb.LoginResponse)
		if isLogin && hasToken.Load() {
			isRenewing.Store(true)
			<-ctx.Done()
		}
		err := invoke(ctx, method, request, response, conn, opts...)
		for _, option := range opts {
			const lifetime = "oarlock-token-lifetime-ms"
			if header, ok := option.(grpc.HeaderCallOption); ok && slices.Contains(header.HeaderAddr.Get(lifetime), "86400000") {
				header.HeaderAddr.Set(lifetime, "100")
				hasToken.Store(true)
			}
		}
		return err
	}
	options := []grpc.DialOption{grpc.WithUnaryInterceptor(intercept)}
	client := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{cluster.Endpoint}, User: "root:secret", DialOptions: options})

	oarlocktest.WaitFor(t, "an early login", func() bool {
		must(client.Put(t.Context(), "/before", nil))
		return isRenewing.Load()
	})
	must(client.Put(t.Context(), "/meanwhile", nil))
}
