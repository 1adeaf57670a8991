package main

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

var orderCases = []testCase{
	{name: "order/reads-between-writes", run: readsBetweenWrites},
	{name: "order/pipeline-of-3000", run: longPipeline},
	{name: "order/broken-connection-leaves-a-prefix", run: brokenConnectionLeavesPrefix},
	{name: "order/old-connection-cannot-write", run: oldConnectionCannotWrite},
	{name: "order/no-older-state-after-a-reconnect", run: noOlderStateAfterReconnect},
	{name: "order/sync-shows-the-latest-write", run: syncShowsLatestWrite},
	{name: "order/events-between-replies", run: eventsBetweenReplies},
	{name: "order/nothing-after-close", run: nothingAfterClose},
}

func readsBetweenWrites(t *T) {
	conn := t.open((t.leader()+1)%3, longTimeout)
	var requests []wire.Request
	for index := range 100 {
		requests = append(requests, wire.SetData(t.root, strconv.Itoa(index)), wire.Read(wire.OpGetData, t.root))
	}
	replies := t.all(conn, requests...)
	for index := range 100 {
		t.equal("data", string(replies[2*index+1].Data), strconv.Itoa(index))
	}
}

// The pipeline is longer than the number of requests that a server keeps open.
func longPipeline(t *T) {
	conn := t.open(1, longTimeout)
	var lastZxid int64
	for index, reply := range t.all(conn, slices.Repeat([]wire.Request{wire.SetData(t.root, "")}, 3000)...) {
		t.equal("version", reply.Stat.Version, int32(index+1))
		t.require(reply.Stat.Mzxid > lastZxid, "write %d has zxid %d after %d", index, reply.Stat.Mzxid, lastZxid)
		lastZxid = reply.Stat.Mzxid
	}
}

// sendCreates sends creates of numbered children of a new znode, and waits only for the first reply.
func (t *T) sendCreates(conn *wire.Conn, parent string) {
	t.must(conn, wire.Create(parent, "", wire.Persistent))
	var creates []wire.Request
	for index := range 300 {
		creates = append(creates, wire.Create(fmt.Sprintf("%s/%03d", parent, index), "", wire.Persistent))
	}
	frames, xids := conn.Encode(creates...)
	t.noError(conn.Send(frames))
	_, err := conn.Receive(xids[0], wire.OpCreate2)
	t.noError(err)
}

// createdPrefix requires that the creates of sendCreates took effect without a gap, and returns their number.
func (t *T) createdPrefix(conn *wire.Conn, parent string) int {
	names := t.latest(conn, wire.Read(wire.OpGetChildren, parent)).Names
	t.require(len(names) > 0, "an answered create is lost")
	slices.Sort(names)
	for index, name := range names {
		t.equal("child", name, fmt.Sprintf("%03d", index))
	}
	return len(names)
}

func brokenConnectionLeavesPrefix(t *T) {
	for member := range t.members {
		conn := t.open(member, longTimeout)
		parent := fmt.Sprint(t.root, "/", member)
		t.sendCreates(conn, parent)
		t.noError(conn.SetLinger(0))
		conn.Close()
		t.createdPrefix(t.attach((member+1)%3, conn.Session), parent)
	}
}

func oldConnectionCannotWrite(t *T) {
	for member := range t.members {
		old := t.open(member, longTimeout)
		parent := fmt.Sprint(t.root, "/", member)
		t.sendCreates(old, parent)
		conn := t.attach((member+1)%3, old.Session)
		// ZooKeeper's leader may still have writes in its queue, which a write of the new connection waits for.
		if !t.isOarlock {
			t.must(conn, wire.SetData(t.root, ""))
		}
		before := t.createdPrefix(conn, parent)
		// The server may have closed the old connection already.
		err := old.Send(wire.Create(parent+"/late", "", wire.Persistent).Frame(1000))
		for err == nil {
			_, err = old.ReadFrame()
		}
		t.require(wire.IsClosed(err), "the old connection is not closed: %v", err)
		t.must(conn, wire.SetData(t.root, ""))
		t.equal("children after the reconnect", t.createdPrefix(conn, parent), before)
	}
}

func noOlderStateAfterReconnect(t *T) {
	conn := t.open(0, longTimeout)
	for turn := range 20 {
		t.must(conn, wire.SetData(t.root, strconv.Itoa(turn)))
		conn.Close()
		conn = t.attach(turn%3, conn.Session)
		t.equal("data", string(t.must(conn, wire.Read(wire.OpGetData, t.root)).Data), strconv.Itoa(turn))
	}
}

func syncShowsLatestWrite(t *T) {
	conns := []*wire.Conn{t.open(0, longTimeout), t.open(1, longTimeout), t.open(2, longTimeout)}
	for turn := range 45 {
		t.must(conns[turn%3], wire.SetData(t.root, strconv.Itoa(turn)))
		replies := t.all(conns[(turn+1)%3], wire.Read(wire.OpSync, "/any"), wire.Read(wire.OpGetData, t.root))
		t.equal("path of sync", replies[0].Path, "/any")
		t.equal("data", string(replies[1].Data), strconv.Itoa(turn))
	}
}

// A client must get an event after the reply that set its watch, and before a reply with the new data.
func eventsBetweenReplies(t *T) {
	const writes = 100
	reader := t.open(0, longTimeout)
	writer := t.open(1, longTimeout)
	last := *t.must(reader, wire.Watch(wire.OpGetData, t.root)).Stat
	written := make(chan error, 1)
	go func() {
		var err error
		for count := 0; count < writes && err == nil; count++ {
			_, err = writer.Call(wire.SetData(t.root, ""))
		}
		written <- err
	}()
	for last.Version < writes {
		select {
		case err := <-written:
			t.noError(err)
		case <-time.After(2 * time.Millisecond):
		}
		// Every reply sets the watch, so exactly one event must lie between two replies with different versions.
		for _, reply := range t.all(reader, slices.Repeat([]wire.Request{wire.Watch(wire.OpGetData, t.root)}, 4)...) {
			expected := min(1, int(reply.Stat.Version-last.Version))
			t.require(len(reply.Events) == expected, "events between versions %d and %d: %v", last.Version, reply.Stat.Version, reply.Events)
			for _, event := range reply.Events {
				t.require(event.Zxid > last.Mzxid && event.Zxid <= reply.Stat.Mzxid, "%+v between %+v and %+v", event, last, *reply.Stat)
			}
			last = *reply.Stat
		}
	}
}

func nothingAfterClose(t *T) {
	conn := t.open(0, longTimeout)
	before := wire.Create(t.root+"/before", "", wire.Persistent)
	replies, err := conn.Pipeline(before, closeSession, wire.Create(t.root+"/after", "", wire.Ephemeral))
	t.require(len(replies) >= 2 && replies[1].Err == 0, "close was not answered: %+v, %v", replies, err)
	t.equal("children", t.latest(t.open(1, longTimeout), wire.Read(wire.OpGetChildren, t.root)).Names, []string{"before"})
}
