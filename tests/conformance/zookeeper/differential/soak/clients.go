package main

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

const (
	sessionTimeout = 40 * time.Second
	// Time after which a client gives up on a member.
	replyTimeout = 2 * time.Second
	// Time for which a connection stays open after its client has left it, so that a paused member still reads from it.
	abandonedTime = 2 * longestPause
)

// client keeps one session, and moves between the members.
type client struct {
	*soak
	random  *rand.Rand
	conn    *wire.Conn
	session wire.Session
}

func isConnectionLost(err error) bool {
	var networkError net.Error
	return wire.IsClosed(err) || errors.As(err, &networkError)
}

func (c *client) anyMember() string { return c.members[c.random.IntN(len(c.members))] }

// connect attaches to the session on any member. "Expired" is a violation, because the client never stops trying.
func (c *client) connect() error {
	if c.conn == nil {
		c.session.TimeoutMs = int32(sessionTimeout.Milliseconds())
	} else {
		c.session = c.conn.Session
		c.reconnects.Add(1)
		abandoned := c.conn
		time.AfterFunc(abandonedTime, func() { abandoned.Close() })
	}
	began := time.Now()
	for {
		err := c.attach(c.anyMember())
		if err == nil {
			return nil
		}
		if !isConnectionLost(err) || time.Since(began) > 3*sessionTimeout {
			return fmt.Errorf("after %v without a connection: %w", time.Since(began), err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func (c *client) attach(member string) error {
	conn, err := wire.Dial(member)
	if err != nil {
		return err
	}
	conn.Session = c.session
	conn.Timeout = replyTimeout
	if err = conn.Send(c.session.ConnectRequest()); err == nil {
		err = conn.ReadConnectResponse()
	}
	if err != nil {
		conn.Close()
		return err
	}
	c.conn = conn
	return nil
}

// repeat calls work with one connection after the other, until it returns a violation.
func (c *client) repeat(work func() error) error {
	for {
		if err := c.connect(); err != nil {
			return err
		}
		if err := work(); err != nil && !isConnectionLost(err) {
			return err
		}
	}
}

// counterZnode is an ephemeral znode whose data is the version that its writer expects. The writes have no conditions,
// so data and version differ if a write is left out, doubled, or takes effect late.
type counterZnode struct {
	path    string
	created chan struct{}
	// Highest version that the writer has seen.
	confirmed atomic.Int32
}

// check compares the reply to a getData with the lowest and the highest version that it may have.
func (z *counterZnode) check(reply wire.Reply, lowest, highest int32) error {
	if reply.Err != 0 {
		return fmt.Errorf("error %d", reply.Err)
	}
	version := reply.Stat.Version
	if string(reply.Data) != strconv.Itoa(int(version)) || int(reply.Stat.DataLength) != len(reply.Data) {
		return fmt.Errorf("write %s has %+v", reply.Data, *reply.Stat)
	}
	if version < lowest || version > highest {
		return fmt.Errorf("read version %d, expected %d to %d", version, lowest, highest)
	}
	return nil
}

// write sends pipelines of writes and reads, and leaves some connections while writes are on their way.
func (z *counterZnode) write(c *client) error {
	var sent int32
	return c.repeat(func() error {
		if c.session.ID == 0 {
			if _, err := c.conn.Call(wire.Create(z.path, "0", wire.Ephemeral)); err != nil {
				return fmt.Errorf("cannot begin: %v", err)
			}
			close(z.created)
		}
		reply, err := c.conn.Call(wire.Read(wire.OpGetData, z.path))
		if err != nil {
			return err
		}
		if err := z.check(reply, z.confirmed.Load(), sent); err != nil {
			return fmt.Errorf("after a reconnect: %w", err)
		}
		if reply.Stat.Owner != c.conn.Session.ID {
			return fmt.Errorf("the owner is %#x, not %#x", reply.Stat.Owner, c.conn.Session.ID)
		}
		// The old connection's other writes must never take effect now.
		sent = reply.Stat.Version
		z.confirmed.Store(sent)
		for {
			var requests []wire.Request
			for range 1 + c.random.IntN(20) {
				sent++
				requests = append(requests, wire.SetData(z.path, strconv.Itoa(int(sent))))
				if c.random.IntN(6) == 0 {
					requests = append(requests, wire.Read(wire.OpGetData, z.path))
				}
			}
			if c.random.IntN(40) == 0 {
				frames, _ := c.conn.Encode(requests...)
				return c.conn.Send(frames)
			}
			if err := z.writeInOrder(c, requests); err != nil {
				return err
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func (z *counterZnode) writeInOrder(c *client, requests []wire.Request) error {
	replies, lost := c.conn.Pipeline(requests...)
	for _, reply := range replies {
		version := z.confirmed.Load()
		switch {
		case reply.Op == wire.OpGetData:
			c.reads.Add(1)
			if err := z.check(reply, version, version); err != nil {
				return err
			}
		case reply.Err != 0 || reply.Stat.Version != version+1:
			return fmt.Errorf("write %d has error %d and %+v", version+1, reply.Err, reply.Stat)
		default:
			c.writes.Add(1)
			z.confirmed.Store(version + 1)
		}
	}
	return lost
}

// watch reads the znode with a watch, half of the time after a sync. It sets the watch again after a reconnect, as
// ZooKeeper's clients do. So exactly one event must lie between two replies with different versions.
func (z *counterZnode) watch(c *client) error {
	var isWatching bool
	var seen int32 = -1
	call := func(request wire.Request) (wire.Reply, error) {
		reply, err := c.conn.Call(request)
		for _, event := range reply.Events {
			if !isWatching || event.Type != wire.DataChanged {
				return reply, fmt.Errorf("unexpected event %+v after version %d", event, seen)
			}
			isWatching = false
			c.events.Add(1)
		}
		return reply, err
	}
	return c.repeat(func() error {
		if isWatching {
			request := wire.Request{Op: wire.OpSetWatches, Zxid: c.conn.Session.LastZxid}
			request.Watches[0] = []string{z.path}
			if _, err := call(request); err != nil {
				return err
			}
		}
		for c.random.IntN(100) > 0 {
			lowest := seen
			if c.random.IntN(2) == 0 {
				lowest = max(lowest, z.confirmed.Load())
				if _, err := call(wire.Read(wire.OpSync, z.path)); err != nil {
					return err
				}
			}
			reply, err := call(wire.Watch(wire.OpGetData, z.path))
			if err != nil {
				return err
			}
			c.reads.Add(1)
			if err := z.check(reply, lowest, math.MaxInt32); err != nil {
				return err
			}
			if isWatching != (reply.Stat.Version == seen) {
				return fmt.Errorf("read version %d after %d; an event came: %v", reply.Stat.Version, seen, !isWatching)
			}
			isWatching = true
			seen = reply.Stat.Version
			time.Sleep(40 * time.Millisecond)
		}
		return nil
	})
}

// misbehave opens sessions that send garbage, an endless frame, or requests whose replies they never read.
func misbehave(c *client) error {
	const large = "/large"
	for ; ; time.Sleep(500 * time.Millisecond) {
		conn, err := wire.Connect(c.anyMember(), wire.Session{TimeoutMs: 4000})
		if err != nil {
			continue
		}
		time.AfterFunc(10*time.Second, func() { conn.Close() })
		frames, _ := conn.Encode(wire.Create(large, strings.Repeat("x", 100<<10), wire.Persistent))
		switch c.random.IntN(3) {
		case 0:
			frames = append(frames, wire.Frame(c.random.Int32(), wire.OpMulti, c.random.Int64(), c.random.Int64())...)
		case 1:
			frames = append(frames, wire.Append(nil, c.random.Int32N(4<<20))...)
		default:
			reads, _ := conn.Encode(slices.Repeat([]wire.Request{wire.Read(wire.OpGetData, large)}, 2000)...)
			frames = append(frames, reads...)
		}
		if conn.Send(frames) == nil {
			c.badClients.Add(1)
		}
	}
}
