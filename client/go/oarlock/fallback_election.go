package oarlock

import (
	"context"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// observeByWatch is observeFromNow below level 6.
func (c *Client) observeByWatch(ctx context.Context, name string, report func(Leader) bool) *Error {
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
