package oarlock

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Ephemeral is a key that exists while its client lives. It is safe for concurrent use.
//
// The cluster deletes the key when the client's session expires. When the client has a new session, it writes the key again,
// unless somebody else has written it in the meantime. In that case it waits until the key is deleted.
type Ephemeral struct {
	client *Client
	key    string
	// instance is nil unless the key is the record of a [Registration].
	instance *instanceWriter
	// ctx ends with Close.
	ctx  context.Context
	stop context.CancelFunc
	wake chan struct{}
	done chan struct{} // closed when the key is deleted or has a successor, or its session has ended
	// owners has the sessions to which the key may belong: the last that wrote it, and later ones that tried. The successor
	// reads it when done is closed.
	owners []*session

	mu      sync.Mutex
	value   []byte
	version uint64 // counts the values
	tried   uint64 // the latest version whose write has an outcome
	failure *Error // that outcome, and in the end that of the deletion
	endedBy *Error // the reason, if somebody else has ended the registration
	changed signal
}

// Ephemeral writes a key that lasts until Close, or until the client has gone silent for its session timeout. It replaces a key
// that exists, such as that of the program's previous run. An earlier Ephemeral of this client for the same key is closed, without
// a moment in which the key is missing. The context limits only the first write.
func (c *Client) Ephemeral(ctx context.Context, key string, value []byte) (*Ephemeral, error) {
	return c.startEphemeral(ctx, key, value, nil)
}

func (c *Client) startEphemeral(ctx context.Context, key string, value []byte, instance *instanceWriter) (*Ephemeral, error) {
	// An unreachable cluster gives a better error here than a write that is never answered.
	limited, cancel := context.WithTimeout(ctx, 2*c.config.Timeout)
	defer cancel()
	if _, err := c.currentSession(limited); err != nil {
		return nil, err
	}
	e := &Ephemeral{client: c, key: key, wake: make(chan struct{}, 1), done: make(chan struct{}), value: bytes.Clone(value), version: 1}
	e.instance = instance
	e.ctx, e.stop = context.WithCancel(c.ctx)
	// The cluster cannot tell two of them apart, because they have the same session.
	c.mu.Lock()
	predecessor := c.ephemerals[key]
	c.ephemerals[key] = e
	c.mu.Unlock()
	if !c.spawn(func() { e.run(predecessor) }) {
		e.stop()
		close(e.done)
		return nil, closedError("the client")
	}
	if err := e.await(ctx, 1); err != nil {
		e.stop()
		return nil, err
	}
	return e, nil
}

// Set replaces the value. After an error, the client keeps trying to write the latest value in the background.
func (e *Ephemeral) Set(ctx context.Context, value []byte) error {
	if e.ctx.Err() != nil {
		return e.endError(closedError("the ephemeral key"))
	}
	e.mu.Lock()
	e.value = bytes.Clone(value)
	e.version++
	version := e.version
	e.mu.Unlock()
	select {
	case e.wake <- struct{}{}:
	default:
	}
	return e.await(ctx, version).orNil()
}

// Close deletes the key, unless it belongs to somebody else by now. It waits at most for the client's timeout, and then
// continues in the background. It may be called more than once.
func (e *Ephemeral) Close() error {
	e.stop()
	select {
	case <-e.done:
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.failure.orNil()
	case <-time.After(e.client.config.Timeout):
		return newError(ErrUnknown, "the key %q is not deleted yet; the client keeps trying", e.key)
	}
}

// await returns the outcome of the write of a version, or of a later one.
func (e *Ephemeral) await(ctx context.Context, version uint64) *Error {
	timeout := time.After(e.client.config.Timeout)
	for {
		e.mu.Lock()
		hasOutcome := e.tried >= version
		failure := e.failure
		changed := e.changed.wait()
		e.mu.Unlock()
		if hasOutcome {
			return failure
		}
		select {
		case <-changed:
		case <-timeout:
			return newError(ErrUnknown, "the cluster has not confirmed the write of %q in time", e.key)
		case <-ctx.Done():
			return e.client.interruption(ctx, nil).asUnknown()
		case <-e.ctx.Done():
			return e.endError(closedError("the ephemeral key").asUnknown())
		}
	}
}

// end stops all writes for good, because of what somebody else has done to the key.
func (e *Ephemeral) end(reason *Error) {
	e.mu.Lock()
	e.endedBy = reason
	e.mu.Unlock()
	e.stop()
	e.client.log().Warn("oarlock: a registration has ended", "reason", reason.Message)
}

// endError returns the reason that was given to end, or else closed.
func (e *Ephemeral) endError(closed *Error) *Error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return cmp.Or(e.endedBy, closed)
}

// run makes all writes of the key, one after another, so that none can overtake a later one.
func (e *Ephemeral) run(predecessor *Ephemeral) {
	defer close(e.done)
	c := e.client
	var owners []*session
	if predecessor != nil {
		predecessor.stop()
		<-predecessor.done
		owners = predecessor.owners
	}
	isWritten := false
	for e.ctx.Err() == nil {
		s, err := c.awaitSession(e.ctx)
		e.mu.Lock()
		value := e.value
		version := e.version
		e.mu.Unlock()
		if err == nil {
			if len(owners) == 0 || owners[len(owners)-1] != s {
				owners = append(owners, s)
			}
			put := []Op{opPutOwned(e.key, value, s.id)}
			switch {
			case !isWritten:
				var response *pb.TxnResponse
				if response, err = e.execute(s, Txn{Then: put}); err == nil && e.instance != nil {
					e.instance.noteWritten(e, s, value, response.GetHeader().GetRevision())
				}
				isWritten = err == nil
			case e.instance != nil:
				err = e.instance.rewrite(e, s, value)
			default:
				err = e.put(s, e.unlessTaken(put, owners))
			}
			if s.ctx.Err() != nil {
				continue
			}
		}
		// The client's context ends a moment before those that derive from it.
		if e.ctx.Err() != nil || c.ctx.Err() != nil {
			break
		}
		e.report(version, err)
		if err != nil {
			// Earlier owners can be forgotten: if one still has the key, its expiry deletes it.
			owners = owners[max(len(owners)-2, 0):]
			c.sleep(e.ctx, retryPause)
			continue
		}
		owners = []*session{s}
		e.awaitWork(s)
	}
	e.finish(owners)
}

// awaitWork waits until the key may need another write, or the Ephemeral ends.
func (e *Ephemeral) awaitWork(s *session) {
	var changes <-chan recordChange
	if e.instance != nil {
		changes = e.instance.changes
	}
	for {
		select {
		case change := <-changes:
			if !e.instance.apply(e, change) {
				continue
			}
		case <-e.wake:
		case <-s.ctx.Done():
		case <-e.ctx.Done():
		}
		return
	}
}

// finish deletes the key, unless a successor takes it over.
func (e *Ephemeral) finish(owners []*session) {
	c := e.client
	e.owners = owners
	c.mu.Lock()
	hasSuccessor := c.ephemerals[e.key] != e
	c.mu.Unlock()
	var err *Error
	if !hasSuccessor {
		err = e.delete(owners)
	}
	// The entry stays during the deletion, so that a new successor waits for it.
	c.mu.Lock()
	if c.ephemerals[e.key] == e {
		delete(c.ephemerals, e.key)
	}
	c.mu.Unlock()

	e.mu.Lock()
	defer e.mu.Unlock()
	e.failure = err
	e.tried = 0
}

func (e *Ephemeral) report(version uint64, err *Error) {
	e.mu.Lock()
	isBackgroundFailure := err != nil && e.tried == version
	e.tried = version
	e.failure = err
	e.changed.notify()
	e.mu.Unlock()
	if isBackgroundFailure {
		e.client.warnOfRetry("oarlock: cannot write an ephemeral key again", "key", e.key, "error", err.Message)
	}
}

// unlessTaken returns a transaction that executes put if the key is absent, or belongs to one of the owners.
func (e *Ephemeral) unlessTaken(put []Op, owners []*session) Txn {
	txn := Txn{If: []Condition{Absent(e.key)}, Then: put}
	for _, owner := range owners {
		txn = Txn{If: []Condition{ownerIs(e.key, owner.id)}, Then: put, Else: []Op{opTxn(txn)}}
	}
	return txn
}

func (e *Ephemeral) put(s *session, txn Txn) *Error {
	response, err := e.execute(s, txn)
	if err != nil {
		return err
	}
	result := response.GetResult()
	for !result.GetSucceeded() {
		if len(result.GetResults()) == 0 {
			return rejection(pb.ErrorCode_KEY_EXISTS.String(), "somebody else has written the key %q", e.key)
		}
		result = result.GetResults()[0].GetTxn()
	}
	return nil
}

// delete deletes the key if it belongs to the last of the owners. The earlier ones have ended.
func (e *Ephemeral) delete(owners []*session) *Error {
	if len(owners) == 0 {
		return nil
	}
	s := owners[len(owners)-1]
	_, err := e.execute(s, Txn{If: []Condition{ownerIs(e.key, s.id)}, Then: []Op{OpDelete(e.key)}})
	if s.ctx.Err() != nil {
		return nil
	}
	return err
}

func (e *Ephemeral) execute(s *session, txn Txn) (*pb.TxnResponse, *Error) {
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	response := new(pb.TxnResponse)
	err := e.client.writeUntilSettled(s.ctx, pb.Kv_Txn_FullMethodName, request, request.Options, response)
	s.endIfGone(response.GetHeader(), err)
	return response, err
}
