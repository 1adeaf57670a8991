// Checks that a leader stays while it is busy with its own clients' bulk loads.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	// bulkTxns is the number of transactions in one load, and bulkPuts the number of puts in each.
	bulkTxns = 1000
	bulkPuts = 1000
	// bulkPause is the time between two loads. Followers are more patient for ten seconds after they were busy themselves.
	bulkPause = 11 * time.Second
)

func runBulkLoads(folder string) error {
	*memoryMiB = 1024
	b, err := newTestBed(folder, scenarioRuntime())
	if err != nil {
		return err
	}
	defer b.close()
	fmt.Printf("loads of %d keys, members of %s; --seed %d repeats that\n", scaled(bulkTxns)*bulkPuts, describeLimit(), *seed)
	position, err := b.findLeader()
	if err != nil {
		return err
	}
	leader := b.members[position]
	firstTerm, err := b.term()
	if err != nil {
		return err
	}

	began := time.Now()
	duration := cmp.Or(*timeLimit, 10*time.Minute)
	var faults []error
	for number := 1; time.Since(began) < duration; number++ {
		pause(b.ctx, bulkPause/time.Duration(*divisor))
		report := b.judge(fmt.Sprint("bulk-loads: load ", number), func(b *testBed, report *cellReport) error {
			return b.loadInBulk(leader)
		})
		faults = append(faults, report.print())
		if report.harmed {
			break
		}
	}

	lastTerm, err := b.term()
	if err != nil {
		return errors.Join(append(faults, err)...)
	}
	fmt.Printf("the term went from %s to %s in %.0f s\n", firstTerm, lastTerm, time.Since(began).Seconds())
	if lastTerm != firstTerm {
		for _, member := range b.members {
			printLastWarnings(member)
		}
		if !*untimed {
			faults = append(faults, errors.New("the leader has changed"))
		}
	}
	return errors.Join(faults...)
}

func (b *testBed) term() (string, error) {
	status, err := b.insist(rootUser, "etcd/Maintenance/Status", "")
	return status.field("raftTerm"), err
}

// loadInBulk writes the same keys as the last load from two goroutines. It then compacts, so that the disks do not fill.
func (b *testBed) loadInBulk(leader *limitedMember) error {
	keys := oarlockpb.NewKvClient(b.control[leader])
	err := inParallel(scaled(bulkTxns), 2, func(batch int) error {
		txn := &oarlockpb.Txn{}
		for number := range bulkPuts {
			put := &oarlockpb.PutRequest{Key: fmt.Appendf(nil, "/bulk/%04d/%04d", batch, number), Value: []byte("value")}
			txn.Then = append(txn.Then, &oarlockpb.Op{Op: &oarlockpb.Op_Put{Put: put}})
		}
		return b.eventually(setupTimeout, func(ctx context.Context) error {
			return errorOf(keys.Txn(b.as(ctx, carelessUser), &oarlockpb.TxnRequest{Txn: txn}))
		})
	})
	if err != nil {
		return err
	}
	return b.compactAll()
}
