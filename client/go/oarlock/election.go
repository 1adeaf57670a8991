package oarlock

import (
	"context"
	"errors"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// The pauses before Lead campaigns again after a failure.
const (
	firstLeadPause = 500 * time.Millisecond
	maxLeadPause   = 30 * time.Second
)

// Leader describes the leader of an election. The zero value is a vacancy.
type Leader struct {
	// Value is the value with which the leader has campaigned, or which it has proclaimed since.
	Value string
	// Token is the fencing token of its lead.
	Token uint64
}

// Vacant reports whether the election has no leader.
func (l Leader) Vacant() bool { return l.Token == 0 }

// Campaign waits until the caller leads an election. Others can read the value, such as the leader's address; it has at
// most 4096 bytes. Release resigns. Otherwise it is like [Client.Lock].
//
// A leader that has lost the lead is no longer a candidate. Release the lead, and campaign again, or use [Client.Lead].
func (c *Client) Campaign(ctx context.Context, name, value string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, &lockRequest{name: name, kind: pb.ObjectKind_ELECTION, metadata: value}, opts)
}

// Lead campaigns in an election, and calls work each time the program becomes the leader. Others see the value of [WithMetadata],
// or else the host name and the process id.
//
// The context of work ends when the lead may be lost, when ctx ends, or when [Client.Shutdown] begins. In the last two cases, work
// may still write, with lead.Context(context.WithoutCancel(ctx)). Lead resigns only when work has returned, and then campaigns
// again: a second after nil, and otherwise after a pause that grows from 0.5 to 30 seconds while errors follow each other.
//
// Lead logs errors and continues, also through outages and refused logins. It returns nil after the end of ctx or a Shutdown. It
// returns an error only for an invalid argument, after [Client.Close], or if a campaign with [WithWait] fails.
func (c *Client) Lead(ctx context.Context, name string, work func(ctx context.Context, lead *Lock) error, opts ...LockOption) error {
	if work == nil {
		return newError(ErrInvalid, "Lead needs a function for the work")
	}
	var settings lockRequest
	for _, apply := range opts {
		apply(&settings)
	}

	return c.runWorkCall(ctx, Guard{Kind: GuardElection, Name: name}.subject(), func(ctx context.Context) error {
		var backoff leadBackoff
		for ctx.Err() == nil {
			lead, err := c.Campaign(ctx, name, processDescription(), opts...)
			var failure *Error
			switch {
			case !errors.As(err, &failure):
				c.sleep(ctx, c.leadOnce(ctx, lead, work, &backoff))
			case ctx.Err() != nil || c.workCtx.Err() != nil:
				return nil
			case failure.Kind == ErrNotHeld:
				// An operator has revoked the claim before the work began.
			case settings.hasWait || c.ctx.Err() != nil || failure.isInvalidArgument():
				return err
			default:
				c.log().Warn("oarlock: cannot campaign; trying again", "name", name, "error", failure.Message)
				c.sleep(ctx, backoff.next())
			}
		}
		return nil
	})
}

// leadBackoff is the last pause after a failure of Lead, or zero.
type leadBackoff time.Duration

func (b *leadBackoff) next() time.Duration {
	pause := min(max(2*time.Duration(*b), firstLeadPause), maxLeadPause)
	*b = leadBackoff(pause)
	return pause
}

// leadOnce runs the work and resigns, also after a panic. It returns the pause before the next campaign.
func (c *Client) leadOnce(ctx context.Context, lead *Lock, work func(context.Context, *Lock) error, backoff *leadBackoff) time.Duration {
	defer lead.Release() // continues in the background after an error
	defer context.AfterFunc(ctx, lead.stop)()
	ctx = lead.Context(ctx)
	start := time.Now()
	err := work(ctx, lead)
	if isFailure(ctx, err) {
		c.log().Warn("oarlock: the leader's work has failed", "name", lead.Name(), "error", err)
	}

	_, loss := lead.check()
	isLost := loss != nil && loss.Cause != CauseReleased
	if isLost && c.ctx.Err() == nil {
		c.log().Warn("oarlock: the lead is lost", "name", lead.Name(), "cause", loss.Cause)
	}
	if isLost || err == nil || time.Since(start) > maxLeadPause {
		*backoff = 0
	}
	if err == nil && !isLost {
		return retryPause
	}
	return backoff.next()
}

// Leader returns the current leader of an election, which is [Leader.Vacant] if there is none.
func (c *Client) Leader(ctx context.Context, name string) (Leader, error) {
	leader, _, err := c.describeLeader(ctx, name)
	return leader, err.orNil()
}

// describeLeader returns the leader, and a revision at which that was true. The revision is zero if the election does not exist.
func (c *Client) describeLeader(ctx context.Context, name string) (Leader, uint64, *Error) {
	request := &pb.DescribeObjectRequest{Name: []byte(name), Options: new(pb.ReadOptions)}
	response := new(pb.ObjectAnswer)
	if err := c.read(ctx, pb.Locks_Describe_FullMethodName, request, request.Options, response); err != nil {
		if err.details.GetObject().GetReason() == pb.ObjectRefusal_NOBODY_HOLDS {
			return Leader{}, 0, nil
		}
		return Leader{}, 0, err
	}
	var leader Leader
	if holders := response.GetDescribed().GetHolders(); len(holders) > 0 {
		leader = Leader{Value: string(holders[0].GetMetadata()), Token: holders[0].GetState().GetHolding().GetToken()}
	}
	return leader, response.GetHeader().GetRevision(), nil
}

// Observe yields the current leader of an election, and then every change of the leader or its value, and every vacancy.
// It skips changes only if they were compacted before it could read them.
//
// It continues through outages. It ends with an error when the context ends, the client is closed, or the cluster refuses it.
func (c *Client) Observe(ctx context.Context, name string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		var last *Leader
		report := func(leader Leader) bool {
			if last != nil && *last == leader {
				return true
			}
			last = &leader
			return yield(leader, nil)
		}
		for {
			err := c.observeFromNow(ctx, name, report)
			if err == errStopStream {
				return
			}
			if !err.temporary() && err.Code != codeCompacted {
				yield(Leader{}, err)
				return
			}
		}
	}
}

// observeFromNow reports the leaders until an error, which is errStopStream if report has returned false.
func (c *Client) observeFromNow(ctx context.Context, name string, report func(Leader) bool) *Error {
	if needsFallback, err := c.needsFallback(ctx); err != nil {
		return err
	} else if needsFallback {
		return c.observeByWatch(ctx, name, report)
	}

	var last *pb.Header
	return stream[pb.LeaderStates]{
		method:  pb.Leaders_FollowLeader_FullMethodName,
		silence: heartbeatSilence,
		admit:   c.epoch.Load().admitOnly,
		request: func() proto.Message { return &pb.FollowLeaderRequest{Name: []byte(name), After: last.GetRevision()} },
		handle: func(message *pb.LeaderStates) *Error {
			if last != nil && last.GetClusterId() != message.GetHeader().GetClusterId() {
				// A failover may have lost the last changes, so the stream must begin with the present leader.
				return newEpochError()
			}
			for _, state := range message.GetLeaders() {
				if !report(Leader{Value: string(state.GetValue()), Token: state.GetToken()}) {
					return errStopStream
				}
			}
			last = message.GetHeader()
			return nil
		},
	}.follow(ctx, c)
}
