package oarlock

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// validityCheckInterval limits the sleep of the goroutine that reports the end of validity. Go's timers stand still while
// the machine sleeps, so it must look at the clock again soon after a resume.
const validityCheckInterval = 200 * time.Millisecond

// session is the session on which a client's holds and ephemeral keys depend.
//
// A session is valid while the cluster has promised that it does not expire. When validity ends, all holds are lost for
// good, but the session continues and may become valid again.
type session struct {
	client    *Client
	id        uint64
	secret    []byte
	clusterID uint64
	epoch     *clusterEpoch
	timeout   time.Duration

	// ctx ends with the session.
	ctx    context.Context
	cancel context.CancelFunc
	// validUntil is the end of validity on the clock of bootTime, or zero. It changes only under mu.
	validUntil atomic.Int64
	// notDueBefore delays the next regular keep-alive after an extra one has succeeded. It is on the same clock.
	notDueBefore atomic.Int64

	// mu is never held during a call or while the program's code runs.
	mu          sync.Mutex
	endCause    string // empty while the session continues
	holds       map[*hold]struct{}
	becameValid signal
	claims      claimTable
}

// currentSession returns the client's session, and opens one if there is none.
func (c *Client) currentSession(ctx context.Context) (*session, *Error) {
	if s := c.session.Load(); s != nil && s.ctx.Err() == nil {
		return s, nil
	}
	if !c.takeSlot(ctx, c.opening, time.Time{}) {
		return nil, c.interruption(ctx, nil)
	}
	defer func() { <-c.opening }()
	if s := c.session.Load(); s != nil && s.ctx.Err() == nil {
		return s, nil
	}

	for {
		s, err := c.openSession(ctx, &pb.OpenSessionRequest{TimeoutMs: uint64(c.config.SessionTimeout.Milliseconds())})
		if err != nil {
			return nil, err
		}
		if c.useSession(s) {
			return s, nil
		}
		s.cancel()
		if c.ctx.Err() != nil {
			return nil, closedError("the client")
		}
	}
}

// openSession opens a session that nothing keeps alive yet. The caller must end it.
func (c *Client) openSession(ctx context.Context, request *pb.OpenSessionRequest) (*session, *Error) {
	// An attempt whose response is lost leaves an empty session behind, which expires.
	response := new(pb.OpenSessionResponse)
	open := &call{method: pb.Sessions_Open_FullMethodName, request: request, response: response, deadline: c.callDeadline()}
	if err := c.invoke(ctx, open); err != nil {
		return nil, err
	}
	s := newSession(c, response)
	s.epoch = open.answeredIn
	return s, nil
}

// useSession makes a session the client's, unless the client is closed or has left the session's cluster.
func (c *Client) useSession(s *session) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil || s.epoch != c.epoch.Load() {
		return false
	}
	c.session.Store(s)
	c.goroutines.Go(s.keepAlive)
	c.goroutines.Go(s.watchValidity)
	return true
}

// awaitSession is like currentSession, but continues through outages.
func (c *Client) awaitSession(ctx context.Context) (*session, *Error) {
	var last *Error
	for {
		s, err := c.currentSession(ctx)
		switch {
		case err == nil:
			return s, nil
		case err.interrupted != nil && last != nil:
			return nil, c.interruption(ctx, last)
		case !err.temporary():
			return nil, err
		}
		c.warnOfRetry("oarlock: cannot open a session; trying again", "error", err.Message)
		last = err
	}
}

func newSession(c *Client, opened *pb.OpenSessionResponse) *session {
	s := &session{
		client:    c,
		id:        opened.GetSession(),
		secret:    opened.GetSecret(),
		clusterID: opened.GetHeader().GetClusterId(),
		timeout:   time.Duration(opened.GetTimeoutMs()) * time.Millisecond,
		holds:     map[*hold]struct{}{},
		claims:    claimTable{byNumber: map[uint64]*claim{}},
	}
	s.ctx, s.cancel = context.WithCancel(c.ctx)
	return s
}

// endIfGone ends the session if the response to one of its requests shows that it is over, and reports whether it did.
// Another cluster id means that another site has taken over, which may have lost grants. The session then expires there.
func (s *session) endIfGone(header *pb.Header, err *Error) bool {
	isUnknownThere := err != nil && (err.hasCode(pb.ErrorCode_SESSION_NOT_FOUND) || err.newEpoch)
	isOtherCluster := err == nil && header.GetClusterId() != 0 && header.GetClusterId() != s.clusterID
	if !isUnknownThere && !isOtherCluster {
		return false
	}
	s.expire()
	return true
}

func (s *session) expire() {
	if s.end(CauseExpired) {
		s.client.log().Warn("oarlock: the session has expired", "session", s.id)
	}
}

// report tells the hooks of a new state, if this is the client's own session.
func (s *session) report(state SessionState) {
	if s.client.session.Load() == s {
		s.client.hooks.sessionChanged(state)
	}
}

func (s *session) extendValidity(until time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A late response must not bridge a gap in which the program could have been told that its holds are lost.
	wasValid := s.checkValidityLocked()
	if s.endCause != "" || until <= bootTime() || int64(until) <= s.validUntil.Load() {
		return
	}
	s.validUntil.Store(int64(until))
	if !wasValid {
		s.becameValid.notify()
		s.report(SessionValid)
	}
}

// checkValidityLocked reports whether the session is valid now. If validity has ended, all holds are lost.
func (s *session) checkValidityLocked() bool {
	if bootTime() < time.Duration(s.validUntil.Load()) {
		return true
	}
	if s.validUntil.Load() != 0 {
		s.report(SessionUnconfirmed)
	}
	s.loseHoldsLocked(CauseUnconfirmed)
	return false
}

func (s *session) loseHoldsLocked(cause string) {
	for h := range s.holds {
		h.loseLocked(cause)
	}
	s.validUntil.Store(0)
}

// watchValidity reports the end of validity to the holds. It never waits for the network.
func (s *session) watchValidity() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		isValid := s.checkValidityLocked()
		becameValid := s.becameValid.wait()
		s.mu.Unlock()
		if !isValid {
			select {
			case <-becameValid:
			case <-s.ctx.Done():
			}
		}
		timer.Reset(min(time.Duration(s.validUntil.Load())-bootTime(), validityCheckInterval))
	}
}

// end loses all holds and stops the session's goroutines. It reports false if the session had ended before.
func (s *session) end(cause string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endCause != "" {
		return false
	}
	s.endCause = cause
	s.loseHoldsLocked(cause)
	s.report(SessionNone)
	s.cancel()
	return true
}

// closeAtCluster releases everything that the session has, without waiting for its expiry.
func (s *session) closeAtCluster(ctx context.Context) *Error {
	c := s.client
	err := c.invoke(ctx, &call{
		method:   pb.Sessions_Close_FullMethodName,
		request:  &pb.CloseSessionRequest{Session: s.id, Secret: s.secret},
		response: new(pb.CloseSessionResponse),
		deadline: time.Now().Add(min(c.config.Timeout, s.timeout)),
		control:  true,
		closing:  true,
		epoch:    s.epoch,
	})
	if err == nil || err.newEpoch || err.hasCode(pb.ErrorCode_SESSION_NOT_FOUND) {
		return nil
	}
	return sessionLeftOpen(err.Message, ctx.Err())
}
