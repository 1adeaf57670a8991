package oarlock_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func start(t *testing.T, options ...grpc.DialOption) *oarlock.Client {
	return oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{oarlocktest.Start(t).Endpoint}, DialOptions: options})
}

// must returns the result of a call that is not expected to fail.
func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

func wantError(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Errorf("got the error %v, want one that matches %v", err, target)
		}
	}
}

func TestExamples(t *testing.T) {
	t.Setenv("OARLOCK_ENDPOINTS", oarlocktest.Start(t).Endpoint)
	for _, name := range []string{"CACERT", "CERT", "CERT_KEY", "USER", "AUTH_JWT_TOKEN", "TOKEN_FILE"} {
		t.Setenv("OARLOCK_"+name, "")
	}
	Example()
	ExampleClient_Lock()
	ExampleClient_Txn()
	ExampleClient_Watch()
	ExampleClient_JoinPool()
	ExampleClient_Register()
}

func TestThousandGoroutinesExcludeEachOther(t *testing.T) {
	var acquiring atomic.Int32
	count := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == oarlockpb.Locks_Acquire_FullMethodName {
			defer acquiring.Add(-1)
			if acquiring.Add(1) == 100 {
				t.Error("the client floods the member with requests")
			}
		}
		return invoke(ctx, method, request, response, conn, opts...)
	}
	client := start(t, grpc.WithUnaryInterceptor(count))
	var holders [20]atomic.Int32
	// The race detector checks that each release happens before the next grant.
	var lastToken [len(holders)]uint64
	var goroutines sync.WaitGroup
	for i := range 1000 {
		goroutines.Go(func() {
			number := i % len(holders)
			ctx := t.Context()
			if i%7 == 0 {
				// Some give up at any stage, and must not block the others.
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, time.Duration(i)*time.Millisecond)
				defer cancel()
			}
			lock, err := client.Lock(ctx, fmt.Sprint("lock-", number))
			if err != nil {
				wantError(t, err, context.DeadlineExceeded)
				return
			}
			if holders[number].Add(1) != 1 {
				t.Error("a lock has two holders")
			}
			if token := must(lock.Token()); token <= lastToken[number] {
				t.Errorf("the token %d follows %d", token, lastToken[number])
			} else {
				lastToken[number] = token
			}
			runtime.Gosched()
			holders[number].Add(-1)
			if err := lock.Release(); err != nil {
				t.Error(err)
			}
		})
	}
	goroutines.Wait()
	oarlocktest.WaitFor(t, "an empty table of claims", func() bool { return client.ClaimCount() == 0 })
}

// Only the session's stream shows that the Acquire was executed.
func TestAcquireThatArrivesAfterItsCallerGaveUpIsReleased(t *testing.T) {
	endpoint := oarlocktest.Start(t).Endpoint
	// The client closes its own connection after any slow answer, so the late request needs another one.
	lateConn := must(grpc.NewClient(strings.TrimPrefix(endpoint, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer lateConn.Close()

	ctx, giveUp := context.WithCancel(t.Context())
	var sendLateAcquire func()
	var releases atomic.Int32
	delay := func(callCtx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == oarlockpb.Locks_Acquire_FullMethodName && ctx.Err() == nil {
			sendLateAcquire = func() {
				if err := lateConn.Invoke(t.Context(), method, request, new(oarlockpb.ObjectResponse)); err != nil {
					t.Error(err)
				}
			}
			// Another call reaches the member in its place, so the client must take the Acquire for sent.
			invoke(callCtx, oarlockpb.Cluster_ListMembers_FullMethodName, new(oarlockpb.ListMembersRequest), new(oarlockpb.ListMembersResponse), conn, opts...)
			giveUp()
			return context.Canceled
		}
		err := invoke(callCtx, method, request, response, conn, opts...)
		if method == oarlockpb.Locks_Release_FullMethodName && err == nil {
			releases.Add(1)
		}
		return err
	}
	client := oarlocktest.Connect(t, oarlock.Config{
		Endpoints:   []string{endpoint},
		DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(delay)},
	})

	_, err := client.Lock(ctx, "lock")
	wantError(t, err, context.Canceled)
	sendLateAcquire()
	oarlocktest.WaitFor(t, "the removal", func() bool { return releases.Load() > 0 && client.ClaimCount() == 0 })
	must(client.Lock(t.Context(), "lock", oarlock.WithWait(0)))
}

func TestSlowKeepAliveStillCounts(t *testing.T) {
	const sessionTimeout = 6 * time.Second
	delay := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, request, response, conn, opts...)
		if method != oarlockpb.Sessions_KeepAlive_FullMethodName {
			return err
		}
		select {
		case <-time.After(sessionTimeout / 5):
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	client := oarlocktest.Connect(t, oarlock.Config{
		Endpoints:      []string{oarlocktest.Start(t).Endpoint},
		SessionTimeout: sessionTimeout,
		DialOptions:    []grpc.DialOption{grpc.WithUnaryInterceptor(delay)},
	})
	must(client.Lock(t.Context(), "lock", oarlock.WithWait(oarlocktest.Timeout)))
}

func TestTwoCallsForOneInstanceTakeTurns(t *testing.T) {
	client := start(t)
	if err := client.CreatePool(t.Context(), "pool", 1); err != nil {
		t.Fatal(err)
	}
	var workers atomic.Int32
	var calls sync.WaitGroup
	for range 2 {
		calls.Go(func() {
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			err := client.JoinPool(ctx, "pool", "same", func(ctx context.Context, shard *oarlock.Shard) error {
				if workers.Add(1) != 1 {
					t.Error("a shard has two workers")
				}
				defer workers.Add(-1)
				time.Sleep(200 * time.Millisecond)
				leave()
				<-ctx.Done()
				if _, err := client.Put(t.Context(), "/saved", nil, oarlock.WithGuard(shard)); err != nil {
					t.Errorf("the work cannot save its state: %v", err)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
}

func TestTransactionResults(t *testing.T) {
	client := start(t)
	ctx := t.Context()
	must(client.Put(ctx, "/a/empty", nil))
	empty := must(client.Get(ctx, "/a/empty"))
	if !must(client.CompareAndSwap(ctx, empty.Key, empty.Value, []byte(strings.Repeat("x", 2000)))) {
		t.Error("an empty value that was read does not match itself")
	}
	txn := oarlock.Txn{
		If:   []oarlock.Condition{oarlock.Exists("/a/empty"), oarlock.ModRevisionIs("/a/empty", oarlock.Greater, empty.ModRevision)},
		Then: []oarlock.Op{oarlock.OpRange("/a/"), oarlock.OpAdd("/n", -3), oarlock.OpDeletePrefix("/a/")},
	}
	name := oarlock.WithIdempotencyKey("move")
	first := must(client.Txn(ctx, txn, name))
	if r := first.Results; !first.Succeeded || len(r) != 3 || len(r[0].Records) != 1 || r[1].Sum != -3 || r[2].Deleted != 1 {
		t.Errorf("the first result is %+v", first)
	}
	if again := must(client.Txn(ctx, txn, name)); !again.Succeeded || !again.ResultsMissing || again.Revision != first.Revision {
		t.Errorf("the repeated result is %+v", again)
	}
	_, err := client.Get(ctx, "/a/empty")
	wantError(t, err, oarlock.ErrNotFound, oarlock.ErrRejected)
}

func TestCloseEndsEverythingAndLeavesNoGoroutine(t *testing.T) {
	cluster := oarlocktest.Start(t)
	before := runtime.NumGoroutine()
	client := cluster.Client()
	ctx := context.Background()
	if err := client.CreatePool(ctx, "pool", 2); err != nil {
		t.Fatal(err)
	}
	lock := must(client.Lock(ctx, "lock"))
	work := lock.Context(ctx)
	cache := must(client.Cache(ctx, "/"))
	routes := must(client.Routes(ctx, "pool"))
	registration := must(client.Register(ctx, "web", "web-1", "127.0.0.1", 80))

	var calls sync.WaitGroup
	var shards atomic.Int32
	calls.Go(func() {
		_, err := client.Lock(ctx, "lock")
		wantError(t, err, oarlock.ErrClosed)
	})
	calls.Go(func() {
		for _, err := range client.Watch(ctx, "/nothing/") {
			wantError(t, err, oarlock.ErrClosed)
		}
	})
	calls.Go(func() {
		err := client.JoinPool(ctx, "pool", "one", func(ctx context.Context, _ *oarlock.Shard) error {
			shards.Add(1)
			<-ctx.Done()
			wantError(t, context.Cause(ctx), oarlock.ErrNotHeld)
			return nil
		})
		wantError(t, err, oarlock.ErrClosed)
	})
	oarlocktest.WaitFor(t, "shards and claims", func() bool { return shards.Load() == 2 && client.ClaimCount() == 2 })

	if err := client.Close(); err != nil {
		t.Error(err)
	}
	calls.Wait()
	wantError(t, context.Cause(work), oarlock.ErrNotHeld)
	wantError(t, cache.Err(), oarlock.ErrClosed)
	wantError(t, routes.Err(), oarlock.ErrClosed)
	wantError(t, registration.SetHealth(ctx, oarlock.HealthWarning, ""), oarlock.ErrClosed)
	_, err := client.Put(ctx, "/key", nil)
	wantError(t, err, oarlock.ErrClosed, oarlock.ErrInvalid)
	if err := errors.Join(lock.Release(), registration.Close(), cache.Close(), client.Close()); err != nil {
		t.Error(err)
	}
	oarlocktest.WaitFor(t, "the end of all goroutines", func() bool { return runtime.NumGoroutine() <= before })
}
