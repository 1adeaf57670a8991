package oarlock

// The files fallback*.go have the code for clusters below release level 6, whose members lack the calls for queues, registrations,
// jobs, departures and leaders. The client chooses by the level in earlier responses, and never by trying a write: after one
// attempt without an answer and one refusal, it could neither fall back nor go on.

import (
	"context"
	"strings"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

func (e *clusterEpoch) noteLevel(header *pb.Header) {
	if header.GetReleaseLevel() >= 6 && !e.hasLevel6.Load() {
		e.hasLevel6.Store(true)
	}
}

// needsFallback reports whether the cluster may be below level 6. An epoch with a session has had a response.
func (e *clusterEpoch) needsFallback() bool { return !e.hasLevel6.Load() }

// needsFallback is like that of the epoch, but asks a member if none has responded yet.
func (c *Client) needsFallback(ctx context.Context) (bool, *Error) {
	if !c.epoch.Load().logTime.known() {
		// After other errors, the caller's own request tells best why it is refused.
		if err := c.listMembers(ctx, c.callDeadline(), 0); err != nil && (err.Kind == ErrNotProposed || err.loginFailed) {
			return false, err
		}
	}
	return c.epoch.Load().needsFallback(), nil
}

// retryAtLaggingMember makes the refusal of a call of level 6 temporary. The client has seen that level, so the member is behind.
func retryAtLaggingMember(method string, err *Error) *Error {
	if !err.hasCode(pb.ErrorCode_UNIMPLEMENTED) {
		return err
	}
	for _, name := range []string{"Queues/", "Registry/", "Jobs/", "Pools/Depart", "Locks/FollowLeader"} {
		if strings.HasPrefix(method, "/oarlock.v1."+name) {
			err.Kind = ErrNotProposed
		}
	}
	return err
}
