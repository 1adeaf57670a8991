package oarlock_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"oarlock.test/oarlock.git/client/go/oarlock"
	"oarlock.test/oarlock.git/client/go/oarlockpb"
	"oarlock.test/oarlock.git/client/go/oarlocktest"
)

// runOnOneCluster runs tests that use different names, and so need not start a member each.
func runOnOneCluster(t *testing.T, tests map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client)) {
	t.Parallel()
	cluster := oarlocktest.Start(t)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			test(t, cluster, oarlocktest.Connect(t, oarlock.Config{Endpoints: []string{cluster.Endpoint}}))
		})
	}
}

func wantEqual[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func first[T any](sequence iter.Seq2[T, error]) (value T, err error) {
	for value, err = range sequence {
		break
	}
	return value, err
}

func TestFeatures(t *testing.T) {
	runOnOneCluster(t, map[string]func(*testing.T, *oarlocktest.Cluster, *oarlock.Client){
		"queries": testQueries, "previous values": testPreviousValues, "expiring keys": testExpiringKeys,
		"holders": testHoldersAndRequests, "pools": testPools, "pick": testPick, "saved list": testSavedList,
	})
}

func testQueries(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	for _, key := range []string{"/q/1", "/q/10", "/q/2"} {
		must(client.Put(t.Context(), key, []byte("v")))
	}
	for query, want := range map[oarlock.Query]string{
		{Key: "/q/1"}:                        "/q/1=v false 0",
		{Key: "/q/3"}:                        "false 0",
		{Key: "/q/", Prefix: true, Limit: 2}: "/q/1=v /q/10=v true 0",
		{Key: "/q/", Prefix: true, After: "/q/1", KeysOnly: true}: "/q/10= /q/2= false 0",
		{Key: "/q/", Prefix: true, CountOnly: true}:               "false 3",
		{Key: "/q/2", MaxAge: time.Minute}:                        "/q/2=v false 0",
	} {
		page := must(client.Query(t.Context(), query))
		got := ""
		for _, record := range page.Records {
			got += fmt.Sprintf("%s=%s ", record.Key, record.Value)
		}
		wantEqual(t, got+fmt.Sprint(page.More, page.Count), want)
	}
	for _, query := range []oarlock.Query{{Limit: -1}, {MaxAge: 5}, {MaxAge: time.Second, Stale: true}, {Prefix: true, Key: "/q/", After: "/a"}} {
		wantError(t, errorOf(client.Query(t.Context(), query)), oarlock.ErrInvalid)
	}

	var consistency oarlockpb.Consistency
	record := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if read, ok := request.(*oarlockpb.RangeRequest); ok {
			consistency = read.GetOptions().GetConsistency()
		}
		return invoke(ctx, method, request, response, conn, opts...)
	}
	reader := newTestClient(t, cluster.Endpoint, oarlock.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(record)}})
	wantEqual(t, len(must(reader.Query(t.Context(), oarlock.Query{Key: "/q/1", Stale: true})).Records), 1)
	wantEqual(t, consistency, oarlockpb.Consistency_SERIALIZABLE)
}

func testPreviousValues(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	revision := must(client.Put(ctx, "/job/1", []byte("old")))
	must(client.Put(ctx, "/job/10", []byte("other")))
	ops := []oarlock.Op{oarlock.OpPut("/job/1", []byte("new")).WithPrevious(), oarlock.OpDelete("/job/10").WithPrevious()}
	results := must(client.Txn(ctx, oarlock.Txn{Then: ops})).Results
	wantEqual(t, string(results[0].Previous[0].Value)+" "+string(results[1].Previous[0].Value), "old other")

	events := must(first(client.WatchKey(ctx, "/job/1", oarlock.WithAfter(revision), oarlock.WithPrevious())))
	wantEqual(t, fmt.Sprintf("%d %s %s", len(events), events[0].Previous.Value, events[0].Value), "1 old new")
}

func testExpiringKeys(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	writer := cluster.Client()
	must(writer.PutExpiring(ctx, "/ttl/long", nil, time.Hour))
	// Under load, the session may expire before its write.
	revision := eventually(t, func() (uint64, error) { return writer.PutExpiring(ctx, "/ttl/short", nil, 2*time.Second) })
	writer.Close()
	wantError(t, errorOf(client.PutExpiring(ctx, "/ttl/never", nil, time.Millisecond)), oarlock.ErrInvalid)

	session := must(client.OpenSession(ctx, time.Hour))
	must(session.Put(ctx, "/session", nil))
	wantEqual(t, must(client.Get(ctx, "/session")).Owner, session.ID())
	wantError(t, errors.Join(session.KeepAlive(ctx), session.Close(ctx), session.Close(ctx)), nil)
	wantError(t, errorOf(client.Get(ctx, "/session")), oarlock.ErrNotFound)
	wantError(t, session.KeepAlive(ctx), oarlock.ErrRejected)

	event := must(first(client.Watch(ctx, "/ttl/", oarlock.WithAfter(revision))))[0]
	wantEqual(t, string(event.Type)+" "+event.Key, "delete /ttl/short")
	must(client.Get(ctx, "/ttl/long"))
}

func testHoldersAndRequests(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	wantEqual(t, len(must(client.DescribeLock(ctx, "lock")).Holders), 0)
	wantError(t, client.RequestRelease(ctx, "lock", ""), oarlock.ErrRejected)
	lock := must(client.Lock(ctx, "lock", oarlock.WithMetadata("holder")))
	waiter := cluster.Client()
	go waiter.Lock(ctx, "lock")
	var info oarlock.LockInfo
	oarlocktest.WaitFor(t, "a waiter", func() bool {
		info = must(waiter.DescribeLock(ctx, "lock"))
		return len(info.Waiters) == 1
	})
	if holder := info.Holders[0]; holder.Metadata != "holder" || holder.Token != lock.Guard().Token || holder.IsOwn || !info.Waiters[0].IsOwn {
		t.Errorf("the lock is %+v", info)
	}

	cluster.Run("lock", "ask", "lock", "--reason=one")
	must(0, waiter.RequestRelease(ctx, "lock", "two"))
	reasons := ""
	for request, err := range lock.ReleaseRequests(ctx) {
		if reasons += request.Reason; err != nil {
			wantError(t, err, oarlock.ErrNotHeld)
		} else if request.Reason == "two" {
			lock.Release()
		}
	}
	wantEqual(t, reasons, "onetwo")
}

func testPools(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	policy := oarlock.DefaultPoolPolicy()
	must(0, client.CreatePool(ctx, "slots", 2))
	wantError(t, client.CreatePoolWith(ctx, "slots", oarlock.PoolSpec{Slots: 2, Policy: &policy}), nil)
	policy.Sticky = true
	wantError(t, client.CreatePoolWith(ctx, "slots", oarlock.PoolSpec{Slots: 2, Policy: &policy}), oarlock.ErrRejected)
	must(0, client.CreatePoolWith(ctx, "named", oarlock.PoolSpec{Named: true}))
	must(0, client.AddShards(ctx, "named", "north", "south"))
	must(0, client.RemoveShards(ctx, "named", "north"))

	go client.JoinPool(ctx, "named", "one", idle)
	go client.JoinPool(ctx, "slots", "one", idle)
	named := must(client.Routes(ctx, "named"))
	slots := must(client.Routes(ctx, "slots"))
	oarlocktest.WaitFor(t, "owners", func() bool {
		_, hasSouth := named.Owner("south")
		_, hasKey := slots.OwnerOfKey("user-1")
		return hasSouth && hasKey
	})
	if _, hasNorth := named.Owner("north"); hasNorth {
		t.Error("a removed shard has an owner")
	}
}

// The hashes are those in the tests of the client for Rust.
func TestShardsOfKnownKeysNeverChange(t *testing.T) {
	for key, hash := range map[string]uint64{"": 0x2d06_8005_38d3_94c2, "user-1": 0x7c76_15c1_1438_e5c9} {
		for _, slots := range []int{1, 1000, 1024, 1<<31 - 1} {
			wantEqual(t, oarlock.ShardOf(key, slots), strconv.FormatUint(hash%uint64(slots), 10))
		}
	}
	wantEqual(t, oarlock.ShardOf("key", 0), "")
}

func testPick(t *testing.T, _ *oarlocktest.Cluster, client *oarlock.Client) {
	for name, fields := range map[string]string{
		"big":    `"weight": 90, "zone": "a"`,
		"canary": `"weight": 10, "zone": "b", "tags": ["new"]`,
		"spare":  `"weight": 0, "zone": "c"`,
		"down-1": `"health": "critical", "zone": "b"`,
		"down-2": `"health": "critical", "zone": "b"`,
	} {
		must(client.Put(t.Context(), "/oarlock/services/pick/"+name, []byte(`{"address": "h", "port": 1, `+fields+"}")))
	}
	service := must(client.Resolve(t.Context(), "pick"))
	for _, test := range []struct {
		filter  oarlock.PickFilter
		name    string
		percent int
	}{
		{oarlock.PickFilter{}, "big", 90},
		{oarlock.PickFilter{}, "canary", 10},
		{oarlock.PickFilter{Zone: "a"}, "big", 100},
		{oarlock.PickFilter{Zone: "b"}, "big", 90}, // most of the zone is down
		{oarlock.PickFilter{Zone: "c"}, "big", 90},
		{oarlock.PickFilter{Tags: []string{"new"}}, "canary", 100},
		{oarlock.PickFilter{Except: []string{"big", "canary"}}, "spare", 100},
		{oarlock.PickFilter{Tags: []string{"new", "other"}}, "", 100},
	} {
		count := 0
		for range 2000 {
			if instance, ok := service.Pick(test.filter); instance.Name == test.name && ok == (test.name != "") {
				count++
			}
		}
		// The margin is more than seven standard deviations.
		if percent := count / 20; percent < test.percent-5 || percent > test.percent+5 {
			t.Errorf("%+v picks %q in %d%% of the calls", test.filter, test.name, percent)
		}
	}
}

func testSavedList(t *testing.T, cluster *oarlocktest.Cluster, client *oarlock.Client) {
	ctx := t.Context()
	path := filepath.Join(t.TempDir(), "web.json")
	earlier := must(client.ResolveSaved(ctx, "web", path))
	old := must(client.Register(ctx, "web", "old", "127.0.0.1", 80))
	oarlocktest.WaitFor(t, "the saved instance", func() bool { return strings.Contains(string(must(os.ReadFile(path))), `"old"`) })
	earlier.Close()
	must(0, old.Close())
	wantError(t, errorOf(client.ResolveSaved(ctx, "other", path)), oarlock.ErrInvalid)

	later := newTestClient(t, cluster.Endpoint, oarlock.Config{})
	later.cutOff()
	service := must(later.ResolveSaved(ctx, "web", path))
	if instances := service.Instances(); len(instances) != 1 || instances[0].HostPort() != "127.0.0.1:80" || service.Age() < time.Second {
		t.Errorf("the saved list is %v, and %v old", instances, service.Age())
	}
	later.reconnect()
	oarlocktest.WaitFor(t, "the current list", func() bool { return len(service.All()) == 0 })
	service.Close()

	must(0, os.WriteFile(path, []byte("{"), 0o600))
	wantError(t, errorOf(client.ResolveSaved(ctx, "web", path)), oarlock.ErrInvalid)
}
