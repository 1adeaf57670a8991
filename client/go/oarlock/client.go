package oarlock

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Client is a client of one Oarlock cluster. It is safe for concurrent use, and a program needs only one.
type Client struct {
	config    Config
	members   *memberSet
	login     *login // nil without credentials
	connector connector
	epoch     atomic.Pointer[clusterEpoch]
	hooks     hookRunner

	retryLog retryLog

	hasDefaultTimeout   bool
	hasInheritedCluster bool
	// pausedAt is the time since processStart at which a call was last refused because of a pause.
	pausedAt atomic.Int64

	// ctx ends when Close begins. transportCtx ends when Close has ended the session, which may need a login.
	ctx             context.Context
	cancel          context.CancelFunc
	transportCtx    context.Context
	cancelTransport context.CancelFunc
	startDiscovery  func()

	// workCtx ends when Shutdown begins.
	workCtx  context.Context
	stopWork context.CancelFunc
	// handOverCtx ends when Shutdown can wait no longer for the next owners of shards.
	handOverCtx  context.Context
	stopHandOver context.CancelFunc
	// workCalls counts the calls of Lead, JoinPool and Once. heldLocks counts the locks and items that are not released, and the
	// claims of items that are under way.
	workCalls, heldLocks workCounter
	closed               chan struct{}
	closeFailure         *Error // may be read when closed is closed

	readiness readiness
	// registrationID tells the client's registrations from those of other processes. recordSequence orders their records.
	registrationID uint64
	recordSequence atomic.Uint64

	session atomic.Pointer[session]
	// Semaphores for the call that opens a session, for calls that are being repeated, for requests for locks, and for
	// streams that are being opened.
	opening, retrying, acquiring, openingStreams chan struct{}

	mu          sync.Mutex
	stopped     bool // no further goroutine may start
	goroutines  sync.WaitGroup
	memberships map[membershipName]*membership
	ephemerals  map[string]*keyWriters
	views       map[*view]struct{}
	endedWork   map[string]error // the errors that have ended calls of Lead and JoinPool, by their subjects
}

// NewClient checks the settings and returns a client. It connects at the first call. Call [Client.Shutdown] or
// [Client.Close] to release its resources.
func NewClient(config Config) (*Client, error) {
	hasInheritedCluster := config.redirectInTest()
	hasDefaultTimeout := config.Timeout == 0
	if err := config.complete(); err != nil {
		return nil, newError(ErrInvalid, "%v", err)
	}
	c := &Client{
		config:         config,
		closed:         make(chan struct{}),
		opening:        make(chan struct{}, 1),
		retrying:       make(chan struct{}, maxRetryingCalls),
		acquiring:      make(chan struct{}, maxAcquiringCalls),
		openingStreams: make(chan struct{}, maxOpeningStreams),
		memberships:    map[membershipName]*membership{},
		ephemerals:     map[string]*keyWriters{},
		views:          map[*view]struct{}{},
		endedWork:      map[string]error{},
		registrationID: rand.Uint64() | 1,
	}
	c.hasDefaultTimeout = hasDefaultTimeout
	c.hasInheritedCluster = hasInheritedCluster
	var err error
	if c.members, err = newMemberSet(&c.config); err != nil {
		return nil, newError(ErrInvalid, "%v", err)
	}
	if c.login, err = newLogin(c); err != nil {
		return nil, newError(ErrInvalid, "%v", err)
	}
	c.hooks.Hooks = config.Hooks
	c.epoch.Store(new(clusterEpoch))
	c.connector.client = c
	c.connector.binding = clusterBinding{pinnedLineage: config.Lineage, givenCount: len(c.members.given)}
	c.transportCtx, c.cancelTransport = context.WithCancel(context.Background())
	c.ctx, c.cancel = context.WithCancel(c.transportCtx)
	c.workCtx, c.stopWork = context.WithCancel(context.Background())
	c.handOverCtx, c.stopHandOver = context.WithCancel(context.Background())
	c.startDiscovery = sync.OnceFunc(func() {
		c.spawn(c.connector.surveyInBackground)
		if !config.DisableDiscovery {
			c.spawn(c.discover)
		}
	})
	return c, nil
}

// spawn runs f in a goroutine for which Close waits, so f must not call the program's code. It reports false if the
// client is closed.
func (c *Client) spawn(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.stopped {
		c.goroutines.Go(f)
	}
	return !c.stopped
}

// spawnOrRun is like spawn, but calls f itself if the client is closed. f must return at once in that case.
func (c *Client) spawnOrRun(f func()) {
	if !c.spawn(f) {
		f()
	}
}

// interruption returns the error for a call whose client is closed or whose context has ended, and otherwise nil. last
// is the call's latest failure, if it had one.
func (c *Client) interruption(ctx context.Context, last *Error) *Error {
	if c.ctx.Err() != nil {
		return closedError("the client")
	}
	return contextError(ctx, last)
}

func contextError(ctx context.Context, last *Error) *Error {
	cause := ctx.Err()
	if cause == nil {
		return nil
	}
	if context.Cause(ctx) == errShuttingDown {
		return closedError("the client")
	}
	// The context of a hold ends with an error of this package.
	message := strings.TrimPrefix(context.Cause(ctx).Error(), "oarlock: ")
	err := &Error{Kind: ErrNotProposed, Message: message, interrupted: cause, previous: last}
	// Other causes stay out of errors.Is: they may be another call's error, which says nothing about this one.
	if loss, ok := context.Cause(ctx).(*Error); ok {
		err.Cause = loss.Cause
	}
	if last != nil {
		err.Message += " (last error: " + last.Message + ")"
	}
	return err
}

// sleep waits for the duration, and reports false if the context or the client ends first.
func (c *Client) sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return true
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	return false
}

func (c *Client) log() *slog.Logger { return c.config.logger() }

// signal wakes all goroutines that wait for a change. The mutex of its owner protects it.
type signal struct{ next chan struct{} }

// wait returns a channel that the next notify closes.
func (s *signal) wait() <-chan struct{} {
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

func (s *signal) notify() {
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
