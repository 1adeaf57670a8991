package oarlock

import (
	"context"
	"errors"
	"sync"
	"time"
)

// ShutdownTimeout is the usual limit for [Client.Shutdown]. It is below the 30 seconds after which Kubernetes kills a pod.
const ShutdownTimeout = 25 * time.Second

// errShuttingDown is the cause with which Shutdown ends a wait for new work.
var errShuttingDown = errors.New("oarlock: the client is shutting down")

// Shutdown closes the client gracefully, within the time of the context. Give that [ShutdownTimeout] or another limit:
// without one, an outage can keep Shutdown waiting for as long as it lasts.
//
//  1. It ends [Client.Ready], and sets all registrations to draining. Calls that ask or wait for a lock, a lead, an item or a run fail
//     with [ErrClosed]. Only running work can still get a lock, with a context that is derived from its hold's.
//  2. It asks all work to stop: it closes the Stopping channel of each hold, and ends the calls of [Client.Lead] and [Client.JoinPool]
//     as if their contexts had ended. A shard stops when its next owner is ready, or when half of the time has passed.
//  3. It waits for those calls and for [Client.Once], and until the program has ended every [Lock] and [QueueItem], also lost ones.
//  4. It closes the client and its session, like [Client.Close].
//
// Until the last step, holds stay valid, and work can save its state. If the context ends first, Shutdown ends all holds, closes
// the client, and returns an error that matches the context's. Others then take over only when the session has expired.
func (c *Client) Shutdown(ctx context.Context) error {
	c.stopWork()
	if deadline, ok := ctx.Deadline(); ok {
		defer time.AfterFunc(time.Until(deadline)/2, c.stopHandOver).Stop()
	}

	// The calls come first, because they may still take locks.
	isIdle := c.awaitDrained(ctx, c.workCalls.drain()) && c.awaitDrained(ctx, c.heldLocks.drain())
	// If another call is closing the client, that one decides about the session.
	if isIdle || c.ctx.Err() != nil {
		return c.close(ctx, func(s *session) *Error { return s.closeAtCluster(ctx) }).orNil()
	}
	err := sessionLeftOpen("work is still running, or a lock is not released", ctx.Err())
	c.close(ctx, func(*session) *Error { return err })
	return err
}

// awaitDrained reports false if the context or the client ends first.
func (c *Client) awaitDrained(ctx context.Context, drained <-chan struct{}) bool {
	select {
	case <-drained:
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	return isClosed(drained)
}

// Close ends all calls, holds and iterators at once. Later calls fail with [ErrClosed]. When the functions of [Client.Lead],
// [Client.JoinPool] and [Client.Once] have returned, it closes the session. The cluster then releases the client's locks, items and
// shards, and deletes its ephemeral keys. Close does not wait for work on items or under other locks, so a service should end with
// [Client.Shutdown].
//
// Close waits for those functions, and then for the cluster, each at most for the shorter of the two timeouts in [Config]. After
// an error the session expires by itself. Close may be called more than once, and after Shutdown.
func (c *Client) Close() error {
	return c.close(context.Background(), func(s *session) *Error {
		select {
		case <-c.workCalls.drain():
			return s.closeAtCluster(context.Background())
		case <-time.After(min(c.config.Timeout, s.timeout)):
			return sessionLeftOpen("a function of Lead, JoinPool or Once is still running", nil)
		}
	}).orNil()
}

// close closes the client, and calls closeSession if it has a session. Later callers wait for the result of the first.
func (c *Client) close(ctx context.Context, closeSession func(*session) *Error) *Error {
	// Under the mutex, a session that is being opened is either seen here, or never used.
	c.mu.Lock()
	isFirst := c.ctx.Err() == nil
	c.cancel()
	s := c.session.Load()
	c.mu.Unlock()
	if !isFirst {
		select {
		case <-c.closed:
		case <-ctx.Done():
		}
		if !isClosed(c.closed) {
			return contextError(ctx, nil).continuing()
		}
		return c.closeFailure
	}
	defer close(c.closed)
	c.hooks.sessionChanged(SessionClosed)

	// The program hears of the loss before the cluster can grant its locks to others.
	wasAlive := s != nil && s.end(CauseClosed)
	c.members.closeCalls()
	if wasAlive {
		c.closeFailure = closeSession(s)
	}

	c.cancelTransport()
	c.members.close()
	c.mu.Lock()
	c.stopped = true
	c.mu.Unlock()
	c.goroutines.Wait()
	return c.closeFailure
}

func sessionLeftOpen(reason string, interrupted error) *Error {
	return &Error{Kind: ErrUnknown, Message: "cannot close the session, which will expire instead: " + reason, interrupted: interrupted}
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}

// untilShutdown returns the context for a wait for new work. A call that Shutdown interrupts by it fails with ErrClosed.
func (c *Client) untilShutdown(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	if c.workCtx.Err() != nil {
		cancel(errShuttingDown)
	}
	stop := context.AfterFunc(c.workCtx, func() { cancel(errShuttingDown) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// runWorkCall runs a call of Lead or JoinPool, with a context that also ends when Shutdown begins. Health reports its error until
// the next call with the same subject.
func (c *Client) runWorkCall(ctx context.Context, subject string, call func(context.Context) error) error {
	if c.workCtx.Err() != nil || !c.workCalls.add() {
		return closedError("the client")
	}
	defer c.workCalls.done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.workCtx, cancel)()

	c.noteWorkEnd(subject, nil)
	err := call(ctx)
	if ctx.Err() == nil && !errors.Is(err, ErrTaken) {
		c.noteWorkEnd(subject, err)
	}
	return err
}

// cleanUp runs f in the background, and makes Shutdown wait for it. The caller must be counted in heldLocks.
func (c *Client) cleanUp(f func()) {
	c.heldLocks.add()
	c.spawnOrRun(func() {
		defer c.heldLocks.done()
		f()
	})
}

// workCounter counts running work. Once somebody has seen the end of all work, it admits no more.
type workCounter struct {
	mu      sync.Mutex
	count   int
	drained chan struct{} // nil before drain
}

// add reports false if no further work may begin.
func (w *workCounter) add() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.drained != nil && w.count == 0 {
		return false
	}
	w.count++
	return true
}

func (w *workCounter) done() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count--
	if w.count == 0 && w.drained != nil {
		close(w.drained)
	}
}

func (w *workCounter) isRunning() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.count > 0
}

// drain returns a channel that is closed when all work has ended.
func (w *workCounter) drain() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.drained == nil {
		w.drained = make(chan struct{})
		if w.count == 0 {
			close(w.drained)
		}
	}
	return w.drained
}
