package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// line is a reply or an event, in a form that is equal on all correct servers.
type line struct {
	// Index of the step that got the reply, or of the first step in whose pipeline the event may arrive.
	step int
	// Operation and error, or "event". Differences of the same kinds are reported once.
	kind string
	text string
}

// normalizer replaces zxids, times and session ids by their relations.
type normalizer struct {
	*round
	// Step that wrote each zxid, and the zxids of closed sessions.
	writers map[int64]int
	closes  map[int64]bool
	// Time of each zxid that a Stat has shown.
	times map[int64]int64
}

// transcript returns all replies and events of a round.
//
// A server may apply a client's successive writes together, so their events are listed before all their replies.
// wire.Conn has checked that no event came too late.
func (r *round) transcript() []line {
	n := normalizer{r, map[int64]int{}, map[int64]bool{}, map[int64]int64{}}
	for _, exchange := range r.exchanges {
		if _, taken := n.writers[exchange.reply.Zxid]; hasWritten(exchange.reply) && !taken {
			n.writers[exchange.reply.Zxid] = exchange.step
			n.closes[exchange.reply.Zxid] = exchange.request.Op == wire.OpClose
		}
	}
	var lines []line
	for rest := r.exchanges; len(rest) > 0; {
		count := 1
		for count < len(rest) && rest[0].request.Op.IsWrite() && rest[count].request.Op.IsWrite() {
			count++
		}
		lines = append(lines, n.events(rest[:count])...)
		for _, exchange := range rest[:count] {
			if !exchange.isBarrier {
				kind := fmt.Sprint(exchange.request.Op, " ", firstError(exchange.reply.Result))
				text := n.result(exchange.request, exchange.reply.Result, exchange.reply.Zxid)
				lines = append(lines, line{exchange.step, kind, fmt.Sprintf("reply to step %d: %s", exchange.step, text)})
			}
		}
		rest = rest[count:]
	}
	if r.err != nil {
		lines = append(lines, line{-1, "failure", "failure: " + r.err.Error()})
	}
	return lines
}

func firstError(result wire.Result) int32 {
	for _, inner := range result.Results {
		if inner.Err != 0 {
			return inner.Err
		}
	}
	return result.Err
}

func (n normalizer) events(exchanges []exchange) []line {
	var events []wire.Event
	for _, exchange := range exchanges {
		events = append(events, exchange.reply.Events...)
	}
	// ZooKeeper deletes the ephemerals of a session in the order of a hash set.
	sortRuns(events,
		func(a, b wire.Event) bool { return a.Zxid == b.Zxid && n.closes[a.Zxid] },
		func(a, b wire.Event) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Type, b.Type)) })
	lines := make([]line, len(events))
	for index, event := range events {
		text := fmt.Sprintf("event for client %d: type %d %+q zxid %s", exchanges[0].client, event.Type, event.Path, n.zxid(event.Zxid))
		lines[index] = line{exchanges[0].step, fmt.Sprint("event ", event.Type), text}
	}
	return lines
}

// sortRuns sorts each run of neighbours that belong together.
func sortRuns[T any](items []T, together func(a, b T) bool, compare func(a, b T) int) {
	for len(items) > 0 {
		count := 1
		for count < len(items) && together(items[0], items[count]) {
			count++
		}
		slices.SortFunc(items[:count], compare)
		items = items[count:]
	}
}

// zxid names a zxid after the step that wrote it.
func (n normalizer) zxid(zxid int64) string {
	step, known := n.writers[zxid]
	switch {
	case zxid == -1:
		return "-1"
	case zxid <= n.startZxid:
		return "old"
	case known:
		return fmt.Sprint("#", step)
	}
	return "of no write"
}

func (n normalizer) result(request wire.Request, result wire.Result, replyZxid int64) string {
	if result.Err != 0 || result.Op == wire.OpError {
		return fmt.Sprint("error ", result.Err)
	}
	parts := []string{result.Op.String()}
	if result.Path != "" {
		parts = append(parts, fmt.Sprintf("%+q", result.Path))
	}
	switch result.Op {
	case wire.OpGetData:
		parts = append(parts, wire.DescribeData(result.Data))
	case wire.OpCountChildren, wire.OpAddWatch:
		parts = append(parts, fmt.Sprint(result.Number))
	case wire.OpGetACL:
		// The scheme auth is replaced by identities in the order of a hash set.
		sortRuns(result.ACL,
			func(a, b wire.ACL) bool { return a.Scheme == "digest" && b.Scheme == "digest" && a.Perms == b.Perms },
			func(a, b wire.ACL) int { return cmp.Compare(a.ID, b.ID) })
		parts = append(parts, fmt.Sprint(result.ACL))
	}
	if result.Names != nil {
		slices.Sort(result.Names)
		parts = append(parts, fmt.Sprintf("%+q", result.Names))
	}
	if result.Stat != nil {
		parts = append(parts, n.stat(request.Path, *result.Stat, replyZxid))
	}
	for index, inner := range result.Results {
		var op wire.Request
		if index < len(request.Ops) {
			op = request.Ops[index]
		}
		parts = append(parts, "("+n.result(op, inner, replyZxid)+")")
	}
	return strings.Join(parts, " ")
}

func (n normalizer) stat(path string, stat wire.Stat, replyZxid int64) string {
	before := n.baseline[path]
	owner := fmt.Sprint(stat.Owner)
	if index := slices.Index(n.sessions, stat.Owner); index >= 0 {
		owner = fmt.Sprint("session#", index)
	}
	text := fmt.Sprintf("{czxid %s mzxid %s pzxid %s ctime %s mtime %s version %d cversion %d aversion %d owner %s length %d children %d}",
		n.zxid(stat.Czxid), n.zxid(stat.Mzxid), n.zxid(stat.Pzxid), n.time(stat.Czxid, stat.Ctime), n.time(stat.Mzxid, stat.Mtime),
		stat.Version-before.Version, stat.Cversion-before.Cversion, stat.Aversion-before.Aversion,
		owner, stat.DataLength, stat.NumChildren)
	if max(stat.Czxid, stat.Mzxid, stat.Pzxid) > replyZxid {
		text += " newer than the reply's zxid"
	}
	return text
}

// time checks that a write has one time, which lies within the round.
func (n normalizer) time(zxid, unixMs int64) string {
	const tolerance = 2 * time.Second
	if zxid <= n.startZxid {
		return "old"
	}
	if earlier, seen := n.times[zxid]; seen && earlier != unixMs {
		return "changed"
	}
	n.times[zxid] = unixMs
	if at := time.UnixMilli(unixMs); at.Before(n.started.Add(-tolerance)) || at.After(time.Now().Add(tolerance)) {
		return "outside the round"
	}
	return "ok"
}
