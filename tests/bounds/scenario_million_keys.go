// Measures the longest wait of a small put while a million keys are removed, in Oarlock and then in etcd.

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"oarlock.test/oarlock.git/client/go/oarlock"
)

const (
	millionKeys   = 1_000_000
	millionFolder = "/million"
	millionLease  = 9
)

// keyRemoval is a way to remove all keys of millionFolder with one request.
type keyRemoval struct {
	name  string
	lease int64
	send  func(*testBed) error
	size  heavyRequest
	// etcdDivisor is etcd's wait divided by the longest that Oarlock may cause.
	etcdDivisor time.Duration
}

func keyRemovals() []keyRemoval {
	sending := func(user, kind, text string) func(*testBed) error {
		return func(b *testBed) error {
			return errorOf(call(b.as(b.ctx, user), b.control[b.target()], kind, text))
		}
	}
	deleted := heavyRequest{deletedKeys: millionKeys}
	conditional := `compare{key:"/owner" target:VERSION version:0} success{request_delete_range{` + below(millionFolder) + `}}`
	// For another user than root, etcd would first check the right to each key.
	revoke := sending(rootUser, "etcd/Lease/LeaseRevoke", fmt.Sprint("ID:", millionLease))

	return []keyRemoval{
		{"plain delete", 0, sending(carelessUser, "etcd/KV/DeleteRange", below(millionFolder)), deleted, 10},
		{"conditional delete", 0, sending(carelessUser, "etcd/KV/Txn", conditional), deleted, 10},
		{"guarded delete", 0, deleteUnderLock, deleted, 10},
		{"end of their lease", millionLease, revoke, heavyRequest{sessionKeys: millionKeys}, 1},
	}
}

// deleteUnderLock deletes as an application does with the server's own library: only while it holds a lock.
func deleteUnderLock(b *testBed) error {
	const lockTimeout = 10 * time.Minute
	origin := bystanderOrigin{carelessUser, b.target()}
	if isOarlock() {
		client, err := origin.nativeClient(lockTimeout)
		if err != nil {
			return err
		}
		defer client.Close()
		lock, err := client.Lock(b.ctx, "/cleaner")
		if err != nil {
			return err
		}
		removal := oarlock.Txn{Then: []oarlock.Op{oarlock.OpDeletePrefix(millionFolder + "/")}}
		return errorOf(client.Txn(b.ctx, removal, oarlock.WithGuard(lock)))
	}

	client, err := origin.etcdClient()
	if err != nil {
		return err
	}
	defer client.Close()
	session, err := concurrency.NewSession(client, concurrency.WithTTL(int(lockTimeout.Seconds())))
	if err != nil {
		return err
	}
	lock := concurrency.NewMutex(session, "/cleaner")
	if err := lock.Lock(b.ctx); err != nil {
		return err
	}
	return errorOf(client.Txn(b.ctx).If(lock.IsOwner()).Then(clientv3.OpDelete(millionFolder+"/", clientv3.WithPrefix())).Commit())
}

func runMillionKeys(folder string) error {
	// A lease may have a million keys only if the members plan with this much. They use far less.
	*memoryMiB = 16 << 10
	fmt.Printf("%d keys with values of 100 bytes; --seed %d repeats that\n", scaled(millionKeys), *seed)
	oarlockd := *server
	table := "| the keys go by | Oarlock, s | etcd, s |\n| --- | ---: | ---: |\n"
	var faults []error

	for _, removal := range keyRemovals() {
		var longest [2]time.Duration
		for position, program := range []string{oarlockd, "etcd"} {
			*server = program
			var err error
			if longest[position], err = removal.measure(folder); err != nil {
				faults = append(faults, fmt.Errorf("%s in %s: %w", removal.name, program, err))
			}
		}
		table += fmt.Sprintf("| %s | %.2f | %.2f |\n", removal.name, longest[0].Seconds(), longest[1].Seconds())
		if limit := longest[1] / removal.etcdDivisor; longest[0] > limit && !*untimed {
			faults = append(faults, fmt.Errorf("%s: a put waited longer than %d ms", removal.name, limit.Milliseconds()))
		}
	}
	fmt.Print("\nThe longest wait of a small put:\n\n", table)
	return errors.Join(faults...)
}

// measure stores the keys in a new cluster, removes them, and returns the longest wait of a put meanwhile.
func (r keyRemoval) measure(folder string) (longest time.Duration, err error) {
	b, err := newTestBed(folder, scenarioRuntime())
	if err != nil {
		return 0, err
	}
	defer b.close()
	// The small puts come from another user than the removal.
	if err := errors.Join(b.keepLoggedIn(otherUser), r.store(b)); err != nil {
		return 0, err
	}

	// etcd's bystanders may lose their locks. Only its wait is wanted.
	if !isOarlock() {
		return r.removeBesidePuts(b)
	}
	report := b.judge("million-keys: "+r.name, func(b *testBed, report *cellReport) (err error) {
		report.publishedWait = r.size.publishedWait()
		longest, err = r.removeBesidePuts(b)
		return err
	})
	return longest, report.print()
}

func (r keyRemoval) store(b *testBed) error {
	if _, err := b.insist(carelessUser, "etcd/Lease/LeaseGrant", fmt.Sprint("TTL:86400 ID:", millionLease)); err != nil {
		return err
	}
	err := b.putKeys(scaled(millionKeys), func(number int) *etcdserverpb.PutRequest {
		return &etcdserverpb.PutRequest{Key: []byte(millionKey(number)), Value: randomBytes(100), Lease: r.lease}
	})
	b.becomesIdle(30 * time.Second)
	return err
}

func millionKey(number int) string { return fmt.Sprintf("%s/%07d", millionFolder, number) }

func (r keyRemoval) removeBesidePuts(b *testBed) (time.Duration, error) {
	putting, stopPuts := context.WithCancel(b.ctx)
	defer stopPuts()
	var longest time.Duration
	putError := make(chan error, 1)
	go func() {
		var err error
		longest, err = b.longestPut(putting)
		putError <- err
	}()

	// The request may time out while it is applied. Counting the keys would itself delay the puts.
	outcome := r.send(b)
	err := b.eventually(2*setupTimeout, func(context.Context) error {
		reply, err := b.insist(carelessUser, "etcd/KV/Range", fmt.Sprintf("key:%q", millionKey(scaled(millionKeys)-1)))
		if reply.field("count") != "" {
			return errors.Join(errors.New("the keys are still there"), outcome)
		}
		return err
	})
	// Work that a member defers until after its answer counts, too.
	pause(b.ctx, time.Second)
	stopPuts()
	err = errors.Join(err, <-putError, b.checkEmpty(millionFolder))
	return longest, err
}

// longestPut makes one small put after the other until the context ends. A put's wait includes its retries.
func (b *testBed) longestPut(ctx context.Context) (longest time.Duration, err error) {
	connection := dialGRPC(b.target())
	defer connection.Close()
	keys := etcdserverpb.NewKVClient(connection)
	put := &etcdserverpb.PutRequest{Key: []byte("/small"), Value: []byte("value")}
	for isRunning := true; isRunning && err == nil; isRunning = pause(ctx, 2*time.Millisecond) {
		began := time.Now()
		err = b.eventually(stepTimeout, func(ctx context.Context) error { return errorOf(keys.Put(b.as(ctx, otherUser), put)) })
		longest = max(longest, time.Since(began))
	}
	return longest, err
}
