package main

import (
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// faultCases leave members dead, so the case without a quorum is the last.
var faultCases = []testCase{
	{name: "fault/leader-is-killed", run: leaderIsKilled},
	{name: "fault/no-quorum", run: noQuorum},
}

func leaderIsKilled(t *T) {
	leader := t.leader()
	survivor := (leader + 1) % 3
	watcher := t.open(survivor, longTimeout)
	conn := t.open(leader, longTimeout)
	ephemeral := t.root + "/ephemeral"
	t.must(conn, wire.Create(ephemeral, "", wire.Ephemeral))
	t.equal("error", t.latest(watcher, wire.Watch(wire.OpGetData, ephemeral)).Err, int32(0))
	t.sendCreates(conn, t.root+"/burst")
	t.control("kill", leader+1)
	t.eventually("another member leads", func() bool { return t.leader() != leader })

	conn = t.attach(survivor, conn.Session)
	created := t.createdPrefix(conn, t.root+"/burst")
	lastZxid := conn.Session.LastZxid
	changed := t.must(conn, wire.SetData(ephemeral, "a"))
	t.equal("owner", changed.Stat.Owner, conn.Session.ID)
	t.require(changed.Zxid > lastZxid, "a write has zxid %d after %d", changed.Zxid, lastZxid)
	// ZooKeeper closes all connections during an election.
	if t.isOarlock {
		expected := []wire.Event{{Zxid: changed.Zxid, Type: wire.DataChanged, Path: ephemeral}}
		t.equal("events", t.must(watcher, wire.Read(wire.OpExists, ephemeral)).Events, expected)
	}

	t.control("start", leader+1)
	t.control("wait")
	conn = t.attach(leader, conn.Session)
	t.equal("data on the restarted member", string(t.must(conn, wire.Read(wire.OpGetData, ephemeral)).Data), "a")
	t.equal("children on the restarted member", t.createdPrefix(conn, t.root+"/burst"), created)
}

// A client takes each reply as proof that its session lives for another two thirds of the timeout. So the last reply
// must come within the first third, or the client would still trust its lock when the other members may expire it.
func noQuorum(t *T) {
	follower := (t.leader() + 1) % 3
	conn := t.open(follower, shortTimeout)
	t.control("kill", (follower+1)%3+1)
	t.control("kill", (follower+2)%3+1)
	lost := time.Now()
	for {
		sent := time.Since(lost)
		if _, err := conn.Call(ping); err != nil {
			t.require(wire.IsClosed(err), "the connection is not closed: %v", err)
			break
		}
		t.require(sent < shortTimeout/3, "a ping was answered %v after the loss of the quorum", sent)
		time.Sleep(50 * time.Millisecond)
	}
	for _, word := range []string{"srvr", "stat", "mntr", "conf"} {
		t.eventually(word+" says that the member does not serve", func() bool { return t.word(follower, word) == notServing })
	}
	t.equal("ruok", t.word(follower, "ruok"), "imok")
	// "Expired" would make the client give up a session that may still live.
	_, err := wire.Connect(t.members[follower], conn.Session)
	t.require(wire.IsClosed(err), "a reconnect without a quorum is not closed: %v", err)
}
