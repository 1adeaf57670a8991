package oarlock

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// offlineSession returns a valid session whose client starts no goroutines, so that the test decides the order of all events.
func offlineSession(t *testing.T) *session {
	c, err := NewClient(Config{Endpoints: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	c.stopped = true
	t.Cleanup(func() { c.Close() })
	s := newSession(c, &pb.OpenSessionResponse{Header: &pb.Header{ClusterId: 1}, Session: 1, TimeoutMs: 1000})
	s.extendValidity(bootTime() + time.Hour)
	s.applyClaimStates(whole(1))
	return s
}

func changes(revision uint64, claims ...*pb.ClaimState) *pb.ClaimStates {
	return &pb.ClaimStates{Header: &pb.Header{Revision: revision}, Claims: claims}
}

func whole(revision uint64, claims ...*pb.ClaimState) *pb.ClaimStates {
	message := changes(revision, claims...)
	message.Whole = true
	return message
}

func granted(token uint64) *pb.ClaimState {
	return &pb.ClaimState{Request: 1, State: &pb.ClaimState_Token{Token: token}}
}

func waiting() *pb.ClaimState {
	return &pb.ClaimState{Request: 1, State: &pb.ClaimState_Waiting{Waiting: true}}
}

func lost(loss pb.ClaimState_Loss) *pb.ClaimState {
	return &pb.ClaimState{Request: 1, State: &pb.ClaimState_Lost{Lost: loss}}
}

func grantResponse(token uint64) *pb.ObjectResult {
	return &pb.ObjectResult{Result: &pb.ObjectResult_Granted_{Granted: &pb.ObjectResult_Granted{Token: token}}}
}

// takeGrant returns the lock if the claim can be handed to the program at once.
func takeGrant(s *session, c *claim) *Lock {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	lock, _ := s.awaitGrant(ctx, c, &lockRequest{name: "lock"}, time.Time{})
	return lock
}

func heldLock(t *testing.T) *Lock {
	s := offlineSession(t)
	c := s.addClaim(nil)
	s.noteResponse(c, grantResponse(5))
	return takeGrant(s, c)
}

func causeOf(err error) string {
	var failure *Error
	if errors.As(err, &failure) {
		return failure.Cause
	}
	return ""
}

func TestHighestRevisionCountsInEveryOrder(t *testing.T) {
	queued := &pb.ObjectResult{Result: &pb.ObjectResult_Queued_{Queued: &pb.ObjectResult_Queued{Ticket: 5}}}
	for name, test := range map[string]struct {
		response  *pb.ObjectResult
		stream    []*pb.ClaimStates
		isGranted bool
	}{
		"granted from the queue":    {queued, []*pb.ClaimStates{changes(5, waiting()), changes(7, granted(7))}, true},
		"whole from before":         {grantResponse(5), []*pb.ClaimStates{whole(4)}, true},
		"whole with the claim":      {queued, []*pb.ClaimStates{whole(9, granted(7))}, true},
		"whole without the claim":   {grantResponse(5), []*pb.ClaimStates{whole(9)}, false},
		"reported and then missing": {grantResponse(5), []*pb.ClaimStates{changes(5, granted(5)), whole(9)}, false},
		"revoked":                   {grantResponse(5), []*pb.ClaimStates{changes(6, granted(5), lost(pb.ClaimState_REVOKED))}, false},
		"preempted":                 {grantResponse(5), []*pb.ClaimStates{changes(6, lost(pb.ClaimState_PREEMPTED), waiting())}, false},
	} {
		for position := range len(test.stream) + 1 {
			s := offlineSession(t)
			c := s.addClaim(nil)
			for _, message := range test.stream[:position] {
				s.applyClaimStates(message)
			}
			s.noteResponse(c, test.response)
			for _, message := range test.stream[position:] {
				s.applyClaimStates(message)
			}
			if isGranted := takeGrant(s, c) != nil; isGranted != test.isGranted {
				t.Errorf("%s, with the response after %d messages: granted is %v", name, position, isGranted)
			}
		}
	}
}

func TestStreamEndsHold(t *testing.T) {
	for name, test := range map[string]struct {
		message     *pb.ClaimStates
		cause       string
		mustBeFreed bool
	}{
		"same token":     {whole(9, granted(5)), "", false},
		"won by preempt": {changes(5, waiting(), granted(5)), "", false},
		"older message":  {whole(4), "", false},
		"missing":        {whole(9), CauseUnobserved, false},
		"other token":    {whole(9, granted(8)), CauseUnobserved, true},
		"revoked":        {changes(9, lost(pb.ClaimState_REVOKED)), CauseRevoked, false},
		"handed off":     {changes(9, lost(pb.ClaimState_HANDED_OFF), waiting()), CauseHandedOff, true},
		"leading again":  {changes(9, lost(pb.ClaimState_PREEMPTED), waiting(), granted(9)), CausePreempted, true},
		"waiting, whole": {whole(9, waiting()), CauseUnobserved, true},
	} {
		lock := heldLock(t)
		ctx := lock.Context(t.Context())
		lock.session.applyClaimStates(test.message)
		if cause := causeOf(lock.Check()); cause != test.cause || causeOf(context.Cause(ctx)) != cause {
			t.Errorf("%s: the cause is %q, and the context has %v", name, cause, context.Cause(ctx))
		}
		if lock.claim.removing != test.mustBeFreed {
			t.Errorf("%s: removing is %v", name, lock.claim.removing)
		}
	}
}

func TestClaimThatTheTableLacksIsRemoved(t *testing.T) {
	s := offlineSession(t)
	s.applyClaimStates(changes(5, granted(5)))
	c := s.claims.byNumber[1]
	if c == nil || !c.removing {
		t.Fatalf("the claim is %+v", c)
	}
	s.finishRemoval(c, 7)
	s.applyClaimStates(whole(6, granted(5)))
	if c.removing || s.claims.byNumber[1] != c {
		t.Error("a report from before the release causes another release")
	}
	s.applyClaimStates(changes(7, lost(pb.ClaimState_RELEASED)))
	if len(s.claims.byNumber) != 0 {
		t.Error("the claim stays in the table")
	}
}

// No timer runs in these tests, as in the first moment after the machine has slept.
func TestEndOfValidityIsFinal(t *testing.T) {
	for name, notice := range map[string]func(*Lock, context.Context) bool{
		"Check":           func(lock *Lock, _ context.Context) bool { return lock.Check() != nil },
		"ValidFor":        func(lock *Lock, _ context.Context) bool { return lock.ValidFor() == 0 },
		"Context":         func(_ *Lock, ctx context.Context) bool { return ctx.Err() != nil },
		"late keep-alive": func(*Lock, context.Context) bool { return true },
	} {
		lock := heldLock(t)
		ctx := lock.Context(t.Context())
		lock.session.validUntil.Store(int64(bootTime()))
		if !notice(lock, ctx) {
			t.Errorf("%s does not read the clock", name)
		}
		lock.session.extendValidity(bootTime() + time.Hour)
		if causeOf(lock.Check()) != CauseUnconfirmed || lock.claim.unwanted {
			t.Errorf("%s: Check returns %v, and unwanted is %v", name, lock.Check(), lock.claim.unwanted)
		}
	}
}

func TestNoGrantWithoutValidity(t *testing.T) {
	s := offlineSession(t)
	c := s.addClaim(nil)
	s.noteResponse(c, grantResponse(5))
	s.validUntil.Store(int64(bootTime()))
	s.extendValidity(bootTime() - time.Millisecond)
	if takeGrant(s, c) != nil {
		t.Error("the grant was delivered")
	}
	s.extendValidity(bootTime() + time.Hour)
	if takeGrant(s, c) == nil {
		t.Error("the grant was not delivered when the session was valid again")
	}
}

func TestHoldForgetsContextsThatHaveEnded(t *testing.T) {
	lock := heldLock(t)
	parent, cancel := context.WithCancel(t.Context())
	lock.Context(parent)
	cancel()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		lock.mu.Lock()
		count := len(lock.contexts)
		lock.mu.Unlock()
		if count == 0 {
			return
		}
	}
	t.Error("the hold keeps the context")
}
