package oarlock

import (
	"strings"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// claimState is the state of a claim at the cluster, as far as the client knows.
type claimState int

const (
	claimUnreported claimState = iota // neither a response nor the stream has reported it
	claimWaiting
	claimGranted
	claimGone
)

// claim is one request for a lock or a lead. The session's mutex protects all but its name and number.
type claim struct {
	name   []byte
	number uint64

	state    claimState
	token    uint64 // for claimGranted
	cause    string // for claimGone
	revision uint64 // of the report from which the state comes
	changed  chan struct{}

	hold *hold // set when the program has got the grant
	// wasLost is true if the hold was already lost at the previous keep-alive.
	wasLost bool
	// unwanted is true once the program does not want the claim. It never becomes false again.
	unwanted bool
	removing bool   // a goroutine is releasing or cancelling it
	removed  uint64 // the revision at which that succeeded, or zero
}

func (c *claim) isLive() bool { return c.state == claimWaiting || c.state == claimGranted }

// claimTable has the claims of a session. The session's mutex protects it.
//
// One invariant handles all races: the client removes every claim that the stream reports and the program does not want.
// A claim that is not in the table is not wanted. So a request that arrives after its caller gave up needs no special case.
type claimTable struct {
	byNumber   map[uint64]*claim
	lastNumber uint64
	isFollowed bool // the stream was started

	revision      uint64 // of the stream's latest message
	wholeRevision uint64 // of its latest message with all claims
	hasWhole      bool
	// failure is the lasting error with which the stream has ended, until it works again.
	failure *Error
}

// addClaim enters a new claim in the table. That must happen before its request is sent.
func (s *session) addClaim(name []byte) *claim {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.claims.isFollowed {
		s.claims.isFollowed = true
		s.client.spawn(s.followClaims)
	}
	s.claims.lastNumber++
	c := &claim{name: name, number: s.claims.lastNumber, changed: make(chan struct{}, 1)}
	s.claims.byNumber[c.number] = c
	return c
}

// followClaims keeps the table current until the session ends.
func (s *session) followClaims() {
	claims := stream[pb.ClaimStates]{
		method:  pb.Locks_FollowSession_FullMethodName,
		silence: heartbeatSilence,
		urgent:  true,
		request: func() proto.Message { return &pb.FollowSessionRequest{Session: s.id, Secret: s.secret} },
		handle: func(message *pb.ClaimStates) *Error {
			if s.endIfGone(message.GetHeader(), nil) {
				return errStopStream
			}
			s.applyClaimStates(message)
			return nil
		},
	}
	for {
		err := claims.follow(s.ctx, s.client)
		if s.ctx.Err() != nil || s.endIfGone(nil, err) {
			return
		}
		s.mu.Lock()
		s.claims.failure = err
		s.wakeClaimsLocked()
		s.mu.Unlock()
		s.client.warnOfRetry("oarlock: cannot follow the session's locks", "session", s.id, "error", err.Message)
		s.client.sleep(s.ctx, retryPause)
	}
}

func (s *session) applyClaimStates(message *pb.ClaimStates) {
	if !message.GetWhole() && len(message.GetClaims()) == 0 {
		return // a heartbeat
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	table := &s.claims
	revision := message.GetHeader().GetRevision()
	table.revision = revision

	for _, report := range message.GetClaims() {
		c := table.byNumber[report.GetRequest()]
		if c == nil {
			c = &claim{name: report.GetName(), number: report.GetRequest(), unwanted: true}
			table.byNumber[c.number] = c
		}
		switch state := report.GetState().(type) {
		case *pb.ClaimState_Waiting:
			// One write queues and grants a candidate that preempts, and its response may have come first. Among
			// changes, only a loss ends a grant.
			if c.state != claimGranted || message.GetWhole() {
				c.update(revision, claimWaiting, 0, "")
			}
		case *pb.ClaimState_Token:
			c.update(revision, claimGranted, state.Token, "")
		case *pb.ClaimState_Lost:
			c.update(revision, claimGone, 0, strings.ToLower(state.Lost.String()))
		}
	}
	if message.GetWhole() {
		s.applyWholeLocked(message)
	}
	// A claim may occur several times, and only its last state says what is left to do.
	for _, report := range message.GetClaims() {
		if c := table.byNumber[report.GetRequest()]; c != nil {
			s.settleLocked(c)
		}
	}
}

// applyWholeLocked ends the claims that a message with all claims lacks.
func (s *session) applyWholeLocked(message *pb.ClaimStates) {
	table := &s.claims
	present := make(map[uint64]bool, len(message.GetClaims()))
	for _, report := range message.GetClaims() {
		present[report.GetRequest()] = true
	}
	for _, c := range table.byNumber {
		if present[c.number] {
			continue
		}
		// An unreported claim may still be on its way. noteResponse judges it.
		if c.isLive() {
			c.update(table.revision, claimGone, 0, CauseUnobserved)
		}
		s.settleLocked(c)
	}
	table.wholeRevision = table.revision
	table.hasWhole = true
	table.failure = nil
	s.wakeClaimsLocked()
}

// noteResponse records the response to the claim's Acquire.
func (s *session) noteResponse(c *claim, result *pb.ObjectResult) {
	// Token and ticket are the revisions of the write, also if the response is a repeated one.
	state := claimWaiting
	revision := result.GetQueued().GetTicket()
	token := result.GetGranted().GetToken()
	if token != 0 {
		state = claimGranted
		revision = token
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.revision >= revision:
		// The stream was faster, and may already know what happened afterwards.
	case s.claims.wholeRevision >= revision:
		// A later message had all claims, and this one was not among them.
		c.update(s.claims.wholeRevision, claimGone, 0, CauseUnobserved)
	default:
		c.update(revision, state, token, "")
	}
}

// update records a report, unless a later one is known. The caller has the session's mutex.
func (c *claim) update(revision uint64, state claimState, token uint64, cause string) {
	if revision < c.revision {
		return
	}
	c.revision = revision
	c.state = state
	c.token = token
	c.cause = cause
	if c.hold == nil {
		c.wake()
		return
	}
	if token == c.hold.guard.Token {
		return
	}
	// The grant that the program has is over. A former leader may be in the queue again, or even lead again.
	if state != claimGone {
		cause = CauseUnobserved
	}
	c.hold.loseLocked(cause)
	c.unwanted = true
}

func (c *claim) wake() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

func (s *session) wakeClaimsLocked() {
	for _, c := range s.claims.byNumber {
		c.wake()
	}
}

// settleLocked forgets an unwanted claim, or begins to remove it.
func (s *session) settleLocked(c *claim) {
	switch {
	case !c.unwanted || c.removing:
	case !c.isLive() || c.removed != 0 && s.claims.revision >= c.removed:
		// If the request of an unreported claim was executed, or will be, the stream reports a claim that the table lacks.
		delete(s.claims.byNumber, c.number)
	case c.removed != 0:
		// The stream may still report earlier states. The entry keeps them from causing another removal.
	case s.endCause == "":
		c.removing = true
		s.client.spawn(func() { s.removeInBackground(c) })
	}
}

// warnOfUnreleasedClaims runs after each keep-alive, and reports lost holds that the cluster still keeps for this session. The
// client must not release them, because their work may still run.
func (s *session) warnOfUnreleasedClaims() {
	warnings := map[string]string{}
	s.mu.Lock()
	for _, c := range s.claims.byNumber {
		if c.hold == nil || c.unwanted || c.hold.loss.Load() == nil {
			continue
		}
		if c.wasLost {
			warnings[string(c.name)] = "oarlock: a lost lock or lead blocks others until the program calls Release"
		}
		c.wasLost = true
	}
	for _, c := range s.claims.byNumber {
		if c.state == claimWaiting && !c.unwanted && warnings[string(c.name)] != "" {
			warnings[string(c.name)] = "oarlock: the program waits behind its own lost lock or lead; call Release on that first"
		}
	}
	s.mu.Unlock()
	for name, warning := range warnings {
		s.client.warnOfRetry(warning, "name", name)
	}
}

// abandon gives up a claim that the program has not got. Its request may have been executed, or may yet be.
func (s *session) abandon(c *claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.unwanted = true
	s.settleLocked(c)
}

// release ends the program's hold, and then removes its claim. After an error that continues in the background.
func (s *session) release(c *claim) *Error {
	s.mu.Lock()
	// If validity has run out, that is the cause.
	s.checkValidityLocked()
	c.hold.loseLocked(CauseReleased)
	isOver := c.unwanted || s.endCause != ""
	c.unwanted = true
	if isOver {
		s.mu.Unlock()
		return nil
	}
	c.removing = true
	s.mu.Unlock()

	err := s.remove(c)
	if err != nil {
		s.client.spawn(func() { s.removeInBackground(c) })
	}
	return err
}

func (s *session) removeInBackground(c *claim) {
	for err := s.remove(c); err != nil; err = s.remove(c) {
		if err.temporary() {
			continue
		}
		s.client.warnOfRetry("oarlock: cannot release a lock; trying again", "name", string(c.name), "error", err.Message)
		s.client.sleep(s.ctx, retryPause)
	}
}

// remove releases or cancels a claim, within the client's timeout. The caller has set c.removing, which stays set after
// an error.
func (s *session) remove(c *claim) *Error {
	deadline := s.client.callDeadline()
	s.mu.Lock()
	token := c.token
	s.mu.Unlock()
	for {
		response := new(pb.ObjectResponse)
		removal := s.removalCall(c, token)
		removal.deadline = deadline
		err := s.client.invokeWrite(s.ctx, removal, response)
		if s.ctx.Err() != nil || s.endIfGone(response.GetHeader(), err) {
			return nil
		}
		if err == nil {
			s.finishRemoval(c, response.GetHeader().GetRevision())
			return nil
		}
		refusal := err.details.GetObject()
		switch {
		case refusal.GetReason() == pb.ObjectRefusal_ALREADY_GRANTED:
			token = refusal.GetToken()
		case refusal.GetReason() == pb.ObjectRefusal_NOT_HELD:
			// A leader that was preempted is in the queue again.
			token = 0
		case refusal.GetReason() == pb.ObjectRefusal_NOT_WAITING:
			s.finishRemoval(c, 0)
			return nil
		default:
			return err
		}
	}
}

// removalCall returns a Release for a token, or a Cancel without one.
func (s *session) removalCall(c *claim, token uint64) *call {
	id := &pb.Claim{Session: s.id, Request: c.number}
	options := new(pb.WriteOptions)
	if token == 0 {
		request := &pb.CancelRequest{Name: c.name, Claim: id, Options: options}
		return &call{method: pb.Locks_Cancel_FullMethodName, request: request, write: options}
	}
	request := &pb.ReleaseRequest{Holds: []*pb.Held{{Name: c.name, Claim: id, Token: token}}, Options: options}
	return &call{method: pb.Locks_Release_FullMethodName, request: request, write: options}
}

// finishRemoval records that a claim was removed at a revision, or with revision zero, that it was gone already.
func (s *session) finishRemoval(c *claim, revision uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if revision == 0 {
		delete(s.claims.byNumber, c.number)
		return
	}
	c.removing = false
	c.removed = revision
	s.settleLocked(c)
}
