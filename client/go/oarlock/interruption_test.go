package oarlock_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

var seed = flag.Uint64("seed", rand.Uint64(), "decides when calls are cancelled")

// trial is one writing call, with a name that no other trial uses.
type trial struct {
	client, observer *oarlock.Client
	name, key        string

	call func(context.Context) error
	// hasHappened looks for the call's effect. It is nil for a call that leaves none.
	hasHappened func() bool
	// finish ends what the preparation has begun.
	finish func() error
	err    error
}

func errorOf[T any](_ T, err error) error { return err }

func (r *trial) value() string {
	record, _ := r.observer.Get(context.Background(), r.key)
	return string(record.Value)
}

// onKey prepares a call that changes a key whose value is "1".
func onKey(call func(context.Context, *trial) error) func(context.Context, *trial) {
	return func(ctx context.Context, r *trial) {
		must(r.observer.Put(ctx, r.key, []byte("1")))
		r.call = func(ctx context.Context) error { return call(ctx, r) }
		r.hasHappened = func() bool { return r.value() != "1" }
	}
}

// onLock prepares a call that takes a lock, and releases it if it gets it.
func onLock(take func(*oarlock.Client, context.Context, string, ...oarlock.LockOption) (*oarlock.Lock, error)) func(context.Context, *trial) {
	return func(_ context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.releaseLater(take(r.client, ctx, r.name)) }
	}
}

func (r *trial) releaseLater(lock *oarlock.Lock, err error) error {
	if err == nil {
		r.finish = lock.Release
	}
	return err
}

func (r *trial) closeLater(handle interface{ Close() error }, err error) error {
	if err == nil {
		r.finish = handle.Close
	}
	return err
}

// watchValue makes any change of the key's present value count as the call's effect.
func (r *trial) watchValue() {
	before := r.value()
	r.hasHappened = func() bool { return r.value() != before }
}

func idle[H oarlock.Hold](ctx context.Context, _ H) error {
	<-ctx.Done()
	return nil
}

var writingCalls = []struct {
	name    string
	prepare func(context.Context, *trial)
}{
	{"put", onKey(func(ctx context.Context, r *trial) error { return errorOf(r.client.Put(ctx, r.key, nil)) })},
	{"delete", onKey(func(ctx context.Context, r *trial) error { return errorOf(r.client.Delete(ctx, r.key)) })},
	{"add", onKey(func(ctx context.Context, r *trial) error { return errorOf(r.client.Add(ctx, r.key, 1)) })},
	{"swap", onKey(func(ctx context.Context, r *trial) error {
		return errorOf(r.client.CompareAndSwap(ctx, r.key, []byte("1"), nil))
	})},
	{"txn", onKey(func(ctx context.Context, r *trial) error {
		return errorOf(r.client.Txn(ctx, oarlock.Txn{Then: []oarlock.Op{oarlock.OpDelete(r.key)}}))
	})},
	{"ephemeral", onKey(func(ctx context.Context, r *trial) error { return r.closeLater(r.client.Ephemeral(ctx, r.key, nil)) })},
	{"register", onKey(func(ctx context.Context, r *trial) error {
		return r.closeLater(r.client.Register(ctx, "web", r.name, "192.0.2.1", 1))
	})},
	{"second-ephemeral", func(ctx context.Context, r *trial) {
		r.finish = must(r.client.Ephemeral(ctx, r.key, []byte("1"))).Close
		r.call = func(ctx context.Context) error { return r.closeLater(r.client.Ephemeral(ctx, r.key, nil)) }
		r.watchValue()
	}},
	{"set", func(ctx context.Context, r *trial) {
		key := must(r.client.Ephemeral(ctx, r.key, []byte("1")))
		r.finish = key.Close
		r.call = func(ctx context.Context) error { return key.Set(ctx, nil) }
		r.watchValue()
	}},
	{"set-health", func(ctx context.Context, r *trial) {
		registration := must(r.client.Register(ctx, "web", r.name, "192.0.2.1", 1))
		r.finish = registration.Close
		r.call = func(ctx context.Context) error { return registration.SetHealth(ctx, oarlock.HealthWarning, "") }
		r.watchValue()
	}},
	{"lock", onLock((*oarlock.Client).Lock)},
	{"read-lock", onLock((*oarlock.Client).ReadLock)},
	{"write-lock", onLock((*oarlock.Client).WriteLock)},
	{"semaphore", func(_ context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.releaseLater(r.client.Semaphore(ctx, r.name, 2, 1)) }
	}},
	{"campaign", func(ctx context.Context, r *trial) {
		lead := must(r.observer.Campaign(ctx, r.name, ""))
		r.finish = lead.Release
		r.call = func(ctx context.Context) error {
			return r.releaseLater(r.client.Campaign(ctx, r.name, "", oarlock.WithPriority(1), oarlock.WithPreempt()))
		}
		r.hasHappened = func() bool { return !must(r.observer.CheckToken(ctx, lead)) }
	}},
	{"lead", func(_ context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.client.Lead(ctx, r.name, idle) }
	}},
	{"proclaim", func(ctx context.Context, r *trial) {
		lead := must(r.client.Campaign(ctx, r.name, "old"))
		r.finish = lead.Release
		r.call = func(ctx context.Context) error { return lead.Proclaim(ctx, "new") }
		r.hasHappened = func() bool { return must(r.observer.Leader(ctx, r.name)).Value == "new" }
	}},
	{"create-pool", func(ctx context.Context, r *trial) {
		r.call = func(ctx context.Context) error { return r.client.CreatePool(ctx, r.name, 1) }
		r.hasHappened = func() bool { return r.observer.CreatePool(ctx, r.name, 2) != nil }
	}},
	{"join-pool", func(ctx context.Context, r *trial) {
		must(0, r.observer.CreatePool(ctx, r.name, 1))
		// JoinPool waits until it has left, which it cannot do during an outage.
		result := make(chan error, 1)
		r.call = func(ctx context.Context) error {
			go func() { result <- r.client.JoinPool(ctx, r.name, "one", idle) }()
			<-ctx.Done()
			return nil
		}
		r.finish = func() error {
			err := <-result
			if _, hasOwner := must(r.observer.Routes(ctx, r.name)).Owner("0"); hasOwner {
				return errors.New("the shard is still owned")
			}
			return err
		}
	}},
}

func prepareTrials(t *testing.T, client, observer *oarlock.Client, rounds int) []*trial {
	var trials []*trial
	var preparations sync.WaitGroup
	for round := range rounds {
		for _, call := range writingCalls {
			name := fmt.Sprint(call.name, "-", round)
			r := &trial{client: client, observer: observer, name: name, key: "/oarlock/services/web/" + name}
			trials = append(trials, r)
			preparations.Go(func() { call.prepare(t.Context(), r) })
		}
	}
	preparations.Wait()
	return trials
}

func (r *trial) run(ctx context.Context, cancelAfter time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	time.AfterFunc(cancelAfter, cancel)
	r.err = r.call(ctx)
}

// checkTrials compares each call's error with its effect, and checks that nothing stays behind without an owner.
func checkTrials(t *testing.T, client *oarlock.Client, trials []*trial) {
	// A write that continues in the background gets the time to arrive.
	must(client.Put(t.Context(), "/reachable", nil))
	time.Sleep(200 * time.Millisecond)
	for _, r := range trials {
		if r.hasHappened != nil && !errors.Is(r.err, oarlock.ErrUnknown) && r.hasHappened() != (r.err == nil) {
			t.Errorf("%s has returned %v, which is not true", r.name, r.err)
		}
		if r.finish != nil {
			if err := r.finish(); err != nil {
				t.Errorf("%s: %v", r.name, err)
			}
		}
	}
	oarlocktest.WaitFor(t, "the end of all background work", func() bool { return !client.HasKeysOrPools() && client.ClaimCount() == 0 })
	for _, r := range trials {
		oarlocktest.WaitFor(t, "the release of "+r.name, func() bool { return must(client.Leader(t.Context(), r.name)).Vacant() })
		if record, _ := client.Get(t.Context(), r.key); record.Owner != 0 {
			t.Errorf("%s has left its ephemeral key", r.name)
		}
	}
}

func seededRandom(t *testing.T) *rand.Rand {
	t.Logf("repeat with -seed=%d", *seed)
	return rand.New(rand.NewPCG(*seed, 0))
}

func TestCancelledCallsTellTheTruth(t *testing.T) {
	t.Parallel()
	random := seededRandom(t)
	cluster := oarlocktest.Start(t)
	client := cluster.Client()
	trials := prepareTrials(t, client, cluster.Client(), 4)
	for _, r := range trials {
		// The moments span several orders of magnitude, so that some fall within the call on any machine.
		r.run(t.Context(), time.Duration(random.IntN(50<<random.IntN(9)))*time.Microsecond)
	}
	checkTrials(t, client, trials)
}

func TestCallsDuringAnOutageTellTheTruth(t *testing.T) {
	t.Parallel()
	random := seededRandom(t)
	cluster := oarlocktest.Start(t)
	client := newTestClient(t, cluster.Endpoint, oarlock.Config{})
	trials := prepareTrials(t, client.Client, cluster.Client(), 2)
	client.cutOff()
	dials := client.dials.Load()
	oarlocktest.WaitFor(t, "failed connections", func() bool { return client.dials.Load() > dials+2 })

	var calls sync.WaitGroup
	for _, r := range trials {
		cancelAfter := time.Duration(random.IntN(300)) * time.Millisecond
		calls.Go(func() { r.run(t.Context(), cancelAfter) })
	}
	calls.Wait()
	client.reconnect()
	for _, r := range trials {
		// Only the setters promise to continue in the background.
		if errors.Is(r.err, oarlock.ErrUnknown) && !strings.HasPrefix(r.name, "set-") {
			t.Errorf("%s has sent nothing, but returns: %v", r.name, r.err)
		}
	}
	checkTrials(t, client.Client, trials)
}

// Release and Close take no context, so only the client's timeout ends them.
func TestCallsThatContinueInTheBackgroundSaySo(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := oarlocktest.Start(t)
	client := newTestClient(t, cluster.Endpoint, oarlock.Config{Timeout: time.Second})
	lock := must(client.Lock(ctx, "lock"))
	key := eventually(t, func() (*oarlock.Ephemeral, error) { return client.Ephemeral(ctx, "/key", nil) })
	client.cutOff()
	wantError(t, key.Close(), oarlock.ErrUnknown)
	wantError(t, lock.Release(), oarlock.ErrUnknown)

	client.reconnect()
	observer := cluster.Client()
	must(observer.Lock(ctx, "lock", oarlock.WithWait(oarlocktest.Timeout)))
	oarlocktest.WaitFor(t, "the deletion", func() bool { return errors.Is(errorOf(observer.Get(ctx, "/key")), oarlock.ErrNotFound) })
}

func TestEphemeralWriteThatArrivesAfterItsCallerGaveUpHasNoEffect(t *testing.T) {
	t.Parallel()
	ctx, giveUp := context.WithCancel(t.Context())
	late := make(chan proto.Message, 1)
	delay := func(callCtx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == oarlockpb.Kv_Txn_FullMethodName && ctx.Err() == nil {
			late <- proto.Clone(request.(proto.Message))
			// Another call reaches the member in its place, so the client must take the write for sent.
			invoke(callCtx, oarlockpb.Cluster_ListMembers_FullMethodName, new(oarlockpb.ListMembersRequest), new(oarlockpb.ListMembersResponse), conn, opts...)
			giveUp()
			return context.Canceled
		}
		if method == oarlockpb.Kv_Range_FullMethodName && len(late) > 0 {
			invoke(t.Context(), oarlockpb.Kv_Txn_FullMethodName, <-late, new(oarlockpb.TxnResponse), conn)
		}
		return invoke(callCtx, method, request, response, conn, opts...)
	}
	client := start(t, grpc.WithUnaryInterceptor(delay))
	must(client.Put(ctx, "/key", []byte("precious")))
	wantError(t, errorOf(client.Ephemeral(ctx, "/key", []byte("late"))), oarlock.ErrUnknown)
	oarlocktest.WaitFor(t, "the end of the background work", func() bool { return !client.HasKeysOrPools() })
	if record, err := client.Get(t.Context(), "/key"); string(record.Value) != "precious" {
		t.Errorf("the key has %q: %v", record.Value, err)
	}
}

func TestRefusedEphemeralKeepsItsPredecessor(t *testing.T) {
	t.Parallel()
	client := start(t)
	first := must(client.Ephemeral(t.Context(), "/key", nil))
	wantError(t, errorOf(client.Ephemeral(t.Context(), "/key", make([]byte, 12<<20))), oarlock.ErrInvalid)
	if err := first.Set(t.Context(), []byte("still here")); err != nil {
		t.Error(err)
	}
}
