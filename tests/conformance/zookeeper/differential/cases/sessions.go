package main

import (
	"slices"
	"strings"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

var (
	ping         = wire.Request{Op: wire.OpPing}
	closeSession = wire.Request{Op: wire.OpClose}
)

var sessionCases = []testCase{
	{name: "session/timeout-is-clamped", run: timeoutIsClamped},
	{name: "session/read-only-field-only-if-requested", run: readOnlyFieldOnlyIfRequested},
	{name: "session/new-with-any-password", run: newWithAnyPassword},
	{name: "session/requests-behind-the-connect-request", run: requestsBehindConnect},
	{name: "session/unknown-is-expired", run: unknownIsExpired},
	{name: "session/closed-is-expired", run: closedIsExpired},
	{name: "session/silent-is-expired", run: silentIsExpired},
	{name: "session/wrong-password-is-expired", run: wrongPasswordIsExpired},
	{name: "session/lives-by-reads", run: func(t *T) { livesBy(t, wire.Read(wire.OpGetData, "/")) }},
	{name: "session/lives-by-pings", run: func(t *T) { livesBy(t, ping) }},
	{name: "session/lives-by-failed-writes", run: func(t *T) { livesBy(t, wire.Delete("no slash")) }},
	{name: "session/lives-by-reconnects", run: livesByReconnects},
	{name: "session/reconnect-takes-the-new-timeout", run: reconnectTakesNewTimeout},
	{name: "session/reconnect-drops-logins-and-watches", run: reconnectDropsLoginsAndWatches},
	{name: "session/zxid-from-the-future-is-refused", run: futureZxidIsRefused},
	{name: "session/failed-login-closes", run: failedLoginCloses},
}

func timeoutIsClamped(t *T) {
	for requested, granted := range map[int32]int32{-1: 4000, 0: 4000, 3999: 4000, 12345: 12345, 40001: 40000, 1<<31 - 1: 40000} {
		conn := t.attach(0, wire.Session{TimeoutMs: requested})
		t.equal("timeout", conn.Session.TimeoutMs, granted)
		t.require(conn.Session.ID != 0 && conn.Session.Password != [16]byte{}, "session %+v", conn.Session)
	}
}

func (t *T) firstFrame(member int, request []byte) (*wire.Conn, []byte) {
	conn := t.dial(member)
	t.noError(conn.Send(request))
	frame, err := conn.ReadFrame()
	t.noError(err)
	return conn, frame
}

// Old clients reject a connect response with more bytes than they know.
func readOnlyFieldOnlyIfRequested(t *T) {
	request := []any{0, int64(0), 10_000, int64(0), make([]byte, 16)}
	_, frame := t.firstFrame(0, wire.Frame(request...))
	t.equal("length without the field", len(frame), 36)
	for _, allowed := range []bool{false, true} {
		_, frame = t.firstFrame(0, wire.Frame(append(request, allowed)...))
		t.require(len(frame) == 37 && frame[36] == 0, "response to readOnly=%v: %x", allowed, frame)
	}
	request[3] = int64(0x7123456789)
	_, frame = t.firstFrame(0, wire.Frame(request...))
	t.equal("expired without the field", frame, wire.Append(nil, 0, 0, int64(0), make([]byte, 16)))
}

func newWithAnyPassword(t *T) {
	for _, password := range [][]byte{nil, {}, make([]byte, 3), make([]byte, 20)} {
		conn := t.dial(0)
		t.noError(conn.Send(wire.Frame(0, int64(0), 10_000, int64(0), password, false)))
		t.noError(conn.ReadConnectResponse())
		t.must(conn, ping)
	}
}

func requestsBehindConnect(t *T) {
	conn := t.dial(0)
	frames, xids := conn.Encode(wire.Read(wire.OpExists, "/"))
	t.noError(conn.Send(slices.Concat(wire.Session{TimeoutMs: 10_000}.ConnectRequest(), frames)))
	t.noError(conn.ReadConnectResponse())
	reply, err := conn.Receive(xids[0], wire.OpExists)
	t.noError(err)
	t.equal("error", reply.Err, int32(0))
}

// expectExpired requires the exact answer "expired". A new session instead would hide the loss of ephemerals.
func (t *T) expectExpired(member int, session wire.Session) {
	session.LastZxid = 0
	conn, frame := t.firstFrame(member, session.ConnectRequest())
	t.equal("connect response", frame, wire.Append(nil, 0, 0, int64(0), make([]byte, 16), false))
	t.expectClosed(conn)
}

func unknownIsExpired(t *T) {
	for _, id := range []int64{0x7123456789, -1, -1 << 63} {
		t.expectExpired(0, wire.Session{ID: id, TimeoutMs: 10_000})
	}
}

func closedIsExpired(t *T) {
	conn := t.open(0, longTimeout)
	path := t.root + "/ephemeral"
	t.must(conn, wire.Create(path, "", wire.Ephemeral), closeSession)
	t.expectClosed(conn)
	t.require(!t.exists(t.open(1, longTimeout), path), "the ephemeral has outlived its session")
	for member := range t.members {
		t.expectExpired(member, conn.Session)
	}
}

func silentIsExpired(t *T) {
	observer := t.open(1, longTimeout)
	conn := t.open(0, shortTimeout)
	path := t.root + "/ephemeral"
	lastSent := time.Now()
	t.must(conn, wire.Create(path, "", wire.Ephemeral))
	t.eventually("the ephemeral is deleted", func() bool { return !t.exists(observer, path) })
	lived := time.Since(lastSent)
	t.require(lived >= shortTimeout && lived < 3*shortTimeout, "a session of %v ended after %v", shortTimeout, lived)
	t.expectClosed(conn)
	t.expectExpired(0, conn.Session)
}

func wrongPasswordIsExpired(t *T) {
	conn := t.open(0, longTimeout)
	wrong := conn.Session
	wrong.Password[15] ^= 1
	t.expectExpired(1, wrong)
	t.must(conn, wire.SetData(t.root, "still attached"))
	// ZooKeeper closes the session's connection on the same member before it checks the password.
	if t.isOarlock {
		t.expectExpired(0, wrong)
		t.must(conn, wire.SetData(t.root, "still attached"))
	}
}

// livesBy sends only this request for two timeouts. Busy clients send no pings.
func livesBy(t *T, request wire.Request) {
	conn := t.open((t.leader()+1)%3, shortTimeout)
	path := t.root + "/ephemeral"
	t.must(conn, wire.Create(path, "", wire.Ephemeral))
	for range 6 {
		time.Sleep(shortTimeout / 3)
		t.call(conn, request)
	}
	t.require(t.exists(conn, path), "the ephemeral is gone")
}

func livesByReconnects(t *T) {
	conn := t.open(0, shortTimeout)
	path := t.root + "/ephemeral"
	t.must(conn, wire.Create(path, "", wire.Ephemeral))
	first := conn.Session
	for turn := range 6 {
		conn.Close()
		time.Sleep(shortTimeout / 3)
		conn = t.attach(turn%3, conn.Session)
		t.equal("password", conn.Session.Password, first.Password)
	}
	t.equal("owner", t.must(conn, wire.Read(wire.OpExists, path)).Stat.Owner, first.ID)
	t.equal("ephemerals", t.must(conn, wire.Read(wire.OpGetEphemerals, "/")).Names, []string{path})
}

func reconnectTakesNewTimeout(t *T) {
	leader := t.leader()
	session := t.open(leader, shortTimeout).Session
	session.TimeoutMs = 20_000
	conn := t.attach(leader, session)
	t.equal("timeout", conn.Session.TimeoutMs, session.TimeoutMs)
	time.Sleep(2 * shortTimeout)
	t.must(conn, wire.SetData(t.root, "alive"))
}

func reconnectDropsLoginsAndWatches(t *T) {
	old := t.open(0, longTimeout)
	private := wire.Create(t.root+"/private", "", wire.Persistent)
	private.ACL = []wire.ACL{{Perms: 31, Scheme: "auth"}}
	t.must(old, wire.Login("ann:secret"), private, wire.Watch(wire.OpGetData, t.root))
	conn := t.attach(0, old.Session)
	t.expectClosed(old)
	t.expectError(conn, wire.Read(wire.OpGetData, private.Path), wire.ErrNoAuth)
	t.equal("events", len(t.must(conn, wire.SetData(t.root, "")).Events), 0)
	t.must(conn, wire.Login("ann:secret"), wire.Read(wire.OpGetData, private.Path))
}

// The refusal protects a client from a cluster that has lost its data, so "expired" would be wrong, too.
func futureZxidIsRefused(t *T) {
	live := t.open(0, longTimeout)
	for _, session := range []wire.Session{{TimeoutMs: 10_000}, {ID: 0x7123456789, TimeoutMs: 10_000}, live.Session} {
		session.LastZxid = live.Session.LastZxid + 1<<40
		conn := t.dial(0)
		t.noError(conn.Send(session.ConnectRequest()))
		t.expectClosed(conn)
	}
	t.must(live, wire.SetData(t.root, "alive"))
	if t.isOarlock {
		t.eventually("the log advises a restart of the client", func() bool {
			log := t.control("log", 1)
			return strings.Contains(log, "zxid") && strings.Contains(log, "restart")
		})
	}
}

func failedLoginCloses(t *T) {
	conn := t.open(0, longTimeout)
	t.expectError(conn, wire.Request{Op: wire.OpAuth, Scheme: "nothing", Data: []byte("a")}, wire.ErrAuthFailed)
	t.expectClosed(conn)
	t.must(t.attach(0, conn.Session), ping)
}
