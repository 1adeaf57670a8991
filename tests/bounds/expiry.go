// Lets many leases with many keys expire together, as when a rack loses its network.

package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

// expiryLoad is a client that fills its leases, and then stops all keep-alives. Its one request lasts until the keys are gone.
type expiryLoad struct {
	leases, keysEach int
}

func (l expiryLoad) traits() loadTraits {
	return onceSpoiling.with(heavyRequest{sessionKeys: l.keysEach})
}

func (l expiryLoad) prepare(c *carelessClient) (requestSender, error) {
	leases := scaled(l.leases)
	leaseID := func(number int) int64 { return int64(c.number*1_000_000 + 1 + number) }
	// The leases must outlast any stall of the set-up.
	timeToLive := 5 * time.Second
	if *untimed {
		timeToLive *= 2
	}
	err := inParallel(leases, 32, func(number int) error {
		text := fmt.Sprintf("ID:%d TTL:%.0f", leaseID(number), timeToLive.Seconds())
		return errorOf(c.bed.insist(carelessUser, "etcd/Lease/LeaseGrant", text))
	})
	if err != nil {
		return nil, err
	}

	// One burst renews all leases, so they have the same deadline.
	alive, stopKeepAlives := context.WithCancel(c.bed.as(c.ctx, carelessUser))
	c.cleanups = append(c.cleanups, stopKeepAlives)
	go func() {
		for pause(alive, time.Second) {
			// After an error, the next burst tries again. A lost lease fails the set-up.
			c.bed.renewLeases(alive, leases, leaseID)
		}
	}()

	folder := c.expand("/$own", 0)
	err = c.bed.putKeys(leases*l.keysEach, func(number int) *etcdserverpb.PutRequest {
		key := fmt.Appendf(nil, "%s/%d/%d", folder, number/l.keysEach, number%l.keysEach)
		return &etcdserverpb.PutRequest{Key: key, Value: []byte("v"), Lease: leaseID(number / l.keysEach)}
	})
	return func(ctx context.Context, _ int) error {
		stopKeepAlives()
		return retry(ctx, stepTimeout, func(context.Context) error { return c.bed.checkEmpty(folder) })
	}, err
}

func (b *testBed) renewLeases(ctx context.Context, count int, leaseID func(number int) int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := etcdserverpb.NewLeaseClient(b.control[b.target()]).LeaseKeepAlive(ctx)
	for number := 0; err == nil && number < count; number++ {
		err = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: leaseID(number)})
	}
	for number := 0; err == nil && number < count; number++ {
		err = errorOf(stream.Recv())
	}
	return err
}

// putKeys stores many small keys, a hundred in each transaction. Templates would take longer to parse than to store.
// The user is root, because etcd checks any other user's right to all keys of a lease at each put.
func (b *testBed) putKeys(count int, put func(number int) *etcdserverpb.PutRequest) error {
	const perTxn = 100
	keys := etcdserverpb.NewKVClient(b.control[b.target()])
	return inParallel((count+perTxn-1)/perTxn, 8, func(batch int) error {
		txn := &etcdserverpb.TxnRequest{}
		for number := batch * perTxn; number < min(count, (batch+1)*perTxn); number++ {
			txn.Success = append(txn.Success, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put(number)}})
		}
		return b.eventually(setupTimeout, func(ctx context.Context) error { return errorOf(keys.Txn(b.as(ctx, rootUser), txn)) })
	})
}

// checkEmpty returns an error if a folder has keys.
func (b *testBed) checkEmpty(folder string) error {
	reply, err := b.insist(carelessUser, "etcd/KV/Range", below(folder)+"count_only:true")
	if left := reply.field("count"); left != "" {
		return fmt.Errorf("%s keys are left", left)
	}
	return err
}
