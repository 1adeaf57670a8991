package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

const sessionTimeoutMs = 40_000

// exchange is a reply with the request that caused it.
type exchange struct {
	// Index of the step. For a barrier, that of the step after it.
	step      int
	client    int
	isBarrier bool
	request   wire.Request
	reply     wire.Reply
}

// round is the execution of steps on one ensemble, from an empty tree.
type round struct {
	addresses []string
	started   time.Time
	// The last zxid, and the Stats of the built-in znodes, before the first step.
	startZxid int64
	baseline  map[string]wire.Stat
	clients   map[int]*wire.Conn
	connects  int
	// Ids of all sessions, in the order in which they were opened.
	sessions []int64
	// Zxids of the successful writes.
	writes    []int64
	exchanges []exchange
	// The error that ended the round early.
	err error
}

func execute(addresses []string, steps []step) *round {
	r := &round{addresses: addresses, started: time.Now(), clients: map[int]*wire.Conn{}}
	defer r.closeSessions()
	if r.err = r.reset(); r.err != nil {
		return r
	}
	for first := 0; first < len(steps); {
		end := first + 1
		for end < len(steps) && canPipeline(steps[end-1], steps[end]) {
			end++
		}
		if first == 0 || steps[first-1].client != steps[first].client || r.clients[steps[first].client] == nil {
			if r.err = r.barrier(steps[first].client, first); r.err != nil {
				return r
			}
		}
		if r.err = r.send(first, steps[first:end]); r.err != nil {
			return r
		}
		first = end
	}
	for client := range 1 + slices.MaxFunc(steps, func(a, b step) int { return a.client - b.client }).client {
		if r.clients[client] != nil && r.err == nil {
			r.err = r.barrier(client, len(steps))
		}
	}
	return r
}

// canPipeline reports whether ZooKeeper's answers are deterministic if the second step does not wait for the first.
func canPipeline(first, second step) bool {
	// ZooKeeper answers these at once, before earlier requests.
	alone := []wire.Op{wire.OpAuth, wire.OpCheck, opUnknown, opReconnect, opReplaceConnection}
	switch {
	case first.client != second.client || first.request.Op == wire.OpClose:
		return false
	case slices.Contains(alone, first.request.Op) || slices.Contains(alone, second.request.Op):
		return false
	case first.request.Op == wire.OpSetACL:
		// ZooKeeper checks later writes against the old ACL until the new one is committed.
		return false
	}
	// The zxid of a setWatches comes from earlier replies.
	return second.request.Op != wire.OpSetWatches && second.request.Op != wire.OpSetWatches2
}

// connect attaches a client to the next member in turn.
func (r *round) connect(client int, session wire.Session) error {
	r.connects++
	conn, err := wire.Connect(r.addresses[r.connects%len(r.addresses)], session)
	if err != nil {
		return fmt.Errorf("connect of client %d: %w", client, err)
	}
	if session.ID == 0 {
		r.sessions = append(r.sessions, conn.Session.ID)
	}
	r.clients[client] = conn
	return nil
}

// barrier waits until a client has the events of all other clients' writes. It opens a session if necessary.
func (r *round) barrier(client, nextStep int) error {
	if r.clients[client] == nil {
		if err := r.connect(client, wire.Session{TimeoutMs: sessionTimeoutMs}); err != nil {
			return err
		}
	}
	request := wire.Read(wire.OpExists, "/zookeeper/config")
	if len(r.addresses) > 1 {
		request = wire.Read(wire.OpSync, "/")
	}
	reply, err := r.clients[client].Call(request)
	if err != nil {
		return fmt.Errorf("%v of client %d: %w", request, client, err)
	}
	r.exchanges = append(r.exchanges, exchange{nextStep, client, true, request, reply})
	return nil
}

// send runs one pipeline, whose first step has the given index.
func (r *round) send(index int, steps []step) error {
	client := steps[0].client
	conn := r.clients[client]
	switch steps[0].request.Op {
	case opReconnect:
		conn.Close()
		return r.connect(client, conn.Session)
	case opReplaceConnection:
		defer conn.Close()
		return r.connect(client, conn.Session)
	}
	requests := make([]wire.Request, len(steps))
	for offset, step := range steps {
		requests[offset] = step.request
		requests[offset].Zxid = r.startZxid
		if step.missedWrites < len(r.writes) {
			requests[offset].Zxid = r.writes[len(r.writes)-1-step.missedWrites]
		}
	}
	replies, err := conn.Pipeline(requests...)
	for offset, reply := range replies {
		r.exchanges = append(r.exchanges, exchange{index + offset, client, false, requests[offset], reply})
		if hasWritten(reply) {
			r.writes = append(r.writes, reply.Zxid)
		}
	}
	if err != nil {
		return fmt.Errorf("step %d: %w", index+min(len(replies), len(steps)-1), err)
	}
	switch last := replies[len(replies)-1]; {
	case last.Op == wire.OpClose:
		conn.Close()
		delete(r.clients, client)
	case last.Err == wire.ErrAuthFailed || last.Err == wire.ErrUnimplemented:
		// ZooKeeper has closed the connection, and the session lives on.
		conn.Close()
		return r.connect(client, conn.Session)
	}
	return nil
}

// hasWritten reports whether the reply is that of a successful write. A multi of checks alone writes nothing.
func hasWritten(reply wire.Reply) bool {
	if reply.Op == wire.OpMulti {
		return slices.ContainsFunc(reply.Results, func(result wire.Result) bool { return result.Op.IsWrite() })
	}
	return reply.Op.IsWrite() && reply.Err == 0
}

// closeSessions ends the remaining sessions. If that fails, the next reset deletes their ephemerals.
func (r *round) closeSessions() {
	for _, conn := range r.clients {
		if r.err == nil {
			_, r.err = conn.Call(wire.Request{Op: wire.OpClose})
		}
		conn.Close()
	}
}

// reset removes what earlier rounds have left, and records the baseline.
func (r *round) reset() error {
	conn, err := wire.Connect(r.addresses[0], wire.Session{TimeoutMs: sessionTimeoutMs})
	if err != nil {
		return fmt.Errorf("reset: %w", err)
	}
	defer conn.Close()
	if _, err := conn.Pipeline(wire.Login(superLogin), wire.Read(wire.OpSync, "/")); err != nil {
		return fmt.Errorf("reset: %w", err)
	}
	requests, err := deletions(conn)
	if err != nil {
		return fmt.Errorf("reset: %w", err)
	}
	for _, path := range builtIn[:3] {
		setACL := wire.Request{Op: wire.OpSetACL, Path: path, ACL: wire.Open, Version: wire.AnyVersion}
		requests = append(requests, wire.SetData(path, ""), setACL)
	}
	for _, path := range builtIn {
		requests = append(requests, wire.Read(wire.OpExists, path))
	}
	replies, err := conn.Pipeline(append(requests, wire.Request{Op: wire.OpClose})...)
	if err != nil {
		return fmt.Errorf("reset: %w", err)
	}
	r.startZxid = conn.Session.LastZxid
	r.baseline = map[string]wire.Stat{}
	for index, request := range requests {
		reply := replies[index]
		// The server may have removed an empty container first.
		if reply.Err != 0 && !(request.Op == wire.OpDelete && reply.Err == wire.ErrNoNode) {
			return fmt.Errorf("reset: %v: error %d", request, reply.Err)
		}
		if request.Op == wire.OpExists {
			r.baseline[request.Path] = *reply.Stat
		}
	}
	return nil
}

// deletions returns a delete for each znode that is not built in, children first.
func deletions(conn *wire.Conn) ([]wire.Request, error) {
	var deletes []wire.Request
	for level := []wire.Request{wire.Read(wire.OpGetChildren, "/")}; len(level) > 0; {
		replies, err := conn.Pipeline(level...)
		if err != nil {
			return nil, err
		}
		var next []wire.Request
		for index, reply := range replies {
			for _, name := range reply.Names {
				path := strings.TrimSuffix(level[index].Path, "/") + "/" + name
				next = append(next, wire.Read(wire.OpGetChildren, path))
				if !slices.Contains(builtIn, path) {
					deletes = append(deletes, wire.Delete(path))
				}
			}
		}
		level = next
	}
	slices.Reverse(deletes)
	return deletes, nil
}
