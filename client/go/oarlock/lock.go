package oarlock

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Lock is a granted lock, a share of a semaphore, or the lead of an election. It implements [Hold].
//
// Always call Release, also after a loss. After [CauseUnconfirmed] the cluster may still keep the lock for this client.
type Lock struct {
	*hold
	claim    *claim
	released sync.Once
	failure  *Error
}

// Name returns the name of the lock or election.
func (l *Lock) Name() string { return l.guard.Name }

// Release ends the hold and its contexts, and then releases the lock or resigns from the lead. It takes no context, so it
// works after a cancellation. It may be called more than once, and after a loss.
//
// Release waits for the cluster at most for the client's timeout. After an error, the client continues in the background
// until it succeeds or the session ends.
func (l *Lock) Release() error {
	l.released.Do(func() {
		l.failure = l.session.release(l.claim).continuing()
		l.session.client.heldLocks.done()
	})
	return l.failure.orNil()
}

// Proclaim replaces the leader's value, or the metadata of a lock. The fencing token stays the same.
func (l *Lock) Proclaim(ctx context.Context, value string) error {
	s := l.session
	if err := s.client.interruption(ctx, nil); err != nil {
		return err
	}
	if err := l.Check(); err != nil {
		return err
	}
	held := &pb.Held{Name: l.claim.name, Claim: &pb.Claim{Session: s.id, Request: l.claim.number}, Token: l.guard.Token}
	request := &pb.ProclaimRequest{Held: held, Metadata: []byte(value), Options: new(pb.WriteOptions)}
	err := s.write(ctx, pb.Locks_Proclaim_FullMethodName, request, request.Options, new(pb.ObjectResponse))
	if err != nil && (err.newEpoch || err.details.GetObject().GetReason() == pb.ObjectRefusal_NOT_HELD) {
		s.mu.Lock()
		l.loseLocked(CauseUnobserved)
		s.mu.Unlock()
		return l.Check()
	}
	return err.orNil()
}

// LockOption is an option of [Client.Lock], [Client.Campaign] and the other calls that return a [Lock].
type LockOption func(*lockRequest)

// WithWait limits the wait in the queue. The call then fails with [ErrTaken]. With zero it tries once.
//
// If the cluster does not answer, the call fails after this time or the client's timeout, whichever is longer. With zero and
// the default timeout, it waits for the end of the pause after a failover or a recovery.
func WithWait(limit time.Duration) LockOption {
	return func(r *lockRequest) {
		r.hasWait = true
		r.wait = max(limit, 0)
	}
}

// WithMetadata describes the holder to others, for example in the output of "oarlock lock". At most 4096 bytes. The default
// for a lock is the host name and the process id.
func WithMetadata(metadata string) LockOption {
	return func(r *lockRequest) { r.metadata = metadata }
}

// WithLockDelay keeps the lock from others for this time after the holder's session has expired. It gives work that cannot
// be fenced the time to stop. At most an hour.
func WithLockDelay(delay time.Duration) LockOption {
	return func(r *lockRequest) { r.lockDelay = max(delay, 0) }
}

// WithPriority sets the priority of a candidate in [Client.Campaign]. The highest priority leads next; the default is zero.
func WithPriority(priority uint32) LockOption {
	return func(r *lockRequest) { r.priority = priority }
}

// WithPreempt makes [Client.Campaign] take the lead from a leader with a lower priority, instead of waiting for a vacancy.
func WithPreempt() LockOption {
	return func(r *lockRequest) { r.preempt = true }
}

// Lock waits for a mutex. Callers get it in the order of their arrival. It is not reentrant: two calls exclude each other,
// even in one goroutine.
//
// The context limits only the wait. Without a deadline or [WithWait], the call waits indefinitely, also through outages. If
// it fails, the client leaves the queue, and releases a grant that comes too late.
func (c *Client) Lock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, &lockRequest{name: name, kind: pb.ObjectKind_MUTEX}, opts)
}

// ReadLock waits for a read/write lock that it shares with other readers. Otherwise it is like [Client.Lock].
func (c *Client) ReadLock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, &lockRequest{name: name, kind: pb.ObjectKind_READ_WRITE, mode: pb.HoldMode_SHARED}, opts)
}

// WriteLock waits for a read/write lock that it has alone. Otherwise it is like [Client.Lock].
func (c *Client) WriteLock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, &lockRequest{name: name, kind: pb.ObjectKind_READ_WRITE}, opts)
}

// Semaphore waits for a share of a semaphore. The weights of all holders add up to at most the capacity, on which all
// callers must agree. Otherwise it is like [Client.Lock].
func (c *Client) Semaphore(ctx context.Context, name string, capacity, weight uint64, opts ...LockOption) (*Lock, error) {
	request := &lockRequest{name: name, kind: pb.ObjectKind_SEMAPHORE, mode: pb.HoldMode_WEIGHT, capacity: capacity, weight: weight}
	return c.acquire(ctx, request, opts)
}

// lockRequest has the arguments of a call that waits for a lock.
type lockRequest struct {
	name      string
	kind      pb.ObjectKind_Kind
	mode      pb.HoldMode_Mode
	capacity  uint64
	weight    uint64
	metadata  string
	lockDelay time.Duration
	priority  uint32
	preempt   bool
	hasWait   bool
	wait      time.Duration

	// mayHavePreempted is true once a claim may have deposed a leader. The claim's removal does not undo that.
	mayHavePreempted bool
}

func (r *lockRequest) guard(token uint64) Guard {
	if r.kind == pb.ObjectKind_ELECTION {
		return Guard{Kind: GuardElection, Name: r.name, Token: token}
	}
	return Guard{Kind: GuardLock, Name: r.name, Token: token}
}

func (r *lockRequest) encode(s *session, c *claim) *pb.AcquireRequest {
	return &pb.AcquireRequest{
		Parts: []*pb.ObjectPart{{
			Name: c.name,
			Kind: &pb.ObjectKind{Kind: r.kind, Capacity: r.capacity},
			Mode: &pb.HoldMode{Mode: r.mode, Weight: r.weight},
		}},
		Claim:       &pb.Claim{Session: s.id, Request: c.number},
		Wait:        !r.hasWait || r.wait > 0,
		Metadata:    []byte(r.metadata),
		Priority:    r.priority,
		Preempt:     r.preempt,
		LockDelayMs: uint64(r.lockDelay.Milliseconds()),
		Options:     new(pb.WriteOptions),
	}
}

// processDescription names this process as the command line names its own.
var processDescription = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s pid %d", host, os.Getpid())
})

func (c *Client) acquire(ctx context.Context, request *lockRequest, opts []LockOption) (*Lock, error) {
	if request.kind != pb.ObjectKind_ELECTION {
		request.metadata = processDescription()
	}
	for _, apply := range opts {
		apply(request)
	}
	if request.lockDelay > 0 && request.lockDelay < time.Millisecond {
		return nil, newError(ErrInvalid, "the lock delay is %v; it needs a unit, as in 15*time.Second", request.lockDelay)
	}
	// Running work may need a lock to save its state, so Shutdown refuses only the others.
	if ctx.Value(holderKey{}) != c || request.kind == pb.ObjectKind_ELECTION {
		var cancel context.CancelFunc
		ctx, cancel = c.untilShutdown(ctx)
		defer cancel()
	}
	limited := ctx
	var waitEnd time.Time
	if request.hasWait {
		waitEnd = time.Now().Add(request.wait)
		var cancel context.CancelFunc
		limited, cancel = c.limitWait(ctx, request.wait)
		defer cancel()
	}
	var last *Error
	for {
		lock, err := c.claimOnce(limited, request, waitEnd)
		switch {
		case lock != nil:
			return lock, nil
		case err != nil && err.Kind == ErrInvalid && err.interrupted == ErrClosed:
			return nil, request.givenUp(err)
		case err != nil && err.interrupted == nil && !err.temporary():
			return nil, err
		case err != nil && (last == nil || err.interrupted == nil):
			last = err
		}
		failure := last
		if last != nil && last.interrupted != nil {
			failure = last.previous
		}
		if interrupted := c.interruption(ctx, failure); interrupted != nil {
			return nil, request.givenUp(interrupted)
		}
		if limited.Err() != nil {
			return nil, request.givenUp(request.noAnswer(last))
		}
		if err != nil {
			c.log().Debug("oarlock: asking for the lock again", "name", request.name, "error", err.Message)
		}
	}
}

// limitWait returns a context that ends when a call with [WithWait] stops waiting for the cluster's answer.
func (c *Client) limitWait(ctx context.Context, wait time.Duration) (context.Context, context.CancelFunc) {
	if wait > 0 || !c.hasDefaultTimeout {
		return context.WithTimeout(ctx, max(wait, c.config.Timeout))
	}
	// The program has set no time, so each refusal because of a pause restarts the timeout.
	limited, cancel := context.WithCancelCause(ctx)
	c.spawn(func() {
		for left := c.config.Timeout; left > 0 && c.sleep(limited, left); {
			left = time.Duration(c.pausedAt.Load()) + c.config.Timeout - time.Since(processStart)
		}
		cancel(context.DeadlineExceeded)
	})
	return limited, func() { cancel(nil) }
}

// givenUp returns the error of a call that stops waiting because of err.
func (r *lockRequest) givenUp(err *Error) *Error {
	if r.mayHavePreempted {
		return err.asUnknown()
	}
	return err
}

// noAnswer returns the error for a limited wait in which the cluster has neither granted nor refused the lock.
func (r *lockRequest) noAnswer(last *Error) *Error {
	if last == nil {
		last = newError(ErrNotProposed, "the session has ended")
	}
	err := newError(last.Kind, "%s was not granted in time, and a later grant is released: %s", r.guard(0).subject(), last.Message)
	if last.isWrongCluster() || last.previous != nil && last.previous.isWrongCluster() {
		err.Code = codeWrongCluster
	}
	return err
}

// claimOnce asks for the lock with one claim. Without a lock and without an error, the caller should use a new claim.
func (c *Client) claimOnce(ctx context.Context, request *lockRequest, waitEnd time.Time) (*Lock, *Error) {
	if ctx.Err() != nil || !c.takeSlot(ctx, c.acquiring, time.Time{}) {
		return nil, c.interruption(ctx, nil)
	}
	s, err := c.awaitSession(ctx)
	if err != nil {
		<-c.acquiring
		return nil, err
	}
	claim := s.addClaim([]byte(request.name))
	encoded := request.encode(s, claim)
	response := new(pb.ObjectResponse)
	err = c.invokeWrite(ctx, &call{
		method:        pb.Locks_Acquire_FullMethodName,
		request:       encoded,
		write:         encoded.Options,
		deadline:      c.callDeadline(),
		outlastsPause: true,
		epoch:         s.epoch,
	}, response)
	<-c.acquiring
	if request.preempt && (response.GetResult().GetGranted() != nil || err != nil && err.Kind == ErrUnknown) {
		request.mayHavePreempted = true
	}
	switch {
	case s.endIfGone(response.GetHeader(), err):
		return nil, nil
	case err != nil:
		s.abandon(claim)
		return nil, err
	}
	s.noteResponse(claim, response.GetResult())
	lock, err := s.awaitGrant(ctx, claim, request, waitEnd)
	if lock == nil {
		s.abandon(claim)
	}
	return lock, err
}

// awaitGrant waits until a claim whose request has answered is granted. Its results are those of claimOnce.
func (s *session) awaitGrant(ctx context.Context, c *claim, request *lockRequest, waitEnd time.Time) (*Lock, *Error) {
	for {
		var becameValid <-chan struct{}
		var waitOver <-chan time.Time
		s.mu.Lock()
		state := c.state
		cause := c.cause
		failure := s.claims.failure
		if state == claimGranted && s.claims.hasWhole && failure == nil {
			if s.checkValidityLocked() {
				if !s.client.heldLocks.add() {
					s.mu.Unlock()
					return nil, closedError("the client")
				}
				c.hold = s.newHoldLocked(s.client.workCtx, request.guard(c.token))
				s.mu.Unlock()
				return &Lock{hold: c.hold, claim: c}, nil
			}
			// The session may have expired since the grant, and somebody else may have the lock.
			becameValid = s.becameValid.wait()
		}
		s.mu.Unlock()

		switch {
		case s.ctx.Err() != nil:
			return nil, nil
		case state == claimGone && cause == CauseRevoked:
			return nil, notHeld(request.guard(0).subject(), cause)
		case state == claimGone:
			return nil, nil
		case failure != nil:
			return nil, failure
		case state == claimWaiting && request.hasWait:
			if !time.Now().Before(waitEnd) {
				return nil, rejection(codeTaken, "%s is still taken after %v", request.guard(0).subject(), request.wait)
			}
			waitOver = time.After(time.Until(waitEnd))
		}
		if err := s.client.interruption(ctx, nil); err != nil {
			return nil, err
		}
		select {
		case <-c.changed:
		case <-becameValid:
		case <-waitOver:
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
}
