package oarlock

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Hold is the common part of a [Lock] and a [Shard]: something that the program has exclusively, until it is lost. A lost
// hold stays lost. All methods are safe for concurrent use, and none of them uses the network.
//
// The holds of this package also have the method Stopping; see [Lock.Stopping].
type Hold interface {
	Guarder
	// Check returns an error that matches [ErrNotHeld] if the hold is lost or may be lost.
	Check() error
	// Token is like Check, and also returns the fencing token.
	Token() (uint64, error)
	// ValidFor returns the time for which the hold cannot expire.
	ValidFor() time.Duration
	// Lost returns a channel that is closed when the hold ends.
	Lost() <-chan struct{}
	// Context returns a context that also ends when the hold ends.
	Context(parent context.Context) context.Context
}

var (
	_ Hold = (*Lock)(nil)
	_ Hold = (*Shard)(nil)
)

// hold implements Hold.
type hold struct {
	session *session
	guard   Guard
	lost    chan struct{}
	loss    atomic.Pointer[Error]
	// stopCtx ends when the holder should stop.
	stopCtx context.Context
	stop    context.CancelFunc

	mu       sync.Mutex // taken after the session's
	contexts map[*holdContext]context.CancelCauseFunc
}

// newHoldLocked returns a hold of the session, which must be valid. The end of stopCtx asks the holder to stop.
func (s *session) newHoldLocked(stopCtx context.Context, guard Guard) *hold {
	h := &hold{session: s, guard: guard, lost: make(chan struct{})}
	h.stopCtx, h.stop = context.WithCancel(stopCtx)
	s.holds[h] = struct{}{}
	return h
}

// Check returns an error that matches [ErrNotHeld] if the hold is lost or may be lost. It reads the clock, so it is right
// even in the first moment after a pause of the process.
func (h *hold) Check() error {
	_, err := h.check()
	return err.orNil()
}

// Token is like Check, and also returns the fencing token. Each later holder gets a higher token, so another store can
// refuse requests with a lower token than it has seen.
func (h *hold) Token() (uint64, error) {
	if _, err := h.check(); err != nil {
		return 0, err
	}
	return h.guard.Token, nil
}

// ValidFor returns the time for which the hold cannot expire, or zero if it is lost. An operator or a preempting candidate
// can take it away earlier.
func (h *hold) ValidFor() time.Duration {
	left, _ := h.check()
	return left
}

// Guard returns the fencing token with its scope, also after a loss.
func (h *hold) Guard() Guard { return h.guard }

func (h *hold) owner() *session { return h.session }

// Lost returns a channel that is closed when the hold is lost, may be lost, or is released. Check then says why.
func (h *hold) Lost() <-chan struct{} { return h.lost }

// Stopping returns a channel that is closed when the work should end: at [Client.Shutdown], when a shard must move, and after a
// loss. Until Lost is closed, too, the work may still finish and write.
func (h *hold) Stopping() <-chan struct{} { return h.stopCtx.Done() }

// Context returns a copy of parent that also ends when the hold is lost, may be lost, or is released. [context.Cause] then
// returns the error of Check. Its resources are freed when parent or the hold ends.
func (h *hold) Context(parent context.Context) context.Context {
	inner, cancel := context.WithCancelCause(parent)
	ctx := &holdContext{Context: inner, hold: h}
	h.mu.Lock()
	defer h.mu.Unlock()
	if loss := h.loss.Load(); loss != nil {
		cancel(loss)
		return ctx
	}
	if h.contexts == nil {
		h.contexts = map[*holdContext]context.CancelCauseFunc{}
	}
	h.contexts[ctx] = cancel
	context.AfterFunc(inner, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.contexts, ctx)
	})
	return ctx
}

func (h *hold) check() (time.Duration, *Error) {
	for {
		// The order matters. A session loses its holds before it becomes valid again, so a reader that sees the new
		// validity also sees the loss.
		validUntil := time.Duration(h.session.validUntil.Load())
		left := validUntil - bootTime()
		if loss := h.loss.Load(); loss != nil {
			return 0, loss
		}
		if left > 0 {
			return left, nil
		}
		h.session.mu.Lock()
		h.session.checkValidityLocked()
		h.session.mu.Unlock()
	}
}

// loseLocked ends the hold and its contexts, unless it has ended before. The caller has the session's mutex.
func (h *hold) loseLocked(cause string) {
	if h.loss.Load() != nil {
		return
	}
	loss := notHeld(h.guard.subject(), cause)
	delete(h.session.holds, h)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.loss.Store(loss)
	for _, cancel := range h.contexts {
		cancel(loss)
	}
	h.contexts = nil
	close(h.lost)
	h.stop()
}

// holdContext is the context of a hold. Its Err reads the clock, so it does not depend on a timer that may be late.
type holdContext struct {
	context.Context
	hold *hold
}

// holderKey is the key by which the context of a hold names the hold's client.
type holderKey struct{}

func (c *holdContext) Value(key any) any {
	if key == (holderKey{}) {
		return c.hold.session.client
	}
	return c.Context.Value(key)
}

func (c *holdContext) Err() error {
	if err := c.Context.Err(); err != nil {
		return err
	}
	if _, loss := c.hold.check(); loss != nil {
		// Another goroutine may be in the middle of ending the contexts.
		<-c.Done()
	}
	return c.Context.Err()
}
