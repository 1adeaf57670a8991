package oarlocktest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

func TestProgramLosesWhatIsRevoked(t *testing.T) {
	cluster := oarlocktest.Start(t)
	client := cluster.Client()
	ctx := t.Context()
	first, firstErr := client.ReadLock(ctx, "lock")
	second, secondErr := client.ReadLock(ctx, "lock")
	lead, leadErr := client.Campaign(ctx, "election", "")
	if err := errors.Join(firstErr, secondErr, leadErr, client.CreatePool(ctx, "pool", 1)); err != nil {
		t.Fatal(err)
	}
	var shard atomic.Pointer[oarlock.Shard]
	go client.JoinPool(ctx, "pool", "one", func(ctx context.Context, owned *oarlock.Shard) error {
		shard.CompareAndSwap(nil, owned)
		<-ctx.Done()
		return nil
	})
	oarlocktest.WaitFor(t, "the shard", func() bool { return shard.Load() != nil })

	cluster.RevokeLock("lock")
	cluster.RevokeLead("election")
	cluster.RevokeShard("pool", "0")
	for _, hold := range []oarlock.Hold{first, second, lead, shard.Load()} {
		if _, err := client.Put(ctx, "/key", nil, oarlock.WithGuard(hold)); !errors.Is(err, oarlock.ErrFenced) {
			t.Errorf("a write with %v returns %v", hold.Guard(), err)
		}
		oarlocktest.WaitFor(t, "the loss", func() bool { return hold.Check() != nil })
	}
}
