package oarlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// maxWorkerNameBytes leaves room for the random part of a claim's mark.
const maxWorkerNameBytes = 1000

// itemWait waits until an item may be free.
type itemWait func(context.Context) *Error

// Claim waits for an item, and claims it. The context limits only the wait, which continues through outages. If the call fails,
// the client releases a claim that comes too late. After [Client.Shutdown] has begun, it fails with [ErrClosed].
func (q *Queue) Claim(ctx context.Context) (*QueueItem, error) {
	c := q.client
	ctx, cancel := c.untilShutdown(ctx)
	defer cancel()

	var last *Error
	hasWorked := false
	for {
		item, wait, err := q.claimNow(ctx)
		if item != nil {
			return item, nil
		}
		if err == nil {
			hasWorked = true
			err = wait(ctx)
		}
		if interrupted := c.interruption(ctx, last); interrupted != nil {
			if err != nil && err.previous != nil {
				interrupted = c.interruption(ctx, err.previous)
			}
			return nil, interrupted
		}

		last = err
		switch {
		case err == nil || err.newEpoch:
		case err.temporary():
			c.sleep(ctx, firstFailoverPause)
		case hasWorked && c.mayLogInLater(err):
			c.warnOfRetry("oarlock: a worker is paused until the login works again", "queue", q.path, "error", err.Message)
			c.sleep(ctx, retryPause)
		default:
			return nil, err
		}
	}
}

// TryClaim claims an item if one is free, and otherwise returns nil and no error.
func (q *Queue) TryClaim(ctx context.Context) (*QueueItem, error) {
	ctx, cancel := q.client.untilShutdown(ctx)
	defer cancel()
	item, _, err := q.claimNow(ctx)
	return item, err.orNil()
}

// claimNow returns an item, an error, or the wait that must come before the next call.
func (q *Queue) claimNow(ctx context.Context) (*QueueItem, itemWait, *Error) {
	c := q.client
	// Shutdown must not close the session before an interrupted claim is undone. That would cost the item an attempt.
	if !c.heldLocks.add() {
		return nil, nil, closedError("the client")
	}
	defer c.heldLocks.done()

	for {
		if needsFallback, err := c.needsFallback(ctx); err != nil {
			return nil, nil, err
		} else if needsFallback {
			return q.claimByKeys(ctx)
		}
		s, err := c.currentSession(ctx)
		if err != nil {
			return nil, nil, err
		}

		request := &pb.ClaimItemRequest{Path: q.path, Session: s.id, Mark: q.newMark(), Attempts: q.attempts, Options: new(pb.WriteOptions)}
		response := new(pb.ClaimItemResponse)
		err = s.write(ctx, pb.Queues_Claim_FullMethodName, request, request.Options, response)
		switch {
		case s.endIfGone(response.GetHeader(), err) || err == nil && response.GetContended():
		case err != nil:
			if err.Kind == ErrUnknown {
				c.cleanUp(func() { s.abandonItem(request) })
			}
			return nil, nil, err
		case response.GetItem() == nil:
			return nil, func(ctx context.Context) *Error { return q.awaitItem(ctx, s.epoch) }, nil
		default:
			if item, err := q.accept(ctx, s, response.GetItem()); item != nil || err != nil {
				return item, nil, err
			}
		}
	}
}

func (q *Queue) newMark() string {
	return fmt.Sprintf("%s %016x", validText(q.worker, maxWorkerNameBytes), rand.Uint64())
}

// awaitItem is the itemWait from level 6 on.
func (q *Queue) awaitItem(ctx context.Context, epoch *clusterEpoch) *Error {
	for {
		request := &pb.WaitForItemRequest{Path: q.path}
		response := new(pb.WaitForItemResponse)
		poll := newLongPoll(pb.Queues_Wait_FullMethodName, request, &request.WaitMs, response)
		poll.epoch = epoch
		if err := q.client.invoke(ctx, poll); err != nil || response.GetReady() {
			return err
		}
	}
}

// accept turns a claimed item into a hold, or releases it. It returns neither an item nor an error if the session has ended.
func (q *Queue) accept(ctx context.Context, s *session, claimed *pb.ClaimedItem) (*QueueItem, *Error) {
	claim := itemClaim{queue: q, session: s, id: claimed.GetId(), token: claimed.GetToken()}
	held, err := s.awaitHold(ctx, Guard{Kind: GuardKey, Name: string(claimed.GetClaimKey()), Token: claim.token})
	if held == nil {
		q.client.cleanUp(claim.release)
		return nil, err
	}
	return &QueueItem{
		hold:        held,
		ID:          claim.id,
		PutRevision: claimed.GetPutRevision(),
		Payload:     claimed.GetPayload(),
		Attempt:     int(claimed.GetAttempt()),
		claim:       claim,
	}, nil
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
			return s.newHoldLocked(s.client.workCtx, guard), nil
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

// abandonItem undoes a Claim with an unknown outcome. It tries until that has succeeded, or the session has ended.
func (s *session) abandonItem(request *pb.ClaimItemRequest) {
	request.Abandon = true
	for {
		// As an undecided call, it keeps the deadline of the first.
		abandon := &call{method: pb.Queues_Claim_FullMethodName, request: request, write: request.Options, epoch: s.epoch, undecided: true}
		err := s.client.invokeWrite(s.ctx, abandon, new(pb.ClaimItemResponse))
		if err == nil || s.ctx.Err() != nil || s.endIfGone(nil, err) {
			return
		}
		s.client.warnOfRetry("oarlock: cannot undo a claim; trying again", "queue", request.GetPath(), "error", err.Message)
		s.client.sleep(s.ctx, retryPause)
	}
}

// itemClaim is a session's claim of an item.
type itemClaim struct {
	queue   *Queue
	session *session
	id      string
	token   uint64
	// mark is the value of the claim's key if the fallback has written it, and otherwise empty.
	mark string
}

func (c itemClaim) finishRequest() *pb.FinishItemRequest {
	return &pb.FinishItemRequest{Path: c.queue.path, Id: c.id, Token: c.token, Options: new(pb.WriteOptions)}
}

// release undoes the claim if it exists. It tries until that is decided, or the session has ended.
func (c itemClaim) release() {
	s := c.session
	for {
		err := c.releaseOnce()
		if err == nil || err.Code == codeFenced || s.ctx.Err() != nil {
			return
		}
		s.client.warnOfRetry("oarlock: cannot release an item; trying again", "key", c.queue.key(queueItems, c.id), "error", err.Message)
		s.client.sleep(s.ctx, retryPause)
	}
}

func (c itemClaim) releaseOnce() *Error {
	if c.needsFallback() {
		return c.releaseAsKeys()
	}
	request := c.finishRequest()
	request.How = &pb.FinishItemRequest_Release{Release: true}
	return c.session.write(c.session.ctx, pb.Queues_Finish_FullMethodName, request, request.Options, new(pb.FinishItemResponse))
}
