package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

var newTreeCases = []testCase{
	{name: "tree/built-in-znodes", run: builtInZnodes},
	{name: "tree/config-is-empty-and-read-only", run: configIsEmptyAndReadOnly, onlyOarlock: true},
}

var operationCases = []testCase{
	{name: "operation/stat", run: statFollowsChanges},
	{name: "operation/null-and-empty-data", run: nullAndEmptyData},
	{name: "operation/container-is-removed", run: containerIsRemoved},
	{name: "operation/ttl-znode-is-removed", run: ttlZnodeIsRemoved},
	{name: "operation/sequence-numbers", run: sequenceNumbers},
	{name: "operation/set-watches", run: setWatchesFiresMissedChanges},
	{name: "operation/add-watch-has-a-body", run: addWatchHasBody},
	{name: "operation/failed-multi-has-all-results", run: failedMultiHasAllResults},
	{name: "operation/multi-of-2000", run: largeMulti},
	{name: "operation/sasl-without-users", run: saslWithoutUsers},
	{name: "operation/reserved-and-ordinary-xids", run: reservedAndOrdinaryXids},
	{name: "operation/child-list-above-1-MiB", run: longChildList},
}

func builtInZnodes(t *T) {
	conn := t.attach(0, wire.Session{TimeoutMs: 10_000})
	for path, children := range map[string][]string{"/": {"zookeeper"}, "/zookeeper": {"config", "quota"}, "/zookeeper/quota": {}} {
		replies := t.all(conn, wire.Read(wire.OpGetChildren, path), wire.Read(wire.OpGetData, path), wire.Read(wire.OpGetACL, path))
		slices.Sort(replies[0].Names)
		t.equal("children of "+path, replies[0].Names, children)
		t.equal("data of "+path, replies[1].Data, []byte{})
		t.equal("Stat of "+path, *replies[1].Stat, wire.Stat{Cversion: -int32(len(children)), NumChildren: int32(len(children))})
		t.equal("ACL of "+path, replies[2].ACL, wire.Open)
	}
	config := t.must(conn, wire.Read(wire.OpGetACL, "/zookeeper/config"))
	t.equal("ACL of the config", config.ACL, []wire.ACL{{Perms: 1, Scheme: "world", ID: "anyone"}})
	t.equal("aversion of the config", config.Stat.Aversion, int32(-1))
	t.equal("descendants of the root", t.must(conn, wire.Read(wire.OpCountChildren, "/")).Number, int32(3))
	t.expectError(conn, wire.SetData("/zookeeper/config", "a"), wire.ErrNoAuth)
	t.expectError(conn, wire.Create("/zookeeper/config/a", "", wire.Persistent), wire.ErrNoAuth)
	t.must(conn, closeSession)
}

// Curator replaces its addresses by those in the config, and fails on null.
func configIsEmptyAndReadOnly(t *T) {
	conn := t.attach(0, wire.Session{TimeoutMs: 10_000})
	t.must(conn, wire.Login(t.superLogin))
	t.expectError(conn, wire.SetData("/zookeeper/config", "server.1=a"), wire.ErrNoAuth)
	t.expectError(conn, wire.Create("/zookeeper/config/a", "", wire.Persistent), wire.ErrNoAuth)
	t.equal("data", t.must(conn, wire.Read(wire.OpGetData, "/zookeeper/config")).Data, []byte{})
	t.must(conn, closeSession)
}

func statFollowsChanges(t *T) {
	conn := t.open(0, longTimeout)
	parent := t.root + "/parent"
	child := parent + "/child"
	created := t.must(conn, wire.Create(parent, "abc", wire.Persistent))
	now := created.Stat.Ctime
	t.require(time.Since(time.UnixMilli(now)).Abs() < wire.Timeout, "ctime %d is not the present", now)
	expected := wire.Stat{Czxid: created.Zxid, Mzxid: created.Zxid, Pzxid: created.Zxid, Ctime: now, Mtime: now, DataLength: 3}
	check := func(after string) {
		t.equal("Stat after "+after, *t.must(conn, wire.Read(wire.OpExists, parent)).Stat, expected)
	}
	check("the create")
	expected.Pzxid = t.must(conn, wire.Create(child, "", wire.Persistent)).Zxid
	expected.Cversion = 1
	expected.NumChildren = 1
	check("a child's create")
	t.must(conn, wire.SetData(child, "new"), wire.Create(child+"/below", "", wire.Persistent), wire.Delete(child+"/below"))
	check("changes within the child")
	expected.Pzxid = t.must(conn, wire.Delete(child)).Zxid
	expected.Cversion = 2
	expected.NumChildren = 0
	check("the child's delete")
	t.must(conn, wire.Request{Op: wire.OpSetACL, Path: parent, ACL: wire.Open})
	expected.Aversion = 1
	check("setACL")
	time.Sleep(20 * time.Millisecond)
	changed := t.must(conn, wire.SetData(parent, "a"))
	t.require(changed.Stat.Mtime > now && changed.Zxid > expected.Pzxid, "setData has the Stat %+v", *changed.Stat)
	expected.Mzxid = changed.Zxid
	expected.Mtime = changed.Stat.Mtime
	expected.Version = 1
	expected.DataLength = 1
	check("setData")
}

func nullAndEmptyData(t *T) {
	conn := t.open(0, longTimeout)
	for _, data := range [][]byte{nil, {}} {
		write := wire.Request{Op: wire.OpSetData, Path: t.root, Data: data, Version: wire.AnyVersion}
		t.equal("data", wire.DescribeData(t.must(conn, write, wire.Read(wire.OpGetData, t.root)).Data), wire.DescribeData(data))
	}
}

func containerIsRemoved(t *T) {
	conn := t.open(0, longTimeout)
	used := wire.Request{Op: wire.OpCreateContainer, Path: t.root + "/used", ACL: wire.Open, Flags: wire.Container}
	unused := used
	unused.Path = t.root + "/unused"
	t.equal("owner", t.must(conn, unused, used).Stat.Owner, int64(0))
	t.must(conn, wire.Create(used.Path+"/child", "", wire.Ephemeral), wire.Delete(used.Path+"/child"))
	t.eventually("the container is removed", func() bool { return !t.exists(conn, used.Path) })
	t.require(t.exists(conn, unused.Path), "a container that never had a child is removed")
}

func ttlZnodeIsRemoved(t *T) {
	conn := t.open(0, longTimeout)
	create := wire.Request{Op: wire.OpCreateTTL, Path: t.root + "/ttl", ACL: wire.Open, Flags: wire.WithTTL, TTL: 2000}
	sent := time.Now()
	t.equal("owner", t.must(conn, create).Stat.Owner, int64(0))
	t.eventually("the znode is removed", func() bool { return !t.exists(conn, create.Path) })
	t.require(time.Since(sent) >= 2*time.Second, "a TTL of 2 s ended after %v", time.Since(sent))
}

func sequenceNumbers(t *T) {
	conn := t.open(0, longTimeout)
	t.equal("first", t.must(conn, wire.Create(t.root+"/", "", wire.Sequential)).Path, t.root+"/0000000000")
	t.must(conn, wire.Delete(t.root+"/0000000000"), wire.Create(t.root+"/s0000000002", "", wire.Persistent))
	t.expectError(conn, wire.Create(t.root+"/s", "", wire.Sequential), wire.ErrNodeExists)
	t.equal("after two creates", t.must(conn, wire.Create(t.root+"/.", "", wire.Sequential)).Path, t.root+"/.0000000002")
}

func setWatchesFiresMissedChanges(t *T) {
	conn := t.open(0, longTimeout)
	changed := t.root + "/changed"
	deleted := t.root + "/deleted"
	created := t.root + "/created"
	same := t.root + "/same"
	seen := t.must(conn, wire.Create(changed, "", 0), wire.Create(deleted, "", 0), wire.Create(same, "", 0)).Zxid
	t.must(conn, wire.SetData(changed, "a"), wire.Delete(deleted), wire.Create(created, "", 0))
	for _, op := range []wire.Op{wire.OpSetWatches, wire.OpSetWatches2} {
		watches := [5][]string{{changed, deleted, same}, {created}, {t.root, same}}
		t.equal("events", t.must(conn, wire.Request{Op: op, Zxid: seen, Watches: watches}).Events, []wire.Event{
			{Zxid: -1, Type: wire.DataChanged, Path: changed},
			{Zxid: -1, Type: wire.NodeDeleted, Path: deleted},
			{Zxid: -1, Type: wire.NodeCreated, Path: created},
			{Zxid: -1, Type: wire.ChildrenChanged, Path: t.root},
		})
	}
	reply := t.must(conn, wire.Delete(same))
	t.equal("events of the delete", reply.Events, []wire.Event{{Zxid: reply.Zxid, Type: wire.NodeDeleted, Path: same}})
}

// Without the body, the Java client disconnects.
func addWatchHasBody(t *T) {
	t.equal("body", t.must(t.open(0, longTimeout), wire.Read(wire.OpAddWatch, t.root)).Body, []byte{0, 0, 0, 0})
}

func failedMultiHasAllResults(t *T) {
	conn := t.open(0, longTimeout)
	reply := t.call(conn, wire.Multi(wire.Create(t.root+"/a", "", 0), wire.Delete(t.root+"/missing"), wire.SetData(t.root, "a")))
	t.equal("error in the header", reply.Err, int32(0))
	t.equal("body", reply.Body, wire.Append(nil, -1, false, 0, 0, -1, false, -101, -101, -1, false, -2, -2, -1, true, -1))
	t.equal("cversion", t.must(conn, wire.Read(wire.OpExists, t.root)).Stat.Cversion, int32(0))
}

func largeMulti(t *T) {
	conn := t.open(0, longTimeout)
	creates := slices.Repeat([]wire.Request{wire.Create(t.root+"/", "", wire.Sequential)}, 2000)
	replies := t.all(conn, wire.Watch(wire.OpGetChildren, t.root), wire.Multi(creates...), wire.Read(wire.OpCountChildren, t.root))
	t.equal("results", len(replies[1].Results), len(creates))
	t.equal("events", replies[1].Events, []wire.Event{{Zxid: replies[1].Zxid, Type: wire.ChildrenChanged, Path: t.root}})
	t.equal("children", replies[2].Number, int32(len(creates)))
}

func saslWithoutUsers(t *T) {
	conn := t.open(0, longTimeout)
	t.equal("token", t.must(conn, wire.Request{Op: wire.OpSASL, Data: []byte{}}).Body, wire.Append(nil, -1))
	t.must(conn, ping)
}

// Some clients number auth and setWatches like any other request, and xids wrap around.
func reservedAndOrdinaryXids(t *T) {
	conn := t.open(0, longTimeout)
	for xid, request := range map[int32]wire.Request{
		7: wire.Login("ann:a"), 8: {Op: wire.OpSetWatches}, 0: wire.SetData(t.root, ""), 1<<31 - 1: wire.Read(wire.OpExists, "/"),
	} {
		t.noError(conn.Send(request.Frame(xid)))
		reply, err := conn.Receive(xid, request.Op)
		t.noError(err)
		t.equal("error", reply.Err, int32(0))
	}
}

// A client with a higher limit can read such a list, so the server sends it, and Oarlock warns the operator.
func longChildList(t *T) {
	const batches, batchSize = 4, 600
	conn := t.open(0, longTimeout)
	var names []string
	for range batches {
		var creates []wire.Request
		for range batchSize {
			names = append(names, fmt.Sprintf("%0500d", len(names)))
			creates = append(creates, wire.Request{Op: wire.OpCreate, Path: t.root + "/" + names[len(names)-1], ACL: wire.Open})
		}
		t.must(conn, wire.Multi(creates...))
	}
	reply := t.must(conn, wire.Read(wire.OpGetChildren2, t.root))
	slices.Sort(reply.Names)
	t.require(slices.Equal(reply.Names, names), "the list has %d names, and differs from the %d children", len(reply.Names), len(names))
	if t.isOarlock {
		var report string
		for range 10 {
			if report = t.control("doctor"); strings.Contains(report, "znode-reply-large") && strings.Contains(report, t.root) {
				return
			}
			time.Sleep(time.Second)
		}
		t.fail("doctor does not report znode-reply-large with the path: %s", report)
	}
}
