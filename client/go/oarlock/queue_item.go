package oarlock

import (
	"context"
	"strings"
	"sync"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const maxReasonBytes = 4096

// QueueItem is an item that the program has claimed. It implements [Hold], and [Client.Shutdown] waits for it as for a lock. Work
// on it under its Context, which a shutdown does not end.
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

// Complete removes the item, and executes the operations in the same transaction. So they happen exactly once. They cannot
// put an item into the same queue.
//
// After [ErrNotProposed] or [ErrUnknown], call Complete again: the claim outlasts an outage, and Release would have the work done twice.
func (i *QueueItem) Complete(ctx context.Context, ops ...Op) error {
	request := i.claim.finishRequest()
	request.How = &pb.FinishItemRequest_Complete_{Complete: &pb.FinishItemRequest_Complete{Ops: Txn{Then: ops}.encode().GetThen()}}
	_, err := i.finish(ctx, request)
	return err
}

// Fail ends a failed attempt. The item keeps its position, and is tried again after the pause, which may be zero. If it has no
// attempts left, it is set aside instead, which isDead reports.
func (i *QueueItem) Fail(ctx context.Context, reason string, pause time.Duration) (isDead bool, err error) {
	fail := &pb.FinishItemRequest_Fail{Reason: validText(reason, maxReasonBytes), PauseMs: wholeMilliseconds(pause), Attempts: i.claim.queue.attempts}
	request := i.claim.finishRequest()
	request.How = &pb.FinishItemRequest_Fail_{Fail: fail}
	return i.finish(ctx, request)
}

// Reject sets the item aside as dead, even if it has attempts left.
func (i *QueueItem) Reject(ctx context.Context, reason string) error {
	request := i.claim.finishRequest()
	request.How = &pb.FinishItemRequest_Reject_{Reject: &pb.FinishItemRequest_Reject{Reason: validText(reason, maxReasonBytes)}}
	_, err := i.finish(ctx, request)
	return err
}

// validText cuts a text, and removes what is not UTF-8.
func validText(text string, maxBytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "")
}

func (i *QueueItem) finish(ctx context.Context, request *pb.FinishItemRequest) (isDead bool, err error) {
	response := new(pb.FinishItemResponse)
	var failure *Error
	if i.claim.needsFallback() {
		failure = i.finishAsKeys(ctx, request, response)
	} else {
		opts := []WriteOption{WithGuard(i)}
		failure = i.session.client.writeWith(ctx, pb.Queues_Finish_FullMethodName, request, request.Options, response, opts)
	}
	if failure != nil {
		return false, failure
	}
	i.end(func() *Error { return nil })
	return response.GetDead(), nil
}

// Release returns the item as if it had not been claimed, so the attempt does not count. Otherwise it is like [Lock.Release].
func (i *QueueItem) Release() error {
	c := i.session.client
	return i.end(func() *Error {
		released := make(chan struct{})
		c.cleanUp(func() {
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
