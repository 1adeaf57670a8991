package oarlock

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// Owner describes the owner of a shard.
type Owner struct {
	Instance string
	// Address and Zone are those of [WithAddress] and [WithZone].
	Address, Zone string
	// Epoch is the fencing token under which the instance owns the shard.
	Epoch uint64
}

// Routes is a copy of a pool's routing table, which follows the cluster. It can be a moment behind, so an owner must check
// its [Shard] for each request. It is safe for concurrent use.
type Routes struct {
	view
	slots   int
	members map[string]*pb.RouteMember
	owners  map[string]Owner // without Address and Zone
}

// Routes reads the owners of a pool's shards, and follows their changes until Close. The context limits only the first read.
func (c *Client) Routes(ctx context.Context, pool string) (*Routes, error) {
	defer c.readiness.awaitView()()
	r := new(Routes)
	r.replace(nil)
	r.confirm()
	filled := r.changed.wait()
	var last atomic.Pointer[Error]
	r.start(c, "routing table", pool, func(ctx context.Context) *Error { return r.follow(ctx, pool, &last) })
	var err error
	select {
	case <-filled:
		err = r.Err()
	case <-ctx.Done():
		err = c.interruption(ctx, last.Load())
	case <-time.After(c.config.Timeout):
		err = newError(ErrNotProposed, "no member has sent the routes of the pool %q", pool)
		if failure := last.Load(); failure != nil {
			err = newError(ErrNotProposed, "cannot read the routes of the pool %q: %s", pool, failure.Message)
		}
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// follow applies the changes of the table. It stores each failure of the stream in last.
func (r *Routes) follow(ctx context.Context, pool string, last *atomic.Pointer[Error]) *Error {
	isFirst := true
	// The version of a table means nothing in another epoch.
	var tableEpoch, streamEpoch *clusterEpoch
	changes := stream[pb.RouteResponse]{
		method:  pb.Pools_Route_FullMethodName,
		silence: routeSilence,
		admit: func(epoch *clusterEpoch) *Error {
			streamEpoch = epoch
			return nil
		},
		request: func() proto.Message {
			request := &pb.RouteRequest{Pool: []byte(pool)}
			if tableEpoch == streamEpoch {
				request.After = r.Revision()
			}
			return request
		},
		handle: func(response *pb.RouteResponse) *Error {
			// A member that is cut off also begins with "unchanged".
			if !isFirst || !response.GetUnchanged() {
				r.confirm()
			}
			isFirst = false
			tableEpoch = streamEpoch
			return r.apply(response)
		},
		broken: func(err *Error) {
			isFirst = true
			last.Store(err)
		},
	}
	for isEmptied := false; ; {
		before := tableEpoch
		err := changes.follow(ctx, r.client)
		if tableEpoch == nil || tableEpoch == streamEpoch || err.details.GetPool().GetReason() != pb.PoolRefusal_POOL_NOT_FOUND {
			return err
		}
		// The next cluster does not have the pool yet, so its shards have no owners.
		if !isEmptied || tableEpoch != before {
			r.apply(&pb.RouteResponse{Kind: &pb.RouteResponse_Table{}})
			isEmptied = true
		}
		r.client.sleep(ctx, retryPause)
	}
}

// Owner returns the owner of a shard, and reports whether it has one.
func (r *Routes) Owner(shard string) (Owner, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.ownerLocked(shard)
}

// OwnerOfKey returns the owner of the shard to which [ShardOf] assigns a key. It reports false if that has none, or if the pool
// has named shards.
func (r *Routes) OwnerOfKey(key string) (Owner, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.ownerLocked(ShardOf(key, r.slots))
}

func (r *Routes) ownerLocked(shard string) (Owner, bool) {
	owner, ok := r.owners[shard]
	member := r.members[owner.Instance]
	owner.Address = member.GetAddress()
	owner.Zone = member.GetZone()
	return owner, ok
}

// Slots returns the number of the pool's slots, or zero if its shards have names. [ShardOf] needs it.
func (r *Routes) Slots() int {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.slots
}

func (r *Routes) apply(response *pb.RouteResponse) *Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.revision = response.GetVersion()
	switch kind := response.GetKind().(type) {
	case *pb.RouteResponse_Table:
		r.replace(kind.Table)
	case *pb.RouteResponse_Changes:
		if table := kind.Changes.GetFounded(); table != nil {
			r.replace(table)
		}
		for _, change := range kind.Changes.GetChanges() {
			r.change(change)
		}
	default:
		return nil
	}
	r.changed.notify()
	return nil
}

func (r *Routes) replace(table *pb.RouteTable) {
	r.slots = int(table.GetSlots())
	r.members = map[string]*pb.RouteMember{}
	r.owners = map[string]Owner{}
	for _, member := range table.GetMembers() {
		r.members[string(member.GetInstance())] = member
	}
	for _, route := range table.GetShards() {
		r.setOwner(route.GetShard(), route.GetInstance(), route.GetEpoch())
	}
}

func (r *Routes) change(change *pb.RouteChange) {
	switch change := change.GetChange().(type) {
	case *pb.RouteChange_Member:
		r.members[string(change.Member.GetInstance())] = change.Member
	case *pb.RouteChange_MemberGone:
		delete(r.members, string(change.MemberGone))
	case *pb.RouteChange_ShardGone:
		delete(r.owners, string(change.ShardGone))
	case *pb.RouteChange_Owner:
		r.setOwner(change.Owner.GetShard(), change.Owner.GetInstance(), change.Owner.GetEpoch())
	case *pb.RouteChange_PoolGone:
		r.replace(nil)
	}
}

func (r *Routes) setOwner(shard, instance []byte, epoch uint64) {
	if epoch == 0 {
		delete(r.owners, string(shard))
		return
	}
	r.owners[string(shard)] = Owner{Instance: string(instance), Epoch: epoch}
}
