package oarlock

import (
	"cmp"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// keepAliveResult is the outcome of one keep-alive.
type keepAliveResult struct {
	sent time.Duration // on the clock of bootTime
	took time.Duration
	err  *Error
}

// keepAlive renews the session's validity three times per timeout, until the session ends.
//
// A keep-alive that is slow is not cancelled when the next one goes to another member. Its response still counts, from the time
// when it was sent. Otherwise a client whose round trips take a sixth of the timeout would never have a valid session.
func (s *session) keepAlive() {
	results := make(chan keepAliveResult)
	var roundTrip time.Duration // of the last success
	for s.ctx.Err() == nil {
		s.sleepUntil(time.Duration(s.notDueBefore.Load()))
		l, err := s.client.linkFor(s.ctx, &call{epoch: s.epoch}, nil)
		sent := bootTime()
		result := keepAliveResult{sent: sent, err: err}
		if err == nil {
			s.startKeepAlive(l, sent, results)
			// If the whole cluster is slow, a failover for every keep-alive would only make it slower.
			result = s.awaitKeepAlive(sent, min(max(s.timeout/6, 2*roundTrip), s.timeout/3), results)
		}
		if s.ctx.Err() != nil {
			return
		}
		if result.err == nil {
			roundTrip = result.took
			s.sleepUntil(result.sent + s.timeout/3)
			continue
		}
		failed := bootTime()
		wait := s.timeout / 20
		switch {
		case result.err == errKeepAliveAgain:
		case result.err == errKeepAlivePaused || result.err.paused():
			// A lock that is granted after the pause is held back until the session is valid.
			wait = min(wait, pausedRetry)
		case l == nil:
			// The connector has its own pause, and logs the cause.
			wait = min(wait, firstFailoverPause)
		case result.err.isWrongCluster():
			s.client.failOver(s.ctx, l, result.err, time.Time{})
			wait = 0
		case result.err.temporary():
			s.client.failOver(s.ctx, l, result.err, time.Time{})
		default:
			s.client.warnOfRetry("oarlock: cannot keep the session alive", "session", s.id, "error", result.err.Message)
		}
		s.sleepUntil(failed + wait)
	}
}

// keepAliveOnArrival sends an extra keep-alive on the connection that the probe of a new link has opened. The regular ones must
// first open their own, which takes long when many clients move at once. They also handle all errors.
func (s *session) keepAliveOnArrival(l *link) {
	if s.ctx.Err() != nil || s.epoch != l.epoch || !l.tryUse() {
		return
	}
	defer s.client.members.done(l)

	response := new(pb.KeepAliveResponse)
	keepAlive := &call{method: pb.Sessions_KeepAlive_FullMethodName, request: &pb.KeepAliveRequest{Session: s.id}, response: response}
	sent := bootTime()
	err := keepAlive.attempt(s.ctx, l, s.client.login.current(), s.timeout)
	if err != nil || s.endIfGone(response.GetHeader(), nil) || response.GetValidForMs() == 0 {
		return
	}
	s.noteConfirmed(sent, response)
	s.notDueBefore.Store(int64(sent + s.timeout/3))
}

// errKeepAliveAgain is the result of a keep-alive that has confirmed nothing, although its member works.
var errKeepAliveAgain = newError(ErrNotProposed, "the keep-alive must be repeated")

// errKeepAlivePaused is the result of a keep-alive that a working member of release 0.4.0 has refused because of the pause.
var errKeepAlivePaused = newError(ErrNotProposed, "the cluster is paused")

// startKeepAlive sends a keep-alive in the background, and then gives the link back.
func (s *session) startKeepAlive(l *link, sent time.Duration, results chan<- keepAliveResult) {
	s.client.spawn(func() {
		err := s.sendKeepAlive(l, sent)
		s.client.members.done(l)
		select {
		case results <- keepAliveResult{sent: sent, took: bootTime() - sent, err: err}:
		case <-s.ctx.Done():
		}
	})
}

// awaitKeepAlive returns the result of the keep-alive that was sent last, or the success of an earlier one.
func (s *session) awaitKeepAlive(sent, limit time.Duration, results <-chan keepAliveResult) keepAliveResult {
	timeout := time.After(limit)
	for {
		select {
		case result := <-results:
			if result.sent == sent || result.err == nil {
				return result
			}
		case <-timeout:
			return keepAliveResult{sent: sent, err: newError(ErrNotProposed, "no answer to a keep-alive within %v", limit)}
		case <-s.ctx.Done():
			return keepAliveResult{sent: sent, err: contextError(s.ctx, nil)}
		}
	}
}

// sendKeepAlive makes one attempt. sent must have been read before.
func (s *session) sendKeepAlive(l *link, sent time.Duration) *Error {
	c := s.client
	token := c.login.current()
	response := new(pb.KeepAliveResponse)
	request := &pb.KeepAliveRequest{Session: s.id}
	keepAlive := &call{method: pb.Sessions_KeepAlive_FullMethodName, request: request, response: response, control: true}
	err := keepAlive.attempt(s.ctx, l, token, s.timeout)
	switch {
	case s.endIfGone(response.GetHeader(), err):
		return errKeepAliveAgain
	case err == nil && response.GetValidForMs() == 0:
		// The cluster promises nothing during the pause after a failover.
		return errKeepAliveAgain
	case err == nil:
		s.noteConfirmed(sent, response)
		s.warnOfUnreleasedClaims()
	case err.hasOldMessage("no promise during the pause after a failover"):
		// That release says so even if it is cut off, and would miss the end of the pause. This read needs a leader.
		probe := &call{method: pb.Cluster_ListMembers_FullMethodName, request: new(pb.ListMembersRequest), response: new(pb.ListMembersResponse), control: true}
		return cmp.Or(probe.attempt(s.ctx, l, token, s.timeout), errKeepAlivePaused)
	case err.details.GetNeedsLogin() && token != nil:
		if failed := c.login.renew(s.ctx, token, time.Now().Add(s.timeout)); failed != nil {
			return failed
		}
		return errKeepAliveAgain
	}
	return err
}

// noteConfirmed extends the validity. It counts from before the request, because the response may have been delayed.
func (s *session) noteConfirmed(sent time.Duration, response *pb.KeepAliveResponse) {
	s.extendValidity(sent + time.Duration(response.GetValidForMs())*time.Millisecond)
}

// sleepUntil waits until a time on the clock of bootTime, or until the session ends.
func (s *session) sleepUntil(end time.Duration) {
	for left := end - bootTime(); left > 0; left = end - bootTime() {
		if !s.client.sleep(s.ctx, min(left, time.Second)) {
			return
		}
	}
}
