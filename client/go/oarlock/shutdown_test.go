package oarlock_test

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func receive[T any](t *testing.T, channel <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-channel:
	case <-time.After(oarlocktest.Timeout):
		t.Fatal("waited in vain")
	}
	return value
}

func inBackground(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

// slowWork is work under a hold that returns only when the test allows it.
type slowWork struct {
	observer *oarlock.Client
	kind     string
	hold     oarlock.Hold
	stopping <-chan struct{}
	finish   context.CancelFunc
	result   <-chan error
}

// slowWorks starts work under each kind of hold in turn, each with a client of its own.
func slowWorks(t *testing.T, cluster *oarlocktest.Cluster, kinds ...string) iter.Seq2[*oarlock.Client, *slowWork] {
	return func(yield func(*oarlock.Client, *slowWork) bool) {
		observer := cluster.Client()
		for _, kind := range kinds {
			client := cluster.Client()
			if !yield(client, startSlowWork(t, client, observer, kind, kind)) {
				return
			}
		}
	}
}

func startSlowWork(t *testing.T, client, observer *oarlock.Client, kind, name string) *slowWork {
	mayFinish, finish := context.WithCancel(t.Context())
	started := make(chan *slowWork, 1)
	work := func(ctx context.Context, hold oarlock.Hold) error {
		started <- &slowWork{observer: observer, kind: kind, hold: hold, stopping: ctx.Done(), finish: finish}
		<-mayFinish.Done()
		return nil
	}
	if kind == "shard" {
		eventually(t, func() (any, error) { return nil, client.CreatePool(t.Context(), name, 1) })
	}
	result := inBackground(func() error {
		switch kind {
		case "shard":
			return client.JoinPool(t.Context(), name, "one", func(ctx context.Context, shard *oarlock.Shard) error { return work(ctx, shard) })
		case "lead":
			return client.Lead(t.Context(), name, func(ctx context.Context, lead *oarlock.Lock) error { return work(ctx, lead) })
		}
		lock := must(client.Lock(t.Context(), name))
		defer lock.Release()
		return work(lock.Context(t.Context()), lock)
	})
	w := receive(t, started)
	w.result = result
	return w
}

func (w *slowWork) wantCurrent(t *testing.T, want bool) {
	t.Helper()
	if want {
		time.Sleep(100 * time.Millisecond) // A wrong hand-over gets the time to arrive.
	}
	if current := must(w.observer.CheckToken(t.Context(), w.hold)); current != want {
		t.Errorf("%v: current is %v", w.hold.Guard(), current)
	}
}

func TestCloseDoesNotHandOverRunningWork(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	for client, work := range slowWorks(t, cluster, "shard", "lead") {
		closed := inBackground(client.Close)
		receive(t, work.stopping)
		work.wantCurrent(t, true)
		work.finish()
		wantError(t, receive(t, closed), nil)
		wantError(t, receive(t, work.result), oarlock.ErrClosed)
		work.wantCurrent(t, false)
	}

	hasty := newTestClient(t, cluster.Endpoint, oarlock.Config{Timeout: time.Second})
	work := startSlowWork(t, hasty.Client, cluster.Client(), "shard", "stuck")
	wantError(t, hasty.Close(), oarlock.ErrUnknown)
	work.wantCurrent(t, true)
}

func TestShutdownWaitsForWork(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	for client, work := range slowWorks(t, cluster, "shard", "lead", "lock") {
		closed := inBackground(func() error { return client.Shutdown(t.Context()) })
		if work.kind != "lock" {
			receive(t, work.stopping)
			wantError(t, client.Lead(t.Context(), "late", idle), oarlock.ErrClosed)
		} else {
			oarlocktest.WaitFor(t, "the end of grants", func() bool {
				lock, err := client.Lock(t.Context(), "late")
				if err == nil {
					lock.Release()
				}
				return errors.Is(err, oarlock.ErrClosed)
			})
		}
		work.wantCurrent(t, true)
		must(client.Put(t.Context(), "/saved", nil, oarlock.WithGuard(work.hold)))
		work.finish()
		wantError(t, errors.Join(receive(t, closed), receive(t, work.result), client.Close()), nil)
		work.wantCurrent(t, false)
	}
}

func TestShutdownThatRunsOutOfTimeHandsNothingOver(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	for client, work := range slowWorks(t, cluster, "shard", "lead", "lock") {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		wantError(t, client.Shutdown(ctx), oarlock.ErrUnknown, context.DeadlineExceeded)
		cancel()
		wantError(t, work.hold.Check(), oarlock.ErrNotHeld)
		client.Close()
		work.wantCurrent(t, true)
	}

	client := newTestClient(t, cluster.Endpoint, oarlock.Config{})
	must(client.Ephemeral(t.Context(), "/key", nil))
	client.cutOff()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	wantError(t, client.Shutdown(ctx), oarlock.ErrUnknown, context.DeadlineExceeded)
}

func TestLeadCampaignsAgain(t *testing.T) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	client := newTestClient(t, cluster.Endpoint, oarlock.Config{})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	tokens := make(chan uint64, 10)
	failures := make(chan error, 1)
	result := inBackground(func() error {
		return client.Lead(ctx, "election", func(ctx context.Context, lead *oarlock.Lock) error {
			tokens <- lead.Guard().Token
			select {
			case err := <-failures:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}, oarlock.WithMetadata("here"))
	})

	token := receive(t, tokens)
	for name, interrupt := range map[string]func(){
		"revoked":     func() { cluster.RevokeLead("election") },
		"expired":     client.ExpireSession,
		"unconfirmed": func() { client.EndValidity(); client.KeepAliveNow() },
		"failed":      func() { failures <- errors.New("out of paper") },
	} {
		interrupt()
		next := receive(t, tokens)
		if leader := must(client.Leader(ctx, "election")); next <= token || leader != (oarlock.Leader{Value: "here", Token: next}) {
			t.Errorf("%s: the token %d follows %d, and the leader is %v", name, next, token, leader)
		}
		token = next
	}
	client.waitForLog(t, "out of paper")
	wantError(t, client.Lead(ctx, "", idle), oarlock.ErrInvalid)
	stop()
	wantError(t, receive(t, result), nil)
	if !must(client.Leader(t.Context(), "election")).Vacant() {
		t.Error("the leader has not resigned")
	}
}

func TestHandOver(t *testing.T) {
	runOnOneCluster(t, map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client){
		"ready successor": testShutdownHandsShardsOver, "slow successor": testShutdownLeavesTimeToStopShards,
	})
}

// joinWithSuccessor gives the client the only shard of a pool, and lets another instance join that prepares with the function.
func joinWithSuccessor(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client, pool string, prepare func(context.Context, string) error) {
	must(0, client.CreatePool(t.Context(), pool, 1))
	events := make(chan struct{}, 2)
	go client.JoinPool(t.Context(), pool, "one", func(_ context.Context, shard *oarlock.Shard) error {
		events <- struct{}{}
		<-shard.Stopping()
		return nil
	})
	receive(t, events)

	successor := oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{cluster.Endpoint}})
	go successor.JoinPool(t.Context(), pool, "two", idle, oarlock.WithPrepare(prepare), oarlock.WithOnJoin(func() { events <- struct{}{} }))
	receive(t, events)
}

func testShutdownHandsShardsOver(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	prepared := make(chan string, 1)
	joinWithSuccessor(t, cluster, client, "ready", func(_ context.Context, shard string) error {
		prepared <- shard
		return nil
	})
	wantError(t, client.Shutdown(t.Context()), nil)
	wantEqual(t, len(prepared), 1)
}

func testShutdownLeavesTimeToStopShards(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	joinWithSuccessor(t, cluster, client, "slow", func(ctx context.Context, _ string) error {
		<-ctx.Done()
		return ctx.Err()
	})
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	wantError(t, client.Shutdown(ctx), nil)
}
