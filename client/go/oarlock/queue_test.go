package oarlock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// queueTests also run against the previous release.
var queueTests = map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client){
	"command line": testQueueWithTheCommandLine, "failures": testFailedItems, "workers": testWorkersCompleteEachItemOnce,
	"long head": testItemBehindManyClaims, "lost response": testClaimWithALostResponse, "outage": testCompletionThroughAnOutage,
}

func TestQueue(t *testing.T) { runOnOneCluster(t, queueTests) }

func testQueueWithTheCommandLine(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	queue := client.Queue("/mail/", oarlock.WithWorkerName("gopher"))
	id := strings.TrimSpace(cluster.Run("queue", "put", "/mail", "from the shell"))
	item := must(queue.Claim(ctx))
	wantEqual(t, fmt.Sprintf("%s %s %d", item.ID, item.Payload, item.Attempt), id+" from the shell 1")
	if listed := cluster.Run("queue", "ls", "/mail"); !strings.Contains(listed, "gopher") {
		t.Errorf("the list lacks the worker: %s", listed)
	}
	must(0, item.Reject(ctx, "no address"))
	cluster.Run("queue", "revive", "/mail", id)

	once := oarlock.WithIdempotencyKey("urgent")
	wantEqual(t, must(queue.Put(ctx, []byte("urgent, "), oarlock.WithItemPriority(1), once)), must(queue.Put(ctx, []byte("urgent, "), oarlock.WithItemPriority(1), once)))
	must(queue.Put(ctx, []byte(", delayed"), oarlock.WithDelay(time.Millisecond)))
	must(queue.Put(ctx, nil, oarlock.WithDelay(time.Hour)))
	output := cluster.Run("queue", "run", "/mail", "--count=3", "--ttl=60s", "--", "/bin/cat")
	wantEqual(t, output, "urgent, from the shell, delayed")
	wantEqual(t, must(queue.Stats(ctx)), oarlock.QueueStats{Delayed: 1})

	cluster.Run("queue", "put", "/mail", "later", "--delay=300ms")
	item = must(queue.Claim(ctx))
	must(0, item.Complete(ctx, oarlock.OpPut("/sent", item.Payload)))
	wantEqual(t, string(must(client.Get(ctx, "/sent")).Value), "later")
	wantEqual(t, must(client.Query(ctx, oarlock.Query{Key: "/mail/", Prefix: true, CountOnly: true})).Count, 1)
}

func testFailedItems(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	queue := client.Queue("/failing", oarlock.WithAttempts(2))
	must(queue.Put(ctx, nil))
	must(0, must(queue.Claim(ctx)).Release())
	item := must(queue.Claim(ctx))
	wantEqual(t, item.Attempt, 1)
	failed := time.Now()
	wantEqual(t, must(item.Fail(ctx, strings.Repeat("ü", 5000), 300*time.Millisecond)), false)
	wantError(t, item.Complete(ctx), oarlock.ErrFenced)
	item = must(queue.Claim(ctx))
	if time.Since(failed) < 299*time.Millisecond {
		t.Error("the item has not paused")
	}
	wantEqual(t, must(item.Fail(ctx, "again", 0)), true)

	// The worker dies in both attempts.
	must(queue.Put(ctx, nil))
	for range 2 {
		item = must(queue.Claim(ctx))
		client.ExpireSession()
		wantError(t, item.Check(), oarlock.ErrNotHeld)
		wantError(t, item.Complete(ctx), oarlock.ErrFenced)
		wantError(t, item.Release(), nil)
	}
	wantEqual(t, must(queue.TryClaim(ctx)), nil)
	wantEqual(t, must(queue.Stats(ctx)), oarlock.QueueStats{Dead: 2})
	wantError(t, client.Shutdown(ctx), nil)
}

func testWorkersCompleteEachItemOnce(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	const workerCount, itemsEach = 4, 3
	queue := client.Queue("/jobs")
	var workers sync.WaitGroup
	for range workerCount {
		workers.Go(func() {
			for range itemsEach {
				item := must(queue.Claim(t.Context()))
				must(0, item.Complete(t.Context(), oarlock.OpAdd("/done/"+item.ID, 1)))
			}
		})
	}
	for range workerCount * itemsEach {
		must(queue.Put(t.Context(), nil))
	}
	workers.Wait()
	wantEqual(t, must(client.Query(t.Context(), oarlock.Query{Key: "/done/", Prefix: true, CountOnly: true})).Count, workerCount*itemsEach)
}

func testCompletionThroughAnOutage(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	must(client.Queue("/outage").Put(t.Context(), nil))
	worker := newTestClient(t, cluster.Endpoint, oarlock.Config{})
	item := must(worker.Queue("/outage").Claim(t.Context()))

	worker.cutOff()
	limited, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	err := item.Complete(limited, oarlock.OpPut("/outage-result", []byte("done")))
	worker.reconnect()
	item.Release() // continues in the background after an error, and Shutdown waits for that
	wantError(t, worker.Shutdown(t.Context()), nil)

	wantEqual(t, must(client.Queue("/outage").Stats(t.Context())), oarlock.QueueStats{})
	wantEqual(t, string(must(client.Get(t.Context(), "/outage-result")).Value), "done")
	wantError(t, err, oarlock.ErrUnknown)
}

func testItemBehindManyClaims(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	for batch := range 3 {
		var ops []oarlock.Op
		for i := range 50 {
			id := fmt.Sprintf("001-%d%02d", batch, i)
			ops = append(ops, oarlock.OpPut("/long/items/"+id, nil), oarlock.OpPut("/long/claims/"+id, nil))
		}
		must(client.Txn(t.Context(), oarlock.Txn{Then: ops}))
	}
	queue := client.Queue("/long")
	must(client.Txn(t.Context(), oarlock.Txn{Then: []oarlock.Op{queue.OpPut([]byte("last"))}}))
	wantEqual(t, string(must(queue.TryClaim(t.Context())).Payload), "last")
}

// cancelAfterWrite returns a client that cancels a context when its first claim or transaction with a write has succeeded, and loses the
// response to that.
func cancelAfterWrite(t *testing.T, cluster *oarlocktest.Cluster) (*testClient, context.Context) {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	lose := func(callCtx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(callCtx, method, request, response, conn, opts...)
		txn, _ := request.(*oarlockpb.TxnRequest)
		isWrite := txn.GetOptions() != nil || method == oarlockpb.Queues_Claim_FullMethodName
		if err == nil && isWrite && ctx.Err() == nil {
			cancel()
			return errors.New("lost")
		}
		return err
	}
	return newTestClient(t, cluster.Endpoint, oarlock.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(lose)}}), ctx
}

func testClaimWithALostResponse(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	must(client.Queue("/lost").Put(t.Context(), nil))
	unlucky, ctx := cancelAfterWrite(t, cluster)
	wantError(t, errorOf(unlucky.Queue("/lost").Claim(ctx)), context.Canceled)
	// The end of the session would free the item, too, but cost it an attempt.
	wantError(t, unlucky.Shutdown(t.Context()), nil)
	limited, cancel := context.WithTimeout(t.Context(), oarlocktest.Timeout)
	defer cancel()
	wantEqual(t, must(client.Queue("/lost").Claim(limited)).Attempt, 1)
}

func TestWorkerWithAShortDeadlineKeepsItsMemberAndWritesNothing(t *testing.T) {
	t.Parallel()
	var claims atomic.Int32
	count := func(_ context.Context, call oarlock.CallInfo) {
		if "/"+call.Method == oarlockpb.Queues_Claim_FullMethodName {
			claims.Add(1)
		}
	}
	client := newTestClient(t, oarlocktest.Start(t).Endpoint, oarlock.Config{Hooks: oarlock.Hooks{Call: count}})
	must(client.Queue("/empty").TryClaim(t.Context()))
	failovers := client.log.count("trying the next member")

	// The wait lasts longer than one long poll.
	ctx, cancel := context.WithTimeout(t.Context(), 6500*time.Millisecond)
	defer cancel()
	wantError(t, errorOf(client.Queue("/empty").Claim(ctx)), context.DeadlineExceeded)
	wantEqual(t, claims.Load(), 2)
	wantEqual(t, client.log.count("trying the next member"), failovers)
}
