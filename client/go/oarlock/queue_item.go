package oarlock

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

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
	// completion is the latest Complete if that got no answer, and otherwise nil.
	completion atomic.Pointer[pb.FinishItemRequest_Complete]
}

var _ Hold = (*QueueItem)(nil)

// Complete removes the item, and executes the operations in the same transaction. So they happen exactly once. They cannot
// put an item into the same queue.
//
// If an outage or the context ends the call, the error is [ErrUnknown]. Release then goes on completing the item, because the claim
// outlasts an outage, and another worker would do the work again.
func (i *QueueItem) Complete(ctx context.Context, ops ...Op) error {
	completion := &pb.FinishItemRequest_Complete{Ops: Txn{Then: ops}.encode().GetThen()}
	_, failure := i.finish(ctx, i.completeRequest(completion))
	if failure != nil && (failure.temporary() || failure.interrupted != nil) {
		// The program may reuse the buffers of the operations.
		i.completion.Store(proto.CloneOf(completion))
		return failure.continuing()
	}
	return failure.orNil()
}

func (i *QueueItem) completeRequest(completion *pb.FinishItemRequest_Complete) *pb.FinishItemRequest {
	request := i.claim.finishRequest()
	request.How = &pb.FinishItemRequest_Complete_{Complete: completion}
	return request
}

// resumeCompletion repeats a Complete that got no answer, until there is one or the session has ended. It reports whether the item is
// completed. The claim is the guard, so the operations happen at most once.
func (i *QueueItem) resumeCompletion() bool {
	completion := i.completion.Load()
	s := i.session
	for completion != nil && s.ctx.Err() == nil {
		_, err := i.send(s.ctx, i.completeRequest(completion))
		if err == nil || !err.temporary() {
			return err == nil
		}
		s.client.warnOfRetry("oarlock: cannot complete an item; trying again", "key", i.claim.queue.key(queueItems, i.ID), "error", err.Message)
		s.client.sleep(s.ctx, retryPause)
	}
	return false
}

// Fail ends a failed attempt. The item keeps its position, and is tried again after the pause, which may be zero. If it has no
// attempts left, it is set aside instead, which isDead reports.
func (i *QueueItem) Fail(ctx context.Context, reason string, pause time.Duration) (isDead bool, err error) {
	fail := &pb.FinishItemRequest_Fail{Reason: validText(reason, maxReasonBytes), PauseMs: wholeMilliseconds(pause), Attempts: i.claim.queue.attempts}
	request := i.claim.finishRequest()
	request.How = &pb.FinishItemRequest_Fail_{Fail: fail}
	isDead, failure := i.finish(ctx, request)
	return isDead, failure.orNil()
}

// Reject sets the item aside as dead, even if it has attempts left.
func (i *QueueItem) Reject(ctx context.Context, reason string) error {
	request := i.claim.finishRequest()
	request.How = &pb.FinishItemRequest_Reject_{Reject: &pb.FinishItemRequest_Reject{Reason: validText(reason, maxReasonBytes)}}
	_, failure := i.finish(ctx, request)
	return failure.orNil()
}

// validText cuts a text, and removes what is not UTF-8.
func validText(text string, maxBytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "")
}

func (i *QueueItem) finish(ctx context.Context, request *pb.FinishItemRequest) (isDead bool, failure *Error) {
	i.completion.Store(nil)
	if isDead, failure = i.send(ctx, request); failure != nil {
		return false, failure
	}
	i.end(func() *Error { return nil })
	return isDead, nil
}

func (i *QueueItem) send(ctx context.Context, request *pb.FinishItemRequest) (isDead bool, failure *Error) {
	response := new(pb.FinishItemResponse)
	if i.claim.needsFallback() {
		failure = i.finishAsKeys(ctx, request, response)
	} else {
		opts := []WriteOption{WithGuard(i)}
		failure = i.session.client.writeWith(ctx, pb.Queues_Finish_FullMethodName, request, request.Options, response, opts)
	}
	return response.GetDead(), failure
}

// Release returns the item as if it had not been claimed, so the attempt does not count. After a [QueueItem.Complete] that has
// failed with [ErrUnknown], it completes the item instead. Otherwise it is like [Lock.Release].
func (i *QueueItem) Release() error {
	c := i.session.client
	return i.end(func() *Error {
		released := make(chan struct{})
		c.cleanUp(func() {
			defer close(released)
			if !i.resumeCompletion() {
				i.claim.release()
			}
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
