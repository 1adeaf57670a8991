package oarlock

import (
	"context"
	"slices"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// departBySettingState is depart below level 6. It sets the state that operators set, which outlasts the session if the process is
// killed before it has left.
func (m *membership) departBySettingState(ctx context.Context) *Error {
	request := &pb.SetPoolMemberStateRequest{
		Pool:     []byte(m.pool),
		Instance: []byte(m.instance),
		State:    pb.PoolMemberState_DRAINING,
		Options:  new(pb.WriteOptions),
	}
	if err := m.client.write(ctx, pb.Pools_SetMemberState_FullMethodName, request, request.Options, new(pb.PoolResponse)); err != nil {
		return err
	}
	// The successors may be leaving, too, as when a whole service stops.
	for ctx.Err() == nil && m.hasSuccessor(ctx) {
		if m.awaitNoShards(ctx, time.Second) {
			break
		}
	}
	return nil
}

// awaitNoShards reports whether the instance has got rid of all shards within the timeout.
func (m *membership) awaitNoShards(ctx context.Context, timeout time.Duration) bool {
	timer := time.After(timeout)
	for {
		m.mu.Lock()
		isEmpty := len(m.shards) == 0
		changed := m.changed.wait()
		m.mu.Unlock()
		if isEmpty {
			return true
		}
		select {
		case <-changed:
		case <-timer:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// hasSuccessor reports whether another instance is active. It assumes so if the pool cannot be read at the moment.
func (m *membership) hasSuccessor(ctx context.Context) bool {
	request := &pb.DescribePoolRequest{Pool: []byte(m.pool), Options: new(pb.ReadOptions)}
	response := new(pb.PoolAnswer)
	if err := m.client.read(ctx, pb.Pools_Describe_FullMethodName, request, request.Options, response); err != nil {
		return err.temporary()
	}
	return slices.ContainsFunc(response.GetDescribed().GetMembers(), func(member *pb.PoolMember) bool {
		return string(member.GetInstance()) != m.instance && member.GetSession() != 0 && member.GetState() == pb.PoolMemberState_ACTIVE
	})
}
