package main

import (
	"fmt"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// The session timeouts that servers.py allows.
const (
	shortTimeout = 4 * time.Second
	longTimeout  = 40 * time.Second
)

// failure is the value of the panic that ends a failed case.
type failure string

// T is the state of one case. Only the case's own goroutine may use it.
type T struct {
	*ensemble
	root        string
	connections []*wire.Conn
}

func (t *T) fail(format string, values ...any) {
	location := ""
	for depth := 1; location == ""; depth++ {
		if _, file, line, _ := runtime.Caller(depth); filepath.Base(file) != "assert.go" {
			location = fmt.Sprintf("%s:%d", filepath.Base(file), line)
		}
	}
	panic(failure(fmt.Sprintf("%s: %.600s", location, strings.ReplaceAll(fmt.Sprintf(format, values...), "\n", `\n`))))
}

func (t *T) require(condition bool, format string, values ...any) {
	if !condition {
		t.fail(format, values...)
	}
}

func (t *T) noError(err error) { t.require(err == nil, "%v", err) }

func (t *T) equal(what string, actual, expected any) {
	t.require(reflect.DeepEqual(actual, expected), "%s: got %+v, expected %+v", what, actual, expected)
}

// eventually polls until the condition holds.
func (t *T) eventually(what string, condition func() bool) {
	for deadline := time.Now().Add(wire.Timeout); !condition(); time.Sleep(100 * time.Millisecond) {
		t.require(time.Now().Before(deadline), "waited in vain until %s", what)
	}
}

func (t *T) control(command ...any) string {
	answer, err := t.exchange(strings.TrimSpace(fmt.Sprintln(command...)))
	t.noError(err)
	result, isOK := strings.CutPrefix(answer, "ok")
	t.require(isOK, "%v: %s", command, answer)
	return strings.TrimSpace(result)
}

func (t *T) closeConnections() {
	for _, conn := range t.connections {
		conn.Close()
	}
}

// dial opens a connection without a session.
func (t *T) dial(member int) *wire.Conn {
	conn, err := wire.Dial(t.members[member])
	t.noError(err)
	t.connections = append(t.connections, conn)
	return conn
}

// attach connects with a session. It retries, because ZooKeeper turns away a client that is ahead of the member.
func (t *T) attach(member int, session wire.Session) *wire.Conn {
	var conn *wire.Conn
	var err error
	t.eventually("the member accepts the session", func() bool {
		conn, err = wire.Connect(t.members[member], session)
		return !wire.IsClosed(err)
	})
	t.noError(err)
	t.connections = append(t.connections, conn)
	return conn
}

// open opens a session, and makes sure that the case's znode exists.
func (t *T) open(member int, timeout time.Duration) *wire.Conn {
	conn := t.attach(member, wire.Session{TimeoutMs: int32(timeout.Milliseconds())})
	reply := t.call(conn, wire.Create(t.root, "", wire.Persistent))
	t.require(reply.Err == 0 || reply.Err == wire.ErrNodeExists, "create %s: error %d", t.root, reply.Err)
	return conn
}

func (t *T) call(conn *wire.Conn, request wire.Request) wire.Reply {
	reply, err := conn.Call(request)
	t.require(err == nil, "%.200v: %v", request, err)
	return reply
}

// all sends a pipeline, in which every request must succeed.
func (t *T) all(conn *wire.Conn, requests ...wire.Request) []wire.Reply {
	replies, err := conn.Pipeline(requests...)
	t.require(err == nil, "after %d of %d replies: %v", len(replies), len(requests), err)
	for index, reply := range replies {
		failed := reply.Err != 0 || (reply.Op == wire.OpMulti && len(reply.Results) > 0 && reply.Results[0].Op == wire.OpError)
		t.require(!failed, "%.200v: error %d %.200v", requests[index], reply.Err, reply.Results)
	}
	return replies
}

// must is like all, and returns only the last reply.
func (t *T) must(conn *wire.Conn, requests ...wire.Request) wire.Reply {
	return t.all(conn, requests...)[len(requests)-1]
}

func (t *T) expectError(conn *wire.Conn, request wire.Request, code int32) {
	actual := t.call(conn, request).Err
	t.require(actual == code, "%.200v: got error %d, expected %d", request, actual, code)
}

// expectClosed requires that the server closes the connection without another frame.
func (t *T) expectClosed(conn *wire.Conn) {
	frame, err := conn.ReadFrame()
	t.require(wire.IsClosed(err), "expected a closed connection, got the frame %.40x and the error %v", frame, err)
}

// latest runs a read after a sync.
func (t *T) latest(conn *wire.Conn, read wire.Request) wire.Reply {
	t.must(conn, wire.Read(wire.OpSync, "/"))
	return t.call(conn, read)
}

func (t *T) exists(conn *wire.Conn, path string) bool {
	code := t.latest(conn, wire.Read(wire.OpExists, path)).Err
	t.require(code == 0 || code == wire.ErrNoNode, "exists %s: error %d", path, code)
	return code == 0
}

func (t *T) word(member int, text string) string {
	answer, err := wire.FourLetterWord(t.members[member], text)
	t.require(err == nil, "%s: %v", text, err)
	return answer
}

func (t *T) metric(member int, name string) int {
	value, err := wire.Metric(t.members[member], name)
	t.noError(err)
	return value
}

func (t *T) leader() int {
	var number int
	_, err := fmt.Sscan(t.control("leader"), &number)
	t.noError(err)
	return number - 1
}
