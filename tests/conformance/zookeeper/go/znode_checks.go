package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

var znodeChecks = []check{
	{"stat-of-a-new-znode", statOfNewZnode},
	{"versions", versions},
	{"errors", errorCodes},
	{"null-and-empty-data", nullAndEmptyData},
	{"large-data", largeData},
	{"children-and-their-counters", childrenAndCounters},
	{"sequence-numbers", sequenceNumbers},
	{"container", container},
	{"ttl", ttl},
	{"multi", multi},
	{"failed-multi", failedMulti},
	{"digest-acl", digestACL},
	{"auth-acl", authACL},
	{"ip-acl", ipACL},
	{"super-user", superUser},
	{"data-watches", dataWatches},
	{"child-watches", childWatches},
	{"concurrent-writes", concurrentWrites},
	{"lock", lock},
}

func statOfNewZnode(f *fixture) {
	path := f.create("a", "hello")
	stat := f.stat(path)
	equal(f.data(path), "hello")
	zxid, created := stat.Czxid, stat.Ctime
	equal(*stat, zk.Stat{Czxid: zxid, Mzxid: zxid, Pzxid: zxid, Ctime: created, Mtime: created, DataLength: 5})
	equal(stat.Czxid > f.stat(f.root).Czxid, true)
	equal(time.Since(time.UnixMilli(stat.Ctime)).Abs() < timeout, true)
}

func versions(f *fixture) {
	path := f.create("a", "0")
	stat := value(f.Set(path, []byte("1"), 0))
	equal(stat.Version, 1)
	equal(stat.Mzxid > stat.Czxid, true)
	equal(errorOf(f.Set(path, nil, 0)), zk.ErrBadVersion)
	equal(value(f.Set(path, nil, -1)).Version, 2)
	equal(f.Delete(path, 1), zk.ErrBadVersion)
	must(f.Delete(path, 2))
	equal(f.has(path), false)
}

func errorCodes(f *fixture) {
	path := f.create("a", "")
	ephemeral := value(f.Create(f.root+"/e", nil, zk.FlagEphemeral, open))
	equal(errorOf(f.Create(path, nil, 0, open)), zk.ErrNodeExists)
	equal(errorOf(f.Create(f.root+"/missing/a", nil, 0, open)), zk.ErrNoNode)
	equal(errorOf(f.Create(ephemeral+"/a", nil, 0, open)), zk.ErrNoChildrenForEphemerals)
	equal(errorOf(f.Create(f.root+"/b", nil, 0, nil)), zk.ErrInvalidACL)
	equal(errorOf(f.Set(f.root+"/missing", nil, -1)), zk.ErrNoNode)
	equal(f.Delete(f.root, -1), zk.ErrNotEmpty)
	equal(f.Delete("/zookeeper", -1), zk.ErrBadArguments)
	equal(errorOf(f.IncrementalReconfig(nil, []string{"9"}, -1)), zk.ErrReconfigDisabled)
}

func nullAndEmptyData(f *fixture) {
	for index, written := range [][]byte{nil, {}} {
		path := value(f.Create(fmt.Sprint(f.root, "/", index), written, 0, open))
		read, _, err := f.Get(path)
		must(err)
		equal(read, written)
	}
}

func largeData(f *fixture) {
	data := strings.Repeat("0123456789", 100_000)
	equal(f.data(f.create("a", data)) == data, true)
	// A request above the limit ends the connection, but not the session.
	session := f.SessionID()
	equal(errorOf(f.Set(f.root, make([]byte, 1<<20), -1)) != nil, true)
	f.awaitSession()
	equal(f.SessionID(), session)
	equal(f.stat(f.root).Version, 0)
}

func childrenAndCounters(f *fixture) {
	for _, name := range []string{"b", "ä", "a"} {
		f.create(name, "")
	}
	lastCreate := f.stat(f.root + "/a").Czxid
	value(f.Set(f.root+"/a", nil, -1))
	equal(f.stat(f.root).Pzxid, lastCreate)
	must(f.Delete(f.root+"/b", -1))
	names, stat, err := f.Children(f.root)
	must(err)
	slices.Sort(names)
	equal(names, []string{"a", "ä"})
	equal([]int32{stat.NumChildren, stat.Cversion, stat.Version}, []int32{2, 4, 0})
	equal(stat.Pzxid > lastCreate, true)
}

func sequenceNumbers(f *fixture) {
	first := value(f.Create(f.root+"/n-", nil, zk.FlagSequence, open))
	equal(first, f.root+"/n-0000000000")
	must(f.Delete(first, -1))
	f.create("plain", "")
	equal(value(f.Create(f.root+"/", nil, zk.FlagEphemeralSequential, open)), f.root+"/0000000002")
	protected := value(f.CreateProtectedEphemeralSequential(f.root+"/p-", nil, open))
	equal(strings.HasSuffix(protected, "-p-0000000003"), true)
	equal(f.stat(protected).EphemeralOwner, f.SessionID())
}

func container(f *fixture) {
	path := value(f.CreateContainer(f.root+"/c", nil, zk.FlagContainer, open))
	must(f.Delete(f.create("c/child", ""), -1))
	eventually("the removal of the container", func() bool { return !f.has(path) })
}

func ttl(f *fixture) {
	lasting := value(f.CreateTTL(f.root+"/long", nil, zk.FlagTTL, open, time.Hour))
	short := value(f.CreateTTL(f.root+"/short-", nil, zk.FlagPersistentSequentialWithTTL, open, 200*time.Millisecond))
	equal(short, f.root+"/short-0000000001")
	eventually("the removal of the znode", func() bool { return !f.has(short) })
	equal(f.has(lasting), true)
}

func multi(f *fixture) {
	old := f.create("old", "")
	results := value(f.Multi(
		&zk.CheckVersionRequest{Path: old, Version: 0},
		&zk.CreateRequest{Path: f.root + "/new", Acl: open},
		&zk.SetDataRequest{Path: f.root + "/new", Data: []byte("x"), Version: 0},
		&zk.DeleteRequest{Path: old, Version: -1},
	))
	stat := f.stat(f.root + "/new")
	equal(results, []zk.MultiResponse{{}, {String: f.root + "/new"}, {Stat: stat}, {}})
	equal(stat.Mzxid, stat.Czxid)
	equal(f.has(old), false)
}

func failedMulti(f *fixture) {
	results, err := f.Multi(
		&zk.CreateRequest{Path: f.root + "/a", Acl: open},
		&zk.CheckVersionRequest{Path: f.root, Version: 7},
		&zk.CreateRequest{Path: f.root + "/b", Acl: open},
	)
	equal(err, zk.ErrBadVersion)
	equal(len(results), 3)
	equal([]error{results[0].Error, results[1].Error}, []error{nil, zk.ErrBadVersion})
	equal(fmt.Sprint(results[2].Error), "unknown error: -2")
	equal(f.stat(f.root).Cversion, 0)
}

func digestACL(f *fixture) {
	acl := zk.DigestACL(zk.PermAll, "anna", "secret")
	path := value(f.Create(f.root+"/a", []byte("x"), 0, acl))
	must(f.AddAuth("digest", []byte("anna:wrong")))
	equal(errorOf(f.Set(path, nil, -1)), zk.ErrNoAuth)
	must(f.AddAuth("digest", []byte("anna:secret")))
	equal(f.data(path), "x")
	stored, _, err := f.GetACL(path)
	must(err)
	equal(stored, acl)
	equal(errorOf(f.SetACL(path, open, 1)), zk.ErrBadVersion)
	equal(value(f.SetACL(path, zk.WorldACL(zk.PermRead), 0)).Aversion, 1)
	equal(errorOf(f.SetACL(path, open, -1)), zk.ErrNoAuth)
}

func authACL(f *fixture) {
	equal(errorOf(f.Create(f.root+"/a", nil, 0, zk.AuthACL(zk.PermAll))), zk.ErrInvalidACL)
	must(f.AddAuth("digest", []byte("anna:secret")))
	stored, _, err := f.GetACL(value(f.Create(f.root+"/a", nil, 0, zk.AuthACL(zk.PermAll))))
	must(err)
	equal(stored, zk.DigestACL(zk.PermAll, "anna", "secret"))
	equal(f.AddAuth("unknown", []byte("x")), zk.ErrAuthFailed)
}

func ipACL(f *fixture) {
	for index, network := range []struct {
		id   string
		want error
	}{{"127.0.0.1", nil}, {"127.0.0.0/8", nil}, {"192.0.2.0/24", zk.ErrNoAuth}} {
		acl := []zk.ACL{{Perms: zk.PermAll, Scheme: "ip", ID: network.id}}
		path := value(f.Create(fmt.Sprint(f.root, "/", index), nil, 0, acl))
		equal(errorOf(f.Set(path, nil, -1)), network.want)
	}
}

func superUser(f *fixture) {
	path := value(f.Create(f.root+"/a", nil, 0, zk.DigestACL(zk.PermRead, "anna", "secret")))
	equal(errorOf(f.Set(path, nil, -1)), zk.ErrNoAuth)
	must(f.AddAuth("digest", []byte("super:test")))
	value(f.Set(path, nil, -1))
}

func dataWatches(f *fixture) {
	writer := f.another()
	path := f.root + "/a"
	_, _, events, err := f.ExistsW(path)
	must(err)
	value(writer.Create(path, nil, 0, open))
	expectEvent(events, zk.EventNodeCreated, path)
	_, _, events, err = f.GetW(path)
	must(err)
	value(writer.Set(path, []byte("new"), -1))
	expectEvent(events, zk.EventNodeDataChanged, path)
	data, _, events, err := f.GetW(path)
	must(err)
	equal(string(data), "new")
	must(writer.Delete(path, -1))
	expectEvent(events, zk.EventNodeDeleted, path)
}

func childWatches(f *fixture) {
	_, _, events, err := f.ChildrenW(f.root)
	must(err)
	value(f.Set(f.root, nil, -1))
	equal(len(events), 0)
	path := f.create("a", "")
	// The event precedes the reply to the write.
	equal(len(events), 1)
	expectEvent(events, zk.EventNodeChildrenChanged, f.root)
	_, _, events, err = f.ChildrenW(path)
	must(err)
	must(f.Delete(path, -1))
	expectEvent(events, zk.EventNodeDeleted, path)
}

// concurrentWrites pipelines requests: all goroutines share one connection.
func concurrentWrites(f *fixture) {
	const count = 200
	seen := make([]int32, count)
	var group sync.WaitGroup
	for index := range count {
		group.Go(func() {
			if stat, err := f.Set(f.root, nil, -1); err == nil {
				seen[index] = stat.Version
			}
		})
	}
	group.Wait()
	slices.Sort(seen)
	for index, version := range seen {
		equal(int(version), index+1)
	}
}

// lock increments a counter without a version check, so that two holders at once lose an increment.
func lock(f *fixture) {
	const clients, rounds = 3, 10
	counter := f.create("counter", "")
	failures := make(chan any, clients)
	for index := range clients {
		c := f.connect(servers[index%len(servers):][:1], timeout)
		go func() {
			defer func() { failures <- recover() }()
			for range rounds {
				mutex := zk.NewLock(c.Conn, f.root+"/lock", open)
				must(mutex.Lock())
				value(c.Set(counter, []byte(c.data(counter)+"x"), -1))
				must(mutex.Unlock())
			}
		}()
	}
	for range clients {
		equal(<-failures, nil)
	}
	value(f.Sync(counter))
	equal(len(f.data(counter)), clients*rounds)
}
