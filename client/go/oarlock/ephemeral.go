package oarlock

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Ephemeral is a key that exists while its client lives. It is safe for concurrent use.
//
// The cluster deletes the key when the client's session expires. When the client has a new session, it writes the key again,
// unless somebody else has written it in the meantime. In that case it waits until the key is deleted.
type Ephemeral struct {
	client   *Client
	key      string
	writers  *keyWriters
	protocol keyProtocol
	// ctx ends with Close.
	ctx  context.Context
	stop context.CancelFunc
	wake chan struct{}
	done chan struct{} // closed when the key is deleted or has a successor, or its session has ended
	// owners has the sessions to which the key may belong: the last that wrote it, and later ones that tried.
	owners []*session

	mu      sync.Mutex
	value   []byte
	version uint64 // counts the values
	tried   uint64 // the latest version whose write has an outcome
	failure *Error // that outcome, and in the end that of the deletion
	endedBy *Error // the reason, if somebody else has ended the registration
	changed signal
}

// keyProtocol makes the writes of an Ephemeral. The turn of keyWriters protects it.
type keyProtocol interface {
	// create makes the first write, which replaces any other value.
	create(ctx context.Context, e *Ephemeral, s *session, options *pb.WriteOptions) (*pb.Header, *Error)
	// rewrite makes a later write, unless somebody else has taken the key.
	rewrite(e *Ephemeral, s *session, value []byte) *Error
	// follow returns a channel for the next change that somebody else makes, or nil. It is called without the turn, and may stop
	// when the context ends.
	follow(ctx context.Context, e *Ephemeral) <-chan keyChange
}

// keyChange takes a change of the key in, under the turn. It reports whether the key may need another write.
type keyChange func() bool

// plainKey is the keyProtocol of [Client.Ephemeral].
type plainKey struct{}

func (plainKey) create(ctx context.Context, e *Ephemeral, s *session, options *pb.WriteOptions) (*pb.Header, *Error) {
	request := &pb.TxnRequest{Txn: Txn{Then: []Op{opPutOwned(e.key, e.value, s.id)}}.encode(), Options: options}
	response := new(pb.TxnResponse)
	err := s.write(ctx, pb.Kv_Txn_FullMethodName, request, options, response)
	return response.GetHeader(), err
}

func (plainKey) rewrite(e *Ephemeral, s *session, value []byte) *Error {
	return e.put(s, e.unlessTaken([]Op{opPutOwned(e.key, value, s.id)}, e.owners))
}

func (plainKey) follow(context.Context, *Ephemeral) <-chan keyChange { return nil }

// Set replaces the value. Unless the Ephemeral has ended, the client keeps trying to write the latest value in the background,
// also after a rejection. It never overwrites somebody else's key.
func (e *Ephemeral) Set(ctx context.Context, value []byte) error {
	return e.await(ctx, e.store(value)).continuing().orNil()
}

// store begins to write a value, and returns its version. That is zero if the Ephemeral has ended.
func (e *Ephemeral) store(value []byte) uint64 {
	if e.ctx.Err() != nil {
		return 0
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.value = bytes.Clone(value)
	e.version++
	e.wakeUp()
	return e.version
}

func (e *Ephemeral) wakeUp() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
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
	if version == 0 {
		return e.endError(closedError("the ephemeral key"))
	}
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

// run makes all writes of the key but the first.
func (e *Ephemeral) run() {
	defer close(e.done)
	c := e.client
	var retry <-chan time.Time
	for {
		change := e.awaitWork(retry)
		e.writers.turn <- struct{}{}
		// A change is judged only now, because it may be the first write of a successor, which has then stopped e.
		if e.ctx.Err() == nil && (change == nil || change()) {
			retry = nil
			if e.rewrite() != nil {
				retry = time.After(retryPause)
			}
		}
		if c.interruption(e.ctx, nil) != nil {
			break
		}
		<-e.writers.turn
	}
	e.finish()
}

// awaitWork waits until the key may need another write, or the Ephemeral ends. It returns the record's change, if that is
// the reason. retry is nil unless the last write has failed.
func (e *Ephemeral) awaitWork(retry <-chan time.Time) keyChange {
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	changes := e.protocol.follow(ctx, e)
	var sessionEnded <-chan struct{}
	if retry == nil {
		sessionEnded = e.owners[len(e.owners)-1].ctx.Done()
	}
	select {
	case change := <-changes:
		return change
	case <-retry:
	case <-sessionEnded:
	case <-e.wake:
	case <-e.ctx.Done():
	}
	return nil
}

// rewrite writes the latest value under the current session, and reports the outcome to Set.
func (e *Ephemeral) rewrite() *Error {
	c := e.client
	for c.interruption(e.ctx, nil) == nil {
		s, err := c.awaitSession(e.ctx)
		e.mu.Lock()
		value := e.value
		version := e.version
		e.mu.Unlock()
		if err == nil {
			if last := e.owners[len(e.owners)-1]; last != s {
				// Earlier owners can be forgotten: if one still has the key, its expiry deletes it.
				e.owners = append(e.owners[max(len(e.owners)-2, 0):], s)
			}
			// In a cluster that has replaced theirs, the ids of earlier sessions may be somebody else's.
			e.owners = slices.DeleteFunc(e.owners, func(owner *session) bool { return owner.epoch.replacements != s.epoch.replacements })
			err = e.protocol.rewrite(e, s, value)
			if s.ctx.Err() != nil {
				continue
			}
		}
		if err == nil {
			e.owners = []*session{s}
		}
		if c.interruption(e.ctx, nil) == nil {
			e.report(version, err)
		}
		return err
	}
	return nil
}

// finish deletes the key, unless a successor has taken it over, and ends the caller's turn.
func (e *Ephemeral) finish() {
	var err *Error
	if e.writers.current == e {
		e.writers.current = nil
		err = e.delete()
	}
	<-e.writers.turn
	e.leaveWriters()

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

// delete deletes the key if it belongs to the client's latest session. The earlier ones have ended.
func (e *Ephemeral) delete() *Error {
	s := e.client.session.Load()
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
