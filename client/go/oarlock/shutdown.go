package oarlock

import (
	"context"
	"sync"
	"time"
)

// Shutdown closes the client gracefully, within the time of the context:
//
//  1. It stops all calls of [Client.Lead] and [Client.JoinPool] as if their contexts had ended, and waits for them.
//  2. It waits until the program has called Release on every [Lock], also on lost ones. It does not interrupt their holders, but
//     calls that would get a further lock fail with [ErrClosed].
//  3. It closes the client and its session, like [Client.Close].
//
// Until the last step, holds stay valid, and work can save its state. If the context ends first, Shutdown ends all holds, closes
// the client, and returns an error that matches the context's. Others then take over only when the session has expired.
func (c *Client) Shutdown(ctx context.Context) error {
	callsEnded := c.workCalls.drain()
	c.stopWork()
	isIdle := c.awaitDrained(ctx, callsEnded) && c.awaitDrained(ctx, c.heldLocks.drain())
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

// Close ends all calls, holds and iterators at once. Later calls fail with [ErrClosed]. When the functions of [Client.Lead] and
// [Client.JoinPool] have returned, it closes the session. The cluster then releases the client's locks and shards, and deletes its
// ephemeral keys. Close cannot see work under other locks, so stop that first, or use [Client.Shutdown].
//
// Close waits for those functions, and then for the cluster, each at most for the shorter of the two timeouts in [Config]. After
// an error the session expires by itself. Close may be called more than once, and after Shutdown.
func (c *Client) Close() error {
	return c.close(context.Background(), func(s *session) *Error {
		select {
		case <-c.workCalls.drain():
			return s.closeAtCluster(context.Background())
		case <-time.After(min(c.config.Timeout, s.timeout)):
			return sessionLeftOpen("a function of Lead or JoinPool is still running", nil)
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

// runWorkCall runs a call of Lead or JoinPool, with a context that also ends when Shutdown begins.
func (c *Client) runWorkCall(ctx context.Context, call func(context.Context) error) error {
	if !c.workCalls.add() {
		return closedError("the client")
	}
	defer c.workCalls.done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.workCtx, cancel)()
	return call(ctx)
}

// workCounter counts running work, and admits no more once somebody waits for its end.
type workCounter struct {
	mu      sync.Mutex
	count   int
	drained chan struct{} // nil before drain
}

// add reports false if no further work may begin.
func (w *workCounter) add() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.drained != nil {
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
