package main

import (
	"slices"
	"strconv"
	"strings"

	"github.com/go-zookeeper/zk"
)

// wordChecks use the client's own parsers of four-letter words.
var wordChecks = []check{
	{"ruok", ruok},
	{"srvr-version-and-modes", srvrVersionAndModes},
	{"srvr-counters", srvrCounters},
	{"cons", cons},
}

func ruok(*fixture) {
	equal(zk.FLWRuok(servers, timeout), slices.Repeat([]bool{true}, len(servers)))
}

func srvr(server string) *zk.ServerStats {
	stats, _ := zk.FLWSrvr([]string{server}, timeout)
	must(stats[0].Error)
	return stats[0]
}

func srvrVersionAndModes(*fixture) {
	leader := value(strconv.Atoi(control("leader")))
	for index, server := range servers {
		stats := srvr(server)
		version, _, _ := strings.Cut(stats.Version, "-")
		equal(version, "3.9.5")
		equal(stats.BuildTime.Year() >= 2025, true)
		if index+1 == leader {
			equal(stats.Mode, zk.ModeLeader)
		} else {
			equal(stats.Mode, zk.ModeFollower)
		}
	}
}

func srvrCounters(f *fixture) {
	before := srvr(f.Server())
	zxid := f.stat(f.create("a", "")).Czxid
	after := srvr(f.Server())
	equal(after.NodeCount, before.NodeCount+1)
	equal(after.Received >= before.Received+2, true)
	equal(after.Sent >= before.Sent+2, true)
	equal(after.Connections >= 1, true)
	equal(int64(after.Epoch)<<32|int64(uint32(after.Counter)) >= zxid, true)
	equal(float64(after.MinLatency) <= after.AvgLatency && after.MinLatency <= after.MaxLatency, true)
}

func cons(f *fixture) {
	zxid := f.stat(f.create("a", "")).Czxid
	// The second result is false on ZooKeeper, too: the parser rejects the line of the connection that asks.
	lists, _ := zk.FLWCons([]string{f.Server()}, timeout)
	must(lists[0].Error)
	index := slices.IndexFunc(lists[0].Clients, func(c *zk.ServerClient) bool { return c.Addr == f.socket.LocalAddr().String() })
	if index < 0 {
		fail("none of %d parsed lines has the client's address", len(lists[0].Clients))
	}
	line := lists[0].Clients[index]
	equal(line.SessionID, f.SessionID())
	equal(int64(line.Timeout), timeout.Milliseconds())
	equal(line.Received >= 4 && line.Sent >= 4, true)
	equal(line.Lzxid >= zxid, true)
}
