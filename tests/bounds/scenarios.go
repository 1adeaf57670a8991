// Runs named scenarios: steps that build on each other, each with the checks of a cell.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	scenarioNames = "gibibyte, single-deletes, large-list, million-keys, bulk-loads"

	blobBytes       = 100_000
	blobsInGibibyte = 1<<30/blobBytes + 1
	blobLease       = 9
	// stepTimeout limits a step of a scenario.
	stepTimeout = 10 * time.Minute
)

// scenarioStep is a step of a scenario. Its context is for the calls of root.
type scenarioStep struct {
	name string
	run  func(context.Context) error
}

// blobScenario works on values of 100 kB below /blobs/, which do not compress.
type blobScenario struct {
	*testBed
	count int
	// checksums has the checksum of each value, by its key.
	checksums sync.Map
	// fullBytes has each member's disk space before the values were removed.
	fullBytes [3]int64
	// heaviest is set by a step that has a heavy request.
	heaviest heavyRequest
}

func scenarioRuntime() string { return cmp.Or(*fixedRuntime, runtimes[*seed%2]) }

func runScenario(folder string) (err error) {
	s := &blobScenario{}
	var steps []scenarioStep
	switch *scenario {
	case "gibibyte":
		*memoryMiB = 512
		s.count = scaled(blobsInGibibyte)
		steps = []scenarioStep{
			{"store", s.store}, {"read in pages", s.readPages}, {"back up", s.backUp}, {"replace a member", s.replaceMember},
			{"delete", s.deleteAll}, {"compact", s.compact},
			{"store with a lease", s.storeLeased}, {"end the lease", s.endLease}, {"compact", s.compact},
		}
	case "single-deletes":
		*memoryMiB = 512
		s.count = scaled(blobsInGibibyte)
		steps = []scenarioStep{{"store", s.store}, {"delete", s.deleteEach}, {"list", s.readPages}}
	case "large-list":
		*memoryMiB = 4096
		s.count = scaled(500 << 20 / blobBytes)
		steps = []scenarioStep{{"store", s.store}, {"list", func(ctx context.Context) error { return s.read(ctx, s.target(), 0) }}}
	case "million-keys":
		return runMillionKeys(folder)
	case "bulk-loads":
		return runBulkLoads(folder)
	default:
		return errors.New("--scenario must be one of " + scenarioNames)
	}

	if s.testBed, err = newTestBed(folder, scenarioRuntime()); err != nil {
		return err
	}
	defer s.close()
	fmt.Printf("%d values of 100 kB, members of %s; --seed %d repeats that\n", s.count, describeLimit(), *seed)
	for _, step := range steps {
		report := s.judge(*scenario+": "+step.name, func(_ *testBed, report *cellReport) error {
			ctx, cancel := context.WithTimeout(s.as(s.ctx, rootUser), stepTimeout)
			defer cancel()
			s.heaviest = heavyRequest{}
			err := step.run(ctx)
			report.publishedWait = s.heaviest.publishedWait()
			report.outcomes = []string{fmt.Sprintf("%d MiB on disk", s.target().diskBytes()>>20)}
			// Later steps do not need the space.
			if step.name == "compact" {
				report.fail(err)
				return nil
			}
			return err
		})
		err = errors.Join(err, report.print())
		if report.harmed {
			break
		}
	}
	return err
}

func (s *blobScenario) store(context.Context) error { return s.putAll(0) }

func (s *blobScenario) storeLeased(context.Context) error {
	if _, err := s.insist(carelessUser, "etcd/Lease/LeaseGrant", fmt.Sprint("TTL:86400 ID:", blobLease)); err != nil {
		return err
	}
	return s.putAll(blobLease)
}

func (s *blobScenario) putAll(lease int64) error {
	keys := etcdserverpb.NewKVClient(s.control[s.target()])
	return inParallel(s.count, 16, func(number int) error {
		put := &etcdserverpb.PutRequest{Key: fmt.Append(nil, "/blobs/", number), Value: randomBytes(blobBytes), Lease: lease}
		s.checksums.Store(string(put.Key), crc32.ChecksumIEEE(put.Value))
		return s.eventually(setupTimeout, func(ctx context.Context) error { return errorOf(keys.Put(s.as(ctx, carelessUser), put)) })
	})
}

func (s *blobScenario) readPages(ctx context.Context) error { return s.read(ctx, s.target(), 100) }

// read verifies all values at a member. The limit 0 reads them in one response.
func (s *blobScenario) read(ctx context.Context, member *limitedMember, limit int64) error {
	request := &etcdserverpb.RangeRequest{Key: []byte("/blobs/"), RangeEnd: []byte("/blobs0"), Limit: limit}
	found := 0
	for more := true; more; {
		page, err := etcdserverpb.NewKVClient(s.control[member]).Range(ctx, request)
		if err != nil {
			return err
		}
		for _, record := range page.Kvs {
			if checksum, _ := s.checksums.Load(string(record.Key)); checksum != crc32.ChecksumIEEE(record.Value) {
				return fmt.Errorf("%s has a wrong value", record.Key)
			}
			request.Key = append(record.Key, 0)
		}
		found += len(page.Kvs)
		more = page.More
	}
	if found != s.count {
		return fmt.Errorf("%s has %d of %d values", member.name(), found, s.count)
	}
	return nil
}

func (s *blobScenario) backUp(ctx context.Context) error {
	stream, err := oarlockpb.NewMaintenanceClient(s.control[s.target()]).Snapshot(ctx, &oarlockpb.SnapshotRequest{})
	received := 0
	for err == nil {
		var chunk *oarlockpb.SnapshotChunk
		chunk, err = stream.Recv()
		received += len(chunk.GetData())
	}
	if err != io.EOF {
		return err
	}
	if received < s.count*blobBytes {
		return fmt.Errorf("the backup has only %d bytes", received)
	}
	return nil
}

// replaceMember replaces the member without clients by an empty one, while the bystanders write.
func (s *blobScenario) replaceMember(ctx context.Context) error {
	old := s.members[2]
	status, err := call(ctx, s.control[old], "native/Maintenance/Status", "")
	if err != nil {
		return err
	}
	old.kill()
	if err := os.RemoveAll(old.folder); err != nil {
		return err
	}
	if _, err := s.insist(rootUser, "native/Cluster/RemoveMember", "id:"+status.field("member_id")); err != nil {
		return err
	}

	member := &limitedMember{number: 4, firstPort: old.firstPort + (4-old.number)*portsPerMember}
	member.folder = filepath.Join(filepath.Dir(old.folder), member.name())
	addition := fmt.Sprintf("name:%q peer_urls:%q", member.name(), member.url(peerPort))
	if _, err := s.insist(rootUser, "native/Cluster/AddMember", addition); err != nil {
		return err
	}
	s.members[2] = member
	if err := s.startMember(member, "existing"); err != nil {
		return err
	}

	err = s.eventually(stepTimeout, func(context.Context) error {
		members, err := s.insist(rootUser, "native/Cluster/ListMembers", "")
		if members.field("learner") != "" {
			return errors.New("the new member does not become a voter")
		}
		return err
	})
	if err != nil {
		return err
	}
	// A new member of 0.4 accepts no old token.
	if err := s.keepLoggedIn(rootUser); err != nil {
		return err
	}
	return s.eventually(2*setupTimeout, func(ctx context.Context) error { return s.read(s.as(ctx, rootUser), member, 100) })
}

func (s *blobScenario) deleteAll(context.Context) error {
	s.heaviest.deletedKeys = blobsInGibibyte
	return s.remove("native/Kv/Delete", `first_keys{limit:100000 range{`+below("/blobs")+`}}`)
}

// deleteEach removes the values one by one, in random order.
func (s *blobScenario) deleteEach(context.Context) error {
	order := rand.New(rand.NewPCG(*seed, 0)).Perm(s.count)
	s.count = 0
	return inParallel(len(order), 16, func(position int) error {
		return errorOf(s.insist(carelessUser, "etcd/KV/DeleteRange", fmt.Sprintf(`key:"/blobs/%d"`, order[position])))
	})
}

func (s *blobScenario) endLease(context.Context) error {
	s.heaviest.sessionKeys = blobsInGibibyte
	return s.remove("etcd/Lease/LeaseRevoke", fmt.Sprint("ID:", blobLease))
}

// remove makes a call that must remove all values. The call itself may time out while it is applied.
func (s *blobScenario) remove(kind, text string) error {
	for position, member := range s.members {
		s.fullBytes[position] = member.diskBytes()
	}
	_, outcome := s.insist(carelessUser, kind, text)
	if err := s.eventually(setupTimeout, func(context.Context) error { return s.checkEmpty("/blobs") }); err != nil {
		return errors.Join(outcome, err)
	}
	return nil
}

// compactAll removes all history.
func (b *testBed) compactAll() error {
	put, err := b.insist(carelessUser, "etcd/KV/Put", `key:"/last"`)
	if err != nil {
		return err
	}
	return errorOf(b.insist(rootUser, "native/Maintenance/Compact", "revision:"+put.field("revision")))
}

// compact requires that nine tenths of each data directory are free again within two minutes.
func (s *blobScenario) compact(context.Context) error {
	if err := s.compactAll(); err != nil {
		return err
	}

	// The space must return without the help of further writes. The bystanders only keep their sessions alive.
	s.bystanders.order(pauseWork)
	defer s.bystanders.order(resumeWork)
	return s.eventually(2*time.Minute, func(context.Context) error {
		for position, member := range s.members {
			if used := member.diskBytes(); used > s.fullBytes[position]/10 {
				return fmt.Errorf("%s still uses %d of %d MiB", member.name(), used>>20, s.fullBytes[position]>>20)
			}
		}
		return nil
	})
}
