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

// trial is one call, with a name that no other trial uses.
type trial struct {
	client, observer          *oarlock.Client
	method, name, key, folder string
	isRead                    bool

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

func prepareTrials(t *testing.T, client, observer *oarlock.Client, rounds int) []*trial {
	folder := t.TempDir()
	var trials []*trial
	var preparations sync.WaitGroup
	for round := range rounds {
		for i, call := range publicCalls {
			name := fmt.Sprint(strings.ToLower(strings.ReplaceAll(call.method, ".", "-")), "-", i, "-", round)
			r := &trial{client: client, observer: observer, method: call.method, folder: folder, name: name, key: "/oarlock/services/web/" + name}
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
		var typed *oarlock.Error
		if r.err != nil && !errors.As(r.err, &typed) || r.isRead && errors.Is(r.err, oarlock.ErrUnknown) {
			t.Errorf("%s has returned the wrong kind of error: %#v", r.name, r.err)
		}
		if r.finish != nil {
			if err := r.finish(); err != nil {
				t.Errorf("%s: %v", r.name, err)
			}
		}
	}
	oarlocktest.WaitFor(t, "the end of all background work", func() bool { return !client.HasKeysOrPools() && client.ClaimCount() == 0 })
	for _, r := range trials {
		if r.isRead {
			continue
		}
		oarlocktest.WaitFor(t, "the release of "+r.name, func() bool {
			return must(client.Leader(t.Context(), r.name)).Vacant() && must(client.Queue(r.name).Stats(t.Context())).Claimed == 0
		})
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
	trials := prepareTrials(t, client, cluster.Client(), 2)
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
	trials := prepareTrials(t, client.Client, cluster.Client(), 1)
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
		// Only the setters and Complete promise to continue in the background, and a revision may be covered without the client.
		continues := strings.Contains(r.method, ".Set") || r.method == "QueueItem.Complete"
		if errors.Is(r.err, oarlock.ErrUnknown) && !continues && r.method != "Client.WaitUntilCovered" {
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
	registration := eventually(t, func() (*oarlock.Registration, error) { return client.Register(ctx, "web", "one", "192.0.2.1", 1) })
	observer := cluster.Client()
	must(observer.Queue("/queue").Put(ctx, nil))
	item := must(client.Queue("/queue").Claim(ctx))
	client.cutOff()
	var calls sync.WaitGroup
	for _, end := range []func() error{key.Close, lock.Release, registration.Close, item.Release} {
		calls.Go(func() { wantError(t, end(), oarlock.ErrUnknown) })
	}
	calls.Wait()

	client.reconnect()
	oarlocktest.WaitFor(t, "the item", func() bool { return must(observer.Queue("/queue").Stats(ctx)).Waiting == 1 })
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

func TestEphemeralThatMayHaveDestroyedAValueSaysSo(t *testing.T) {
	t.Parallel()
	client, ctx := cancelAfterWrite(t, oarlocktest.Start(t))
	must(client.Put(ctx, "/key", []byte("precious")))
	_, err := client.Ephemeral(ctx, "/key", nil)
	if wantError(t, err, oarlock.ErrUnknown, context.Canceled); !strings.Contains(err.Error(), `the earlier value of "/key" is lost`) {
		t.Errorf("the error is %v", err)
	}
	oarlocktest.WaitFor(t, "the withdrawal", func() bool { return errors.Is(errorOf(client.Get(t.Context(), "/key")), oarlock.ErrNotFound) })
}
