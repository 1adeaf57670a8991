package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// Pseudo opcodes of steps that are not sent as requests.
const (
	opReconnect wire.Op = -100 - iota
	// A reconnect while the old connection is still open.
	opReplaceConnection
)

const opUnknown wire.Op = 77

// step is one request of one client. Successive steps of a client are sent as a pipeline.
type step struct {
	client  int
	request wire.Request
	// For setWatches: the number of successful writes that the client claims to have missed.
	missedWrites int
}

func (s step) String() string {
	switch s.request.Op {
	case opReconnect:
		return fmt.Sprintf("client %d reconnects", s.client)
	case opReplaceConnection:
		return fmt.Sprintf("client %d reconnects, and leaves its old connection open", s.client)
	case wire.OpSetWatches, wire.OpSetWatches2:
		return fmt.Sprintf("client %d %v with the zxid of %d writes ago", s.client, s.request, s.missedWrites)
	}
	return fmt.Sprintf("client %d %v", s.client, s.request)
}

var builtIn = []string{"/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"}

var logins = []string{"ann:one", "ann:two", "bob:one", "nocolon", "c:d:e", ""}

var (
	oddNames     = []string{"ab", "a.", "...", ".a", "a b", "a-", "ä", "\u00a0", "\ud7ff", "\uf900", "\uffef", "zookeeper"}
	invalidNames = []string{
		"", ".", "..", "a/", "/a", "./a", "../a", "a\x00", "\x01", "\x1f", "\x7f", "\u009f", "\ue000", "\uf8ff", "\ufff0",
		"\U0001f600", "\xff",
	}
	validIPs = []string{
		"127.0.0.1", "127.0.0.2", "127.0.0.0/8", "127.0.0.0/31", "127.0.0.2/31", "127.9.9.9/8", "0.0.0.0/0", "192.0.2.0/24",
		"127.0.0.1/32", "::1", "::/0", "1:2:3:4:5:6:7:8/128",
	}
	invalidIdentities = [][2]string{
		{"world", "nobody"}, {"world", ""}, {"digest", "ann"}, {"digest", "ann:"}, {"digest", "a:b:c"}, {"digest", ""},
		{"ip", "127.0.0"}, {"ip", "127.0.0.256"}, {"ip", "127.0.0.1/33"}, {"ip", "127.0.0.1/"}, {"ip", "127.0.0.1/-1"},
		{"ip", "localhost"}, {"ip", "::1/129"}, {"ip", "1::2::3"}, {"ip", ""}, {"super", ""}, {"nothing", "a"}, {"", "anyone"},
	}
)

// generator makes the steps of one round. It does not look at replies, so any part of a round can be run again.
type generator struct {
	*rand.Rand
	// Paths that were probably created, and paths that were probably watched.
	created, watched []string
	// Client that probably owns each ephemeral, and the client of the current step.
	owners map[string]int
	client int
	// Percentages that differ from round to round.
	oddPercent, aclPercent, watchPercent int
}

// choice is a kind of request with its frequency.
type choice struct {
	weight int
	make   func() wire.Request
}

func generate(seed uint64, count int) []step {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), owners: map[string]int{}}
	g.oddPercent = pick(g, 0, 3, 15)
	g.aclPercent = pick(g, 0, 10, 50)
	g.watchPercent = pick(g, 10, 50, 90)
	clients := 1 + g.IntN(4)
	meanPipeline := pick(g, 4, 20, 100)
	var table []func() wire.Request
	for _, choice := range g.choices() {
		for range choice.weight * pick(g, 1, 1, 3) {
			table = append(table, choice.make)
		}
	}
	steps := make([]step, count)
	for index := range steps {
		if g.IntN(meanPipeline) == 0 {
			g.client = g.IntN(clients)
		}
		steps[index] = step{client: g.client, request: pick(g, table...)(), missedWrites: pick(g, 0, 1, 2, 5, 20, count)}
		g.predict(steps[index].request)
	}
	return steps
}

func pick[T any](g *generator, values ...T) T { return values[g.IntN(len(values))] }

func (g *generator) percent(chance int) bool { return g.IntN(100) < chance }

func (g *generator) choices() []choice {
	bare := func(ops ...wire.Op) func() wire.Request {
		return func() wire.Request { return wire.Request{Op: pick(g, ops...)} }
	}
	return []choice{
		{80, g.create}, {30, g.delete}, {40, g.setData}, {12, g.setACL}, {35, g.multi},
		{120, g.read}, {12, g.multiRead}, {10, g.addWatch}, {20, g.findWatch}, {8, g.setWatches},
		{8, g.getEphemerals}, {8, g.auth}, {8, bare(wire.OpPing, wire.OpWhoAmI)},
		{3, func() wire.Request { return wire.Read(wire.OpSync, repeatable(g.path())) }},
		{3, bare(wire.OpClose, opReconnect, opReplaceConnection)},
		{1, bare(wire.OpReconfig, wire.OpReconfig, wire.OpCheck, opUnknown)},
	}
}

// Servers remove a container by a timer once it has lost its last child. So only znodes with containerName are
// containers, and their only child is never deleted.
const (
	containerName  = "/k"
	containerChild = "/k/stays"
)

// parent returns a path that may get children of any kind. The root is "".
func (g *generator) parent() string {
	if len(g.created) > 0 && g.percent(75) {
		path := pick(g, g.created...)
		_, isEphemeral := g.owners[path]
		if strings.Count(path, "/") < 4 && !strings.Contains(path, containerName) && (!isEphemeral || g.percent(20)) {
			return path
		}
	}
	if g.percent(g.oddPercent) {
		// Unlike ZooKeeper, Oarlock does not let the super user write below /zookeeper/config.
		return pick(g, "/zookeeper", "/zookeeper/quota")
	}
	return pick(g, "", "", "", "/a")
}

func (g *generator) newPath() string {
	switch {
	case g.percent(g.oddPercent):
		return g.parent() + "/" + pick(g, invalidNames...)
	case g.percent(g.oddPercent):
		return g.parent() + "/" + pick(g, oddNames...)
	case g.percent(g.oddPercent):
		return pick(g, "a", "a/b", "zookeeper", "/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config")
	}
	return g.parent() + pick(g, "/a", "/b", "/c", "/d", "/e")
}

// path returns a path that often exists.
func (g *generator) path() string {
	switch {
	case g.percent(3):
		return pick(g, builtIn...)
	case g.percent(3):
		return fmt.Sprintf("%s/a%010d", g.parent(), g.IntN(4))
	case len(g.created) > 0 && g.percent(88):
		// Half of the requests go to the newest znodes, so that watches meet writes.
		return pick(g, g.created[max(0, len(g.created)-pick(g, 4, 100)):]...)
	}
	return g.newPath()
}

func (g *generator) data() []byte {
	if g.percent(10) {
		return nil
	}
	data := make([]byte, pick(g, 0, 1, 3, 8, 8, 200))
	if g.IntN(300) == 0 {
		data = make([]byte, g.IntN(70_000))
	}
	for index := range data {
		data[index] = byte(g.Uint32())
	}
	return data
}

func (g *generator) version(path string) int32 {
	// The versions of built-in znodes depend on earlier rounds.
	if slices.Contains(builtIn, path) {
		return pick[int32](g, -1, -1, -1, -2)
	}
	if g.percent(75) {
		return wire.AnyVersion
	}
	return pick[int32](g, 0, 0, 0, 1, 1, 2, 3, -2, 1<<31-1)
}

func (g *generator) acl() []wire.ACL {
	if !g.percent(g.aclPercent) {
		return wire.Open
	}
	acl := []wire.ACL{}
	for range pick(g, 0, 1, 1, 1, 2, 2, 2, 3, 3, 4) {
		entry := wire.ACL{Perms: pick(g, 31, 31, 1, 16, 30, g.Int32N(32), g.Int32N(32), g.Int32N(66)-2)}
		switch kind := g.IntN(20); {
		case kind < 6:
			entry.Scheme, entry.ID = "world", "anyone"
		case kind < 11:
			entry.Scheme, entry.ID = "digest", wire.Digest(pick(g, logins...))
		case kind < 14:
			entry.Scheme, entry.ID = "ip", pick(g, validIPs...)
		case kind < 17:
			entry.Scheme, entry.ID = "auth", pick(g, "", "", "ignored")
		case kind < 19 && len(acl) > 0:
			entry = pick(g, acl...)
		default:
			identity := pick(g, invalidIdentities...)
			entry.Scheme, entry.ID = identity[0], identity[1]
		}
		acl = append(acl, entry)
	}
	return acl
}

// createMode returns a create without path, data and ACL.
func (g *generator) createMode() wire.Request {
	const day = 86_400_000
	if g.percent(g.oddPercent) {
		// Two accidents of ZooKeeper are left out. It stops after a createTTL with a negative TTL and plain flags, and
		// it treats a container with ephemeral flags as ephemeral until the write is committed.
		return pick(g,
			wire.Request{Op: pick(g, wire.OpCreate, wire.OpCreate2), Flags: pick[int32](g, -1, 4, 5, 6, 7, 8)},
			wire.Request{Op: wire.OpCreateContainer, Flags: pick[int32](g, 0, 2, 5, 7)},
			wire.Request{Op: wire.OpCreateTTL, Flags: pick[int32](g, 0, 1, 2, 4, 7), TTL: day},
			wire.Request{Op: wire.OpCreateTTL, Flags: wire.WithTTL, TTL: pick[int64](g, -1, 0, 1<<40-1, 1<<40)},
		)
	}
	switch g.IntN(12) {
	case 0:
		return wire.Request{Op: wire.OpCreateContainer, Flags: wire.Container}
	case 1:
		return wire.Request{Op: wire.OpCreateTTL, Flags: pick(g, wire.WithTTL, wire.SequentialWithTTL), TTL: day}
	}
	return wire.Request{Op: pick(g, wire.OpCreate, wire.OpCreate2), Flags: pick[int32](g, 0, 0, 0, 0, 1, 1, 2, 3)}
}

func (g *generator) create() wire.Request {
	request := g.createMode()
	request.Data = g.data()
	request.ACL = g.acl()
	switch {
	case request.Op == wire.OpCreateContainer || request.Flags == wire.Container:
		request.Path = g.parent() + containerName
	case request.Flags == wire.Persistent && g.percent(5):
		request.Path = g.parent() + containerChild
	default:
		request.Path = g.newPath()
	}
	if isSequential(request.Flags) {
		// The counters of built-in znodes depend on earlier rounds.
		if strings.LastIndex(request.Path, "/") == 0 || strings.HasPrefix(request.Path, "/zookeeper/") {
			request.Path = "/a" + request.Path
		}
	}
	return request
}

func (g *generator) delete() wire.Request {
	path := g.path()
	if strings.HasSuffix(path, containerChild) {
		path = strings.TrimSuffix(path, containerChild) + containerName
	}
	return wire.Request{Op: wire.OpDelete, Path: path, Version: g.version(path)}
}

func (g *generator) setData() wire.Request {
	path := g.path()
	// Oarlock keeps this znode read-only even for the super user.
	if path == "/zookeeper/config" {
		path = "/zookeeper"
	}
	return wire.Request{Op: wire.OpSetData, Path: path, Data: g.data(), Version: g.version(path)}
}

func (g *generator) setACL() wire.Request {
	request := g.setData()
	request.Op = wire.OpSetACL
	request.ACL = g.acl()
	if g.percent(g.oddPercent) {
		request.ACL = nil
	}
	return request
}

func (g *generator) check() wire.Request {
	path := g.path()
	return wire.Request{Op: wire.OpCheck, Path: path, Version: g.version(path)}
}

func (g *generator) multi() wire.Request {
	var ops []wire.Request
	for range pick(g, 0, 1, 1, 2, 2, 2, 3, 3, 4, 8) {
		op := pick(g, g.create, g.create, g.delete, g.setData, g.setData, g.check)()
		ops = append(ops, op)
		// Operations on the same znode must see each other's effects.
		if op.Op == wire.OpCreate2 && op.Flags <= wire.Ephemeral && isPlausible(op.Path) && g.percent(50) {
			ops = append(ops, wire.SetData(op.Path, "again"))
			if !strings.HasSuffix(op.Path, containerChild) && g.percent(50) {
				ops = append(ops, wire.Delete(op.Path), op)
			}
		}
	}
	if g.percent(g.oddPercent / 3) {
		ops = append(ops, wire.Read(pick(g, wire.OpGetData, wire.OpExists), "/a"))
	}
	return wire.Multi(ops...)
}

func (g *generator) read() wire.Request {
	op := pick(g, wire.OpExists, wire.OpExists, wire.OpGetData, wire.OpGetData, wire.OpGetChildren, wire.OpGetChildren2,
		wire.OpGetACL, wire.OpCountChildren)
	if g.percent(g.watchPercent) {
		return wire.Watch(op, g.watchPath())
	}
	return wire.Read(op, g.path())
}

func (g *generator) multiRead() wire.Request {
	request := wire.Request{Op: wire.OpMultiRead}
	for range g.IntN(5) {
		op := pick(g, wire.OpGetData, wire.OpGetChildren)
		request.Ops = append(request.Ops, wire.Request{Op: op, Path: g.path(), Watch: g.percent(20)})
	}
	if g.percent(g.oddPercent) {
		request.Ops = append(request.Ops, wire.Read(pick(g, wire.OpCheck, wire.OpExists, wire.OpGetChildren2), "/a"))
	}
	return request
}

func (g *generator) watchPath() string {
	path := g.path()
	g.watched = append(g.watched, path)
	return path
}

func (g *generator) addWatch() wire.Request {
	request := wire.Request{Op: wire.OpAddWatch, Path: g.watchPath(), Mode: g.Int32N(2)}
	if g.percent(g.oddPercent) {
		request.Mode = pick[int32](g, -1, 2)
	}
	return request
}

func (g *generator) findWatch() wire.Request {
	request := wire.Request{Op: pick(g, wire.OpCheckWatches, wire.OpRemoveWatches), Path: g.path(), Mode: 1 + g.Int32N(5)}
	if len(g.watched) > 0 && g.percent(80) {
		request.Path = pick(g, g.watched[max(0, len(g.watched)-10):]...)
	}
	if g.percent(g.oddPercent) {
		request.Mode = pick[int32](g, 0, 6)
	}
	return request
}

func (g *generator) setWatches() wire.Request {
	request := wire.Request{Op: pick(g, wire.OpSetWatches, wire.OpSetWatches2)}
	for kind := range request.Watches {
		for range pick(g, 0, 0, 1, 3) {
			request.Watches[kind] = append(request.Watches[kind], repeatable(g.watchPath()))
		}
	}
	return request
}

// repeatable changes a path so that ZooKeeper repeats it unchanged in a reply or event. ZooKeeper replaces broken UTF-8, and
// writes a character above U+FFFF as two surrogates, which is not UTF-8.
func repeatable(path string) string {
	replaceLarge := func(character rune) rune {
		if character > 0xFFFF {
			return '?'
		}
		return character
	}
	return strings.Map(replaceLarge, strings.ToValidUTF8(path, "?"))
}

func (g *generator) getEphemerals() wire.Request {
	return wire.Read(wire.OpGetEphemerals, pick(g, "", "/", "/a", "/a/", "a", g.parent(), g.path()))
}

func (g *generator) auth() wire.Request {
	switch {
	case g.percent(8):
		return wire.Login(superLogin)
	case g.percent(g.oddPercent):
		return wire.Request{Op: wire.OpAuth, Scheme: pick(g, "ip", "world", "nothing"), Data: []byte("anyone")}
	}
	return wire.Login(pick(g, logins...))
}
