package oarlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const maxReasonBytes = 4096

// QueueItem is an item that the program has claimed. It implements [Hold], and [Client.Shutdown] waits for it as for a lock.
//
// Defer Release as soon as you have the item. It does nothing after a successful Complete, Fail or Reject. Those fail with
// [ErrFenced] if the claim has ended, so that another worker may have the item.
type QueueItem struct {
	*hold
	// ID identifies the item in its queue. A restored cluster uses ids again, but not together with the same PutRevision.
	ID          string
	PutRevision uint64
	Payload     []byte
	// Attempt counts the claims of the item, from 1.
	Attempt int

	claim   itemClaim
	ended   sync.Once
	failure *Error
}

var _ Hold = (*QueueItem)(nil)

// itemClaim is one attempt of a session to claim an item.
type itemClaim struct {
	queue   *Queue
	session *session
	id      string
	// mark is the value of the claim's key, which is unique. It identifies a claim whose token is not known.
	mark string
}

func (c itemClaim) key(part string) string { return c.queue.key(part, c.id) }

// take claims a free item. It returns neither an item nor an error if the caller should try another one.
func (q *Queue) take(ctx context.Context, free freeItem) (*QueueItem, *Error) {
	s, err := q.client.currentSession(ctx)
	if err != nil {
		return nil, err
	}
	claim := itemClaim{queue: q, session: s, id: free.id, mark: fmt.Sprintf("%s %016x", q.worker, rand.Uint64())}
	txn := Txn{
		If: []Condition{
			CreateRevisionIs(claim.key(queueItems), Equal, free.createRevision),
			ModRevisionIs(claim.key(queuePauses), Equal, free.pauseRevision),
			Absent(claim.key(queueClaims)),
		},
		Then: []Op{
			OpAdd(claim.key(queueAttempts), 1),
			opPutOwned(claim.key(queueClaims), []byte(claim.mark), s.id),
			OpDelete(claim.key(queuePauses)),
		},
	}
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	response := new(pb.TxnResponse)
	err = s.write(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, response)
	switch {
	case s.endIfGone(response.GetHeader(), err):
		return nil, nil
	case err != nil && err.Kind == ErrUnknown:
		q.client.spawn(func() {
			s.preventLateCopy(claim.key(queueClaims), request.Options)
			claim.release()
		})
		return nil, err
	case err != nil || !response.GetResult().GetSucceeded():
		return nil, err
	}

	item, err := claim.load(ctx)
	if item == nil {
		q.client.spawn(func() { claim.release() })
	}
	return item, err
}

// load reads an item that was just claimed, and returns it if it is to be worked on.
func (c itemClaim) load(ctx context.Context) (*QueueItem, *Error) {
	pages, _, err := c.queue.client.readTogether(ctx, OpGet(c.key(queueClaims)), OpGet(c.key(queueAttempts)), OpGet(c.key(queueItems)))
	if err != nil {
		return nil, err
	}
	var records [3]KeyValue
	for i, page := range pages {
		for _, record := range page.GetRecords() {
			records[i] = decodeKeyValue(record)
		}
	}
	if string(records[0].Value) != c.mark {
		return nil, nil
	}

	guard := Guard{Kind: GuardKey, Name: c.key(queueClaims), Token: records[0].CreateRevision}
	item := &QueueItem{claim: c, ID: c.id, PutRevision: records[2].CreateRevision, Payload: records[2].Value}
	item.Attempt, _ = strconv.Atoi(string(records[1].Value))
	var ending []Op
	switch {
	case item.PutRevision == 0:
		// Somebody has deleted the item.
		ending = c.removal()
	case uint64(item.Attempt) > c.queue.attempts:
		ending = item.burial(fmt.Sprint("its worker died in attempt ", item.Attempt-1))
	default:
		if item.hold, err = c.session.awaitHold(ctx, guard); item.hold == nil {
			return nil, err
		}
		return item, nil
	}
	if err := c.finish(ctx, guard, ending); err != nil && err.Code != codeFenced {
		return nil, err
	}
	return nil, nil
}

// awaitHold returns a hold for which Shutdown waits, as soon as the session is valid. It returns nil and no error if the session
// ends first.
func (s *session) awaitHold(ctx context.Context, guard Guard) (*hold, *Error) {
	timeout := time.After(s.client.config.Timeout)
	for {
		s.mu.Lock()
		if s.checkValidityLocked() {
			defer s.mu.Unlock()
			if !s.client.heldLocks.add() {
				return nil, closedError("the client")
			}
			return s.newHoldLocked(guard), nil
		}
		becameValid := s.becameValid.wait()
		s.mu.Unlock()

		select {
		case <-becameValid:
		case <-timeout:
			return nil, newError(ErrNotProposed, "the cluster has not confirmed the session in time")
		case <-s.ctx.Done():
			return nil, s.client.interruption(ctx, nil)
		case <-ctx.Done():
			return nil, s.client.interruption(ctx, nil)
		}
	}
}

func (c itemClaim) finish(ctx context.Context, guard Guarder, ops []Op) *Error {
	request := &pb.TxnRequest{Txn: Txn{Then: ops}.encode(), Options: new(pb.WriteOptions)}
	opts := []WriteOption{WithGuard(guard)}
	return c.queue.client.writeWith(ctx, pb.Kv_Txn_FullMethodName, request, request.Options, new(pb.TxnResponse), opts)
}

// release undoes the claim if it exists. It tries until that is decided, or the session has ended.
func (c itemClaim) release() {
	s := c.session
	txn := Txn{
		If:   []Condition{ValueIs(c.key(queueClaims), Equal, []byte(c.mark))},
		Then: []Op{OpAdd(c.key(queueAttempts), -1), OpDelete(c.key(queueClaims))},
	}
	request := &pb.TxnRequest{Txn: txn.encode(), Options: new(pb.WriteOptions)}
	for {
		err := s.client.writeUntilSettled(s.ctx, pb.Kv_Txn_FullMethodName, request, request.Options, new(pb.TxnResponse))
		if err == nil || s.ctx.Err() != nil {
			return
		}
		s.client.warnOfRetry("oarlock: cannot release an item; trying again", "key", c.key(queueItems), "error", err.Message)
		s.client.sleep(s.ctx, retryPause)
	}
}

func (c itemClaim) removal() []Op {
	return []Op{OpDelete(c.key(queueClaims)), OpDelete(c.key(queueAttempts)), OpDelete(c.key(queueReasons)), OpDelete(c.key(queueItems))}
}

// failure returns the operations that end the claim, and keep the reason.
func (c itemClaim) failure(reason string) []Op {
	reason = strings.ToValidUTF8(reason[:min(len(reason), maxReasonBytes)], "")
	return []Op{OpPut(c.key(queueReasons), []byte(reason)), OpDelete(c.key(queueClaims))}
}

func (i *QueueItem) burial(reason string) []Op {
	return append(i.claim.failure(reason), OpPut(i.claim.key(queueDead), i.Payload), OpDelete(i.claim.key(queueItems)))
}

// Complete removes the item, and executes the operations in the same transaction. So they happen exactly once.
func (i *QueueItem) Complete(ctx context.Context, ops ...Op) error {
	return i.finish(ctx, append(i.claim.removal(), ops...))
}

// Fail ends a failed attempt. The item keeps its position, and is tried again after the pause, which may be zero. If it has no
// attempts left, it is set aside instead, which isDead reports.
func (i *QueueItem) Fail(ctx context.Context, reason string, pause time.Duration) (isDead bool, err error) {
	if uint64(i.Attempt) >= i.claim.queue.attempts {
		err := i.Reject(ctx, reason)
		return err == nil, err
	}
	ops := i.claim.failure(reason)
	if pause > 0 {
		ops = append(ops, OpPut(i.claim.key(queuePauses), strconv.AppendInt(nil, time.Now().Add(pause).UnixMilli(), 10)))
	}
	return false, i.finish(ctx, ops)
}

// Reject sets the item aside as dead, even if it has attempts left.
func (i *QueueItem) Reject(ctx context.Context, reason string) error {
	return i.finish(ctx, i.burial(reason))
}

func (i *QueueItem) finish(ctx context.Context, ops []Op) error {
	err := i.claim.finish(ctx, i, ops)
	if err == nil {
		i.end(func() *Error { return nil })
	}
	return err.orNil()
}

// Release returns the item as if it had not been claimed, so the attempt does not count. Otherwise it is like [Lock.Release].
func (i *QueueItem) Release() error {
	c := i.session.client
	return i.end(func() *Error {
		released := make(chan struct{})
		c.spawnOrRun(func() {
			defer close(released)
			i.claim.release()
		})
		select {
		case <-released:
			return nil
		case <-time.After(c.config.Timeout):
			return newError(ErrUnknown, "the item %s is not released yet; the client keeps trying", i.ID)
		}
	}).orNil()
}

// end ends the hold, and then calls release. Only its first call has an effect.
func (i *QueueItem) end(release func() *Error) *Error {
	i.ended.Do(func() {
		s := i.session
		s.mu.Lock()
		// If validity has run out, that is the cause.
		s.checkValidityLocked()
		i.loseLocked(CauseReleased)
		s.mu.Unlock()
		i.failure = release()
		s.client.heldLocks.done()
	})
	return i.failure
}
