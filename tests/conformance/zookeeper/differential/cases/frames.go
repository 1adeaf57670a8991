package main

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

const maxFrameBytes = 1<<20 - 1

var frameCases = []testCase{
	{name: "frame/too-long", run: endsConnection(wire.Append(nil, maxFrameBytes+1))},
	{name: "frame/2-GiB", run: endsConnection(wire.Append(nil, 1<<31-1))},
	{name: "frame/length-minus-one", run: endsConnection(wire.Append(nil, -1))},
	{name: "frame/lowest-length", run: endsConnection(wire.Append(nil, -1<<31))},
	{name: "frame/empty", run: endsConnection(wire.Append(nil, 0, 0))},
	{name: "frame/half-a-header", run: endsConnection(wire.Frame(1))},
	{name: "frame/http", run: endsConnection([]byte("GET / HTTP/1.1\r\n\r\n"))},
	{name: "frame/word-within-a-session", run: wordWithinSession},
	{name: "frame/longest", run: longestFrame},
	{name: "frame/cut-off", run: cutOffFrame},
	{name: "frame/stalled", run: stalledFrame},
	{name: "frame/byte-by-byte", run: byteByByte},
	{name: "frame/extra-bytes-are-ignored", run: extraBytesAreIgnored},
	{name: "frame/malformed-bodies", run: malformedBodies, onlyOarlock: true},
	{name: "frame/unknown-opcodes", run: unknownOpcodes},
	{name: "frame/flipped-bytes", run: flippedBytes, onlyOarlock: true},
}

var slowClientCases = []testCase{
	{name: "slow/client-never-reads-replies", run: neverReadsReplies, onlyOarlock: true},
	{name: "slow/client-never-reads-events", run: neverReadsEvents, onlyOarlock: true},
	{name: "slow/frames-are-announced-but-not-sent", run: announcedFrames, onlyOarlock: true},
}

// endsConnection returns a case that sends the bytes before and after the handshake. The session must survive.
func endsConnection(data []byte) func(*T) {
	return func(t *T) {
		bystander := t.open(0, longTimeout)
		established := t.open(0, longTimeout)
		for _, conn := range []*wire.Conn{t.dial(0), established} {
			sent := time.Now()
			t.noError(conn.Send(data))
			t.expectClosed(conn)
			t.require(time.Since(sent) < 8*time.Second, "only a timeout has closed the connection")
		}
		t.must(bystander, wire.SetData(t.root, ""))
		t.must(t.attach(0, established.Session), wire.SetData(t.root, ""))
	}
}

func wordWithinSession(t *T) {
	conn := t.open(0, longTimeout)
	t.noError(conn.Send([]byte("ruok")))
	t.expectClosed(conn)
}

func longestFrame(t *T) {
	conn := t.open(0, longTimeout)
	data := strings.Repeat("x", maxFrameBytes+4-len(wire.SetData(t.root, "").Frame(1)))
	reply := t.must(conn, wire.SetData(t.root, data), wire.Read(wire.OpGetData, t.root))
	t.require(string(reply.Data) == data, "the data has changed, and has %d bytes", len(reply.Data))
}

func cutOffFrame(t *T) {
	conn := t.open(0, longTimeout)
	frame := wire.Create(t.root+"/a", "data", wire.Persistent).Frame(1)
	for _, length := range []int{1, 4, 11, len(frame) - 1} {
		t.noError(conn.Send(frame[:length]))
		t.noError(conn.CloseWrite())
		t.expectClosed(conn)
		conn = t.attach(0, conn.Session)
	}
	t.require(!t.exists(conn, t.root+"/a"), "a part of a frame has created a znode")
}

func stalledFrame(t *T) {
	conn := t.open(0, shortTimeout)
	t.noError(conn.Send(wire.SetData(t.root, "data").Frame(1)[:10]))
	t.must(t.open(0, longTimeout), wire.SetData(t.root, ""))
	t.expectClosed(conn)
}

func byteByByte(t *T) {
	conn := t.dial(0)
	frames, xids := conn.Encode(wire.Read(wire.OpExists, "/"))
	for _, next := range slices.Concat(wire.Session{TimeoutMs: 40_000}.ConnectRequest(), frames) {
		t.noError(conn.Send([]byte{next}))
		time.Sleep(2 * time.Millisecond)
	}
	t.noError(conn.ReadConnectResponse())
	reply, err := conn.Receive(xids[0], wire.OpExists)
	t.noError(err)
	t.equal("error", reply.Err, int32(0))
}

func extraBytesAreIgnored(t *T) {
	conn := t.open(0, longTimeout)
	t.noError(conn.Send(wire.Frame(1, wire.OpSetData, wire.SetData(t.root, "a"), "extra")))
	reply, err := conn.Receive(1, wire.OpSetData)
	t.noError(err)
	t.equal("error", reply.Err, int32(0))
}

// A server may answer a malformed body with -5, or close the connection. An ensemble of ZooKeeper may hang or exit instead.
func malformedBodies(t *T) {
	conn := t.open(0, longTimeout)
	path := t.root + "/a"
	for _, body := range [][]any{
		{wire.OpCreate},
		{wire.OpCreate, path, "data", wire.Open},
		{wire.OpCreate, path, -2, wire.Open, 0},
		{wire.OpCreate, path, 1<<31 - 1, wire.Open, 0},
		{wire.OpCreate, path, "data", 1<<31 - 1, 0},
		{wire.OpCreateTTL, path, "data", wire.Open, wire.WithTTL},
		{wire.OpGetData, t.root},
		{wire.OpGetData, -1 << 31, false},
		{wire.OpSetWatches, int64(0), 1<<31 - 1, path},
		{wire.OpMulti, wire.OpCreate2, false, -1, wire.Create(path, "", wire.Persistent)},
		{wire.OpMulti, wire.OpMulti, false, -1, []wire.Request{}, -1, true, -1},
	} {
		t.noError(conn.Send(wire.Frame(append([]any{1}, body...)...)))
		reply, err := conn.Receive(1, body[0].(wire.Op))
		if wire.IsClosed(err) {
			conn = t.attach(0, conn.Session)
			continue
		}
		t.require(err == nil && reply.Err == wire.ErrMarshalling, "%v: error %d, %v", body, reply.Err, err)
	}
	t.require(!t.exists(conn, path), "a malformed request has created a znode")
}

func unknownOpcodes(t *T) {
	conn := t.open(0, longTimeout)
	for _, op := range []wire.Op{0, 10, wire.OpCheck, 999, -99} {
		t.expectError(conn, wire.Request{Op: op, Path: t.root}, wire.ErrUnimplemented)
		conn = t.attach(0, conn.Session)
	}
}

// Each damaged request must be answered or end its connection, and another client must notice nothing.
func flippedBytes(t *T) {
	random := rand.New(rand.NewPCG(1, 1))
	bystander := t.open(0, longTimeout)
	conn := t.open(0, longTimeout)
	// The parent is missing, and stays so with any flipped byte.
	path := t.root + "/missing/missing/a"
	samples := []wire.Request{
		wire.Multi(wire.Create(path, "a", 0), wire.SetData(path, "b"), wire.Delete(path)),
		{Op: wire.OpCreateTTL, Path: path, ACL: []wire.ACL{{Perms: 1, Scheme: "ip", ID: "::1/9"}}, Flags: wire.WithTTL, TTL: 9},
		{Op: wire.OpSetWatches2, Watches: [5][]string{{path}, {path}, {path}, {path}, {path}}},
		{Op: wire.OpMultiRead, Ops: []wire.Request{wire.Read(wire.OpGetData, path)}},
		wire.Login("ann:a"),
	}
	for range 150 {
		frame := samples[random.IntN(len(samples))].Frame(1)
		frame[12+random.IntN(len(frame)-12)] ^= byte(1 + random.IntN(255))
		err := conn.Send(slices.Concat(frame, ping.Frame(wire.XidPing)))
		for xid := int32(0); err == nil && xid != wire.XidPing; {
			var reply []byte
			if reply, err = conn.ReadFrame(); err == nil {
				t.require(len(reply) >= 16, "%x got the reply %x", frame, reply)
				xid = int32(binary.BigEndian.Uint32(reply))
			}
		}
		if err != nil {
			t.require(wire.IsClosed(err), "%x: %v", frame, err)
			conn = t.attach(0, conn.Session)
		}
		t.must(bystander, ping)
	}
}

func (t *T) residentBytes() int {
	size, err := wire.ResidentBytes(t.pids[0])
	t.noError(err)
	return size
}

// expectLimitedMemory watches the first member for a while, during which it must serve another client.
func (t *T) expectLimitedMemory(bystander *wire.Conn, before, limitMiB int) {
	for range 10 {
		time.Sleep(150 * time.Millisecond)
		t.must(bystander, wire.SetData(t.root, ""), wire.Read(wire.OpGetData, t.root))
		grownMiB := (t.residentBytes() - before) >> 20
		t.require(grownMiB < limitMiB, "the member has grown by %d MiB; the limit is %d", grownMiB, limitMiB)
	}
}

// The client asks for 2 GiB of replies.
func neverReadsReplies(t *T) {
	bystander := t.open(0, longTimeout)
	conn := t.open(0, longTimeout)
	path := t.root + "/large"
	t.must(conn, wire.Create(path, strings.Repeat("x", 512<<10), wire.Ephemeral))
	before := t.residentBytes()
	frames, _ := conn.Encode(slices.Repeat([]wire.Request{wire.Read(wire.OpGetData, path)}, 4096)...)
	// The write may block, or fail when the server gives up on the client.
	go conn.Send(frames)
	t.expectLimitedMemory(bystander, before, 128)
	t.require(t.exists(t.attach(1, conn.Session), path), "the session is lost")
}

// The writer causes 600 MiB of events for 60 clients, which either get them all or lose their connections. A member
// with 1 GiB keeps about a quarter of that as unread output.
func neverReadsEvents(t *T) {
	const batches, batchSize = 10, 256
	writer := t.open(0, longTimeout)
	path := t.root + "/" + strings.Repeat("x", 4000)
	t.must(writer, wire.Create(path, "", wire.Ephemeral))
	var watcher *wire.Conn
	for range 60 {
		watcher = t.open(0, longTimeout)
		t.must(watcher, wire.Request{Op: wire.OpAddWatch, Path: path, Mode: wire.PersistentWatch})
	}
	before := t.residentBytes()
	for range batches {
		t.must(writer, wire.Multi(slices.Repeat([]wire.Request{wire.SetData(path, "")}, batchSize)...))
	}
	t.expectLimitedMemory(writer, before, 400)
	reply, err := watcher.Call(wire.Read(wire.OpExists, path))
	if !wire.IsClosed(err) {
		t.noError(err)
		t.equal("events on a connection that stayed open", len(reply.Events), batches*batchSize)
	}
}

// The clients announce 500 MiB.
func announcedFrames(t *T) {
	bystander := t.open(0, longTimeout)
	before := t.residentBytes()
	for range 500 {
		t.noError(t.dial(0).Send(wire.Append(nil, maxFrameBytes, 0)))
	}
	t.expectLimitedMemory(bystander, before, 64)
}
