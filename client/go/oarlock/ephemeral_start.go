package oarlock

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// keyWriters orders the writes of a client's Ephemerals for one key. The cluster cannot tell them apart, because they have the
// same session.
type keyWriters struct {
	// turn is a semaphore. A writer keeps it until no copy of its write can take effect, so none can overtake a later write.
	turn chan struct{}
	// current maintains the key, and may be nil. The turn protects it, and its keyProtocol.
	current *Ephemeral
	count   int // protected by the client's mutex
}

func (e *Ephemeral) joinWriters() {
	c := e.client
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ephemerals[e.key] == nil {
		c.ephemerals[e.key] = &keyWriters{turn: make(chan struct{}, 1)}
	}
	e.writers = c.ephemerals[e.key]
	e.writers.count++
}

func (e *Ephemeral) leaveWriters() {
	c := e.client
	c.mu.Lock()
	defer c.mu.Unlock()
	e.writers.count--
	if e.writers.count == 0 {
		delete(c.ephemerals, e.key)
	}
}

// Ephemeral writes a key that lasts until Close, or until the client has gone silent for its session timeout. It replaces a key
// that exists, such as that of the program's previous run. An earlier Ephemeral of this client for the same key is closed, without
// a moment in which the key is missing. The context limits only the first write.
//
// After an error, the client does not send the write again, and an earlier Ephemeral continues. After [ErrUnknown], the write may
// have replaced the key, even one of somebody else. The client then deletes it, or restores the value of the earlier Ephemeral.
func (c *Client) Ephemeral(ctx context.Context, key string, value []byte) (*Ephemeral, error) {
	return c.startEphemeral(ctx, key, value, plainKey{})
}

func (c *Client) startEphemeral(ctx context.Context, key string, value []byte, protocol keyProtocol) (*Ephemeral, error) {
	e := &Ephemeral{
		client:   c,
		key:      key,
		protocol: protocol,
		wake:     make(chan struct{}, 1),
		done:     make(chan struct{}),
		value:    bytes.Clone(value),
	}
	e.joinWriters()
	if !c.takeSlot(ctx, e.writers.turn, c.callDeadline()) {
		e.leaveWriters()
		return nil, cmp.Or(c.interruption(ctx, nil), newError(ErrNotProposed, "the cluster has not confirmed an earlier write of %q", key))
	}

	options := new(pb.WriteOptions)
	e.ctx, e.stop = context.WithCancel(c.ctx)
	s, err := e.writeFirst(ctx, options)
	if err != nil {
		e.stop()
		c.spawnOrRun(func() {
			if err.Kind == ErrUnknown && s != nil {
				e.withdraw(s, options)
			}
			<-e.writers.turn
			e.leaveWriters()
		})
		if err.Kind != ErrUnknown {
			return nil, err
		}
		explained := *err
		explained.Message += fmt.Sprintf("; if the write has happened, the earlier value of %q is lost, and the client withdraws the new one", key)
		return nil, &explained
	}

	if predecessor := e.writers.current; predecessor != nil {
		predecessor.stop()
	}
	e.writers.current = e
	e.owners = []*session{s}
	<-e.writers.turn
	c.spawnOrRun(e.run)
	return e, nil
}

// writeFirst makes the only write that replaces somebody else's key. It runs within the program's call, and so ends with it.
func (e *Ephemeral) writeFirst(ctx context.Context, options *pb.WriteOptions) (*session, *Error) {
	c := e.client
	// The wait for another call that opens the session has no limit of its own.
	limited, cancel := context.WithTimeout(ctx, 2*c.config.Timeout)
	defer cancel()
	for {
		s, err := c.currentSession(limited)
		if err != nil {
			return nil, err
		}
		options.Reset()
		header, err := e.protocol.create(ctx, e, s, options)
		if isGone := s.endIfGone(header, err); err == nil || !isGone {
			return s, err
		}
	}
}

// withdraw cleans up after a first write with an unknown outcome, without sending it again. options are those of that write.
func (e *Ephemeral) withdraw(s *session, options *pb.WriteOptions) {
	c := e.client
	s.preventLateCopy(e.key, options)

	if predecessor := e.writers.current; predecessor != nil {
		predecessor.wakeUp()
	} else if err := e.delete(); err != nil {
		c.log().Warn("oarlock: the key of a failed call may stay until the session ends", "key", e.key, "error", err.Message)
	}
}

// preventLateCopy returns when a write with an unknown outcome can no longer take effect, or the session has ended. options are
// those of that write, and key is one that it writes.
func (s *session) preventLateCopy(key string, options *pb.WriteOptions) {
	c := s.client
	// This transaction changes nothing, but uses up the idempotency key, so a copy that is still on its way is not executed.
	// The branch that is never taken makes it a write.
	nothing := Txn{If: []Condition{Exists(key), Absent(key)}, Then: []Op{OpDelete(key)}}
	request := &pb.TxnRequest{Txn: nothing.encode(), Options: options}
	for {
		err := c.write(s.ctx, pb.Kv_Txn_FullMethodName, request, options, new(pb.TxnResponse))
		if err == nil || !err.temporary() || !c.sleep(s.ctx, retryPause) {
			break
		}
	}
}
