package oarlock

// The files fallback*.go have the code for clusters below release level 6, whose members lack the calls for queues, registrations,
// jobs, departures and leaders. The client asks for the level, and never tries a write instead: after one attempt without an answer
// and one refusal, it could neither fall back nor go on.

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// levelCheckInterval is the time for which a level below 6 is taken to be current.
const levelCheckInterval = 5 * time.Second

// knownLevel is the client's knowledge of the release level, which never falls within an epoch.
type knownLevel struct {
	hasLevel6 atomic.Bool
	nextCheck atomic.Int64 // on the clock of bootTime
}

// needsFallback reports whether the cluster may be below level 6.
func (c *Client) needsFallback(ctx context.Context) (bool, *Error) {
	level := &c.epoch.Load().level
	if level.hasLevel6.Load() || bootTime() < time.Duration(level.nextCheck.Load()) {
		return !level.hasLevel6.Load(), nil
	}

	response := new(pb.GetFeaturesResponse)
	ask := &call{method: pb.Features_Get_FullMethodName, request: new(pb.GetFeaturesRequest), response: response, deadline: c.callDeadline()}
	if err := c.invoke(ctx, ask); err != nil {
		return false, err
	}
	level = &ask.answeredIn.level
	if response.GetReleaseLevel() >= 6 {
		level.hasLevel6.Store(true)
	}
	level.nextCheck.Store(int64(bootTime() + levelCheckInterval))
	return !level.hasLevel6.Load(), nil
}

// isAnswerOfOldMember reports whether a member has shown its level by not knowing the question. The empty response means level 0.
func isAnswerOfOldMember(method string, err *Error) bool {
	return method == pb.Features_Get_FullMethodName && (err.oldRelease || err.hasCode(pb.ErrorCode_UNIMPLEMENTED))
}

// retryAtLaggingMember makes the refusal of a call of level 6 temporary. The client has seen that level, so the member is behind.
func retryAtLaggingMember(method string, err *Error) *Error {
	if !err.hasCode(pb.ErrorCode_UNIMPLEMENTED) {
		return err
	}
	for _, name := range []string{"Queues/", "Registry/", "Jobs/", "Departures/", "Leaders/"} {
		if strings.HasPrefix(method, "/oarlock.v1."+name) {
			err.Kind = ErrNotProposed
		}
	}
	return err
}
