package main

import (
	"strconv"
	"time"

	"github.com/go-zookeeper/zk"
)

// shortestSession is the servers' minimum timeout.
const shortestSession = 4 * time.Second

var sessionChecks = []check{
	{"close-removes-ephemerals", closeRemovesEphemerals},
	{"reconnect-keeps-session-and-login", reconnectKeepsSession},
	{"reconnect-reports-missed-changes", reconnectReportsMissedChanges},
	{"only-the-silent-session-expires", onlySilentSessionExpires},
	{"kill-of-the-leader", killOfLeader},
}

func closeRemovesEphemerals(f *fixture) {
	owner := f.another()
	path := value(owner.Create(f.root+"/e", nil, zk.FlagEphemeral, open))
	value(f.Sync(path))
	_, stat, events, err := f.GetW(path)
	must(err)
	equal(stat.EphemeralOwner, owner.SessionID())
	closed := time.Now()
	owner.Close()
	expectEvent(events, zk.EventNodeDeleted, path)
	// An expiry would take the whole timeout.
	equal(time.Since(closed) < timeout/2, true)
}

func reconnectKeepsSession(f *fixture) {
	must(f.AddAuth("digest", []byte("anna:secret")))
	path := value(f.Create(f.root+"/e", nil, zk.FlagEphemeral, zk.AuthACL(zk.PermAll)))
	session := f.SessionID()
	f.cut()
	f.heal()
	equal(f.SessionID(), session)
	equal(f.stat(path).EphemeralOwner, session)
}

func reconnectReportsMissedChanges(f *fixture) {
	changed, deleted, unchanged := f.create("changed", ""), f.create("deleted", ""), f.create("unchanged", "")
	created := f.root + "/created"
	events := map[string]<-chan zk.Event{}
	var err error
	for _, path := range []string{changed, deleted, unchanged, created} {
		_, _, events[path], err = f.ExistsW(path)
		must(err)
	}
	_, _, events[f.root], err = f.ChildrenW(f.root)
	must(err)
	writer := f.another()
	f.cut()
	value(writer.Set(changed, nil, -1))
	must(writer.Delete(deleted, -1))
	value(writer.Create(created, nil, 0, open))
	f.heal()
	expectEvent(events[changed], zk.EventNodeDataChanged, changed)
	expectEvent(events[deleted], zk.EventNodeDeleted, deleted)
	expectEvent(events[created], zk.EventNodeCreated, created)
	expectEvent(events[f.root], zk.EventNodeChildrenChanged, f.root)
	equal(len(events[unchanged]), 0)
	value(writer.Set(unchanged, nil, -1))
	expectEvent(events[unchanged], zk.EventNodeDataChanged, unchanged)
}

// onlySilentSessionExpires has three sessions: one sends only pings, one only reads, and one is cut off.
func onlySilentSessionExpires(f *fixture) {
	idle, reader := f.connect(servers, shortestSession), f.connect(servers, shortestSession)
	idlePath := value(idle.Create(f.root+"/idle", nil, zk.FlagEphemeral, open))
	readerPath := value(reader.Create(f.root+"/reader", nil, zk.FlagEphemeral, open))
	silent := f.connect(servers, shortestSession)
	lastRequest := time.Now()
	path := value(silent.Create(f.root+"/silent", nil, zk.FlagEphemeral, open))
	session := silent.SessionID()
	silent.cut()
	value(reader.Sync(path))
	eventually("the expiry", func() bool { return !reader.has(path) })
	equal(time.Since(lastRequest) >= shortestSession, true)
	silent.heal()
	select {
	case <-silent.expired:
	default:
		fail("the client was not told that its session has expired")
	}
	equal(silent.SessionID() != session, true)
	equal([]bool{silent.has(idlePath), silent.has(readerPath)}, []bool{true, true})
}

func killOfLeader(f *fixture) {
	leader := control("leader")
	path := value(f.Create(f.root+"/e", nil, zk.FlagEphemeral, open))
	// Reconnect until the client depends on the member that will be killed.
	for f.Server() != servers[value(strconv.Atoi(leader))-1] {
		f.cut()
		f.heal()
	}
	_, before, events, err := f.GetW(path)
	must(err)
	control("kill " + leader)
	eventually("a write", func() bool { return errorOf(f.Set(path, nil, -1)) == nil })
	expectEvent(events, zk.EventNodeDataChanged, path)
	after := f.stat(path)
	equal([]int64{f.SessionID(), after.EphemeralOwner}, []int64{before.EphemeralOwner, before.EphemeralOwner})
	equal(after.Mzxid > before.Mzxid, true)
	control("restart " + leader)
	equal(f.connect(servers[value(strconv.Atoi(leader))-1:][:1], timeout).stat(path), after)
}
