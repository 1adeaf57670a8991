package oarlock

import (
	"context"
	"errors"
	"iter"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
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
// The context of work ends when the lead may be lost, when ctx ends, or when [Client.Shutdown] begins. Lead resigns only when work
// has returned, and then campaigns again. If work returns before its context has ended, its error is logged, and the next
// campaign begins a second later.
//
// Lead continues through outages, unless [WithWait] limits each campaign. It returns nil after the end of ctx or a Shutdown, and
// an error if the cluster refuses the candidate or the client is closed.
func (c *Client) Lead(ctx context.Context, name string, work func(ctx context.Context, lead *Lock) error, opts ...LockOption) error {
	if work == nil {
		return newError(ErrInvalid, "Lead needs a function for the work")
	}
	return c.runWorkCall(ctx, func(ctx context.Context) error {
		for ctx.Err() == nil {
			lead, err := c.Campaign(ctx, name, processDescription(), opts...)
			switch {
			case err == nil:
				if wasStopped := c.leadOnce(ctx, lead, work); !wasStopped {
					c.sleep(ctx, retryPause)
				}
			case errors.Is(err, ErrNotHeld):
				// An operator has revoked the claim before the work began.
			case ctx.Err() == nil:
				return err
			}
		}
		return nil
	})
}

// leadOnce runs the work and resigns, also after a panic. It reports whether the work's context had ended.
func (c *Client) leadOnce(ctx context.Context, lead *Lock, work func(context.Context, *Lock) error) bool {
	defer lead.Release() // continues in the background after an error
	ctx = lead.Context(ctx)
	if err := work(ctx, lead); isFailure(ctx, err) {
		c.log().Warn("oarlock: the leader's work has failed", "name", lead.Name(), "error", err)
	}
	_, loss := lead.check()
	if loss != nil && loss.Cause == CauseReleased {
		return false // The work has ended its own context.
	}
	if loss != nil && c.ctx.Err() == nil {
		c.log().Warn("oarlock: the lead is lost", "name", lead.Name(), "cause", loss.Cause)
	}
	return ctx.Err() != nil
}

// Leader returns the current leader of an election, which is [Leader.Vacant] if there is none.
func (c *Client) Leader(ctx context.Context, name string) (Leader, error) {
	leader, _, err := c.describeLeader(ctx, name)
	return leader, err.orNil()
}

// readLeader returns the leader, and a revision at which that was true.
func (c *Client) readLeader(ctx context.Context, name string) (Leader, uint64, *Error) {
	for {
		leader, revision, err := c.describeLeader(ctx, name)
		if err != nil || revision != 0 {
			return leader, revision, err
		}
		// A list has a revision even if it is empty.
		request := &pb.ListObjectsRequest{Prefix: []byte(name), Limit: 1, Options: new(pb.ReadOptions)}
		response := new(pb.ObjectAnswer)
		if err := c.read(ctx, pb.Locks_List_FullMethodName, request, request.Options, response); err != nil {
			return Leader{}, 0, err
		}
		if first := response.GetListed().GetObjects(); len(first) == 0 || string(first[0].GetName()) != name {
			return Leader{}, response.GetHeader().GetRevision(), nil
		}
	}
}

// describeLeader is like readLeader, but the revision is zero if the election does not exist.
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

func (c *Client) observeFromNow(ctx context.Context, name string, report func(Leader) bool) *Error {
	epoch := c.epoch.Load()
	leader, revision, err := c.readLeader(ctx, name)
	if err != nil {
		return err
	}
	if !report(leader) {
		return errStopStream
	}
	create := &pb.WatchCreate{Object: []byte(name), Holders: true, StartRevision: revision + 1}
	return c.watchFrames(ctx, epoch, create, func(frame *pb.WatchFrame) bool {
		for _, event := range frame.GetEvents().GetObjects() {
			switch change := event.GetEvent().(type) {
			case *pb.ObjectEvent_Granted_:
				leader = Leader{Value: string(change.Granted.GetMetadata()), Token: event.GetRevision()}
			case *pb.ObjectEvent_Proclaimed_:
				leader = Leader{Value: string(change.Proclaimed.GetMetadata()), Token: change.Proclaimed.GetToken()}
			case *pb.ObjectEvent_Vacant:
				leader = Leader{}
			}
			if !report(leader) {
				return false
			}
		}
		return true
	})
}
