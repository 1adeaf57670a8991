package oarlock

import (
	"context"
	"math"
	"strconv"
	"time"

	"github.com/zeebo/xxh3"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// ShardOf returns the name of a key's shard in a pool with that many slots. All clients compute the same: the decimal number
// XXH3_64(key) mod slots, with seed 0. It returns "" if slots is not positive.
func ShardOf(key string, slots int) string {
	if slots < 1 {
		return ""
	}
	return strconv.FormatUint(xxh3.HashString(key)%uint64(slots), 10)
}

// ZoneSpread says how a pool spreads the copies of a shard over zones.
type ZoneSpread int32

// The ways to spread copies.
const (
	SpreadIgnore  = ZoneSpread(pb.PoolPolicy_IGNORE)
	SpreadPrefer  = ZoneSpread(pb.PoolPolicy_PREFER)  // in different zones if possible
	SpreadRequire = ZoneSpread(pb.PoolPolicy_REQUIRE) // never two in one zone, even if that means fewer copies
)

// PoolPolicy says how a pool assigns and moves its shards. Begin with [DefaultPoolPolicy], because zero does not mean the default.
type PoolPolicy struct {
	// LockDelay is the time for which the shards of an expired session are granted to nobody.
	LockDelay time.Duration
	// ReassignDelay is the time for which an absent instance keeps its claim to its shards.
	ReassignDelay time.Duration
	// Handoff limits the preparation of the next owner, and then the draining of the old one.
	Handoff time.Duration
	// MaxMoves limits the planned moves at a time, and MovesPerMinute those that begin within a minute.
	MaxMoves, MovesPerMinute uint32
	// TolerancePercent is the load above its fair share from which an instance loses shards only for balance.
	TolerancePercent uint32
	// Sticky withholds the shards of an expired session until their owner returns, or an operator forces them.
	Sticky bool
	// Secondaries is the number of additional copies of each shard. [Client.JoinPool] runs no work for those.
	Secondaries uint32
	Spread      ZoneSpread
}

// DefaultPoolPolicy returns the policy of [Client.CreatePool].
func DefaultPoolPolicy() PoolPolicy {
	return PoolPolicy{Handoff: 30 * time.Second, MaxMoves: 16, MovesPerMinute: 600, TolerancePercent: 10}
}

func (p *PoolPolicy) encode() (*pb.PoolPolicy, *Error) {
	if p == nil {
		return nil, nil
	}
	for _, duration := range []time.Duration{p.LockDelay, p.ReassignDelay, p.Handoff} {
		if duration != 0 && duration < time.Millisecond {
			return nil, newError(ErrInvalid, "a time of the policy is %v; it needs a unit, as in 15*time.Second", duration)
		}
	}
	return &pb.PoolPolicy{
		Secondaries:      p.Secondaries,
		Spread:           pb.PoolPolicy_Spread(p.Spread),
		LockDelayMs:      uint64(p.LockDelay.Milliseconds()),
		ReassignDelayMs:  uint64(p.ReassignDelay.Milliseconds()),
		HandoffMs:        uint64(p.Handoff.Milliseconds()),
		MovesMax:         p.MaxMoves,
		MovesPerMinute:   p.MovesPerMinute,
		TolerancePercent: p.TolerancePercent,
		Sticky:           p.Sticky,
	}, nil
}

// PoolSpec describes a new pool. Set either Slots or Named.
type PoolSpec struct {
	// Slots is a fixed number of shards.
	Slots int
	// Named makes a pool without shards, to which [Client.AddShards] adds them.
	Named bool
	// Policy is nil for the default.
	Policy *PoolPolicy
}

// CreatePool creates a pool with a fixed number of shards and the default policy. It also succeeds if exactly this pool exists.
func (c *Client) CreatePool(ctx context.Context, name string, slots int) error {
	return c.CreatePoolWith(ctx, name, PoolSpec{Slots: slots})
}

// CreatePoolWith is like [Client.CreatePool], for named shards or another policy.
func (c *Client) CreatePoolWith(ctx context.Context, name string, spec PoolSpec) error {
	shards := &pb.ShardSet{Kind: &pb.ShardSet_Slots{Slots: uint32(spec.Slots)}}
	switch {
	case spec.Named && spec.Slots != 0:
		return newError(ErrInvalid, "a pool has either slots or named shards")
	case spec.Named:
		shards.Kind = &pb.ShardSet_Named{Named: true}
	case spec.Slots < 1 || int64(spec.Slots) > math.MaxUint32:
		return newError(ErrInvalid, "a pool cannot have %d slots", spec.Slots)
	}
	policy, err := spec.Policy.encode()
	if err != nil {
		return err
	}
	request := &pb.CreatePoolRequest{Pool: []byte(name), Shards: shards, Policy: policy, Options: new(pb.WriteOptions)}
	return c.write(ctx, pb.Pools_Create_FullMethodName, request, request.Options, new(pb.PoolResponse)).orNil()
}

// AddShards adds shards to a pool with named shards.
func (c *Client) AddShards(ctx context.Context, pool string, shards ...string) error {
	request := &pb.AddShardsRequest{Pool: []byte(pool), Options: new(pb.WriteOptions)}
	for _, shard := range shards {
		request.Shards = append(request.Shards, &pb.ShardNumber{Shard: []byte(shard)})
	}
	return c.write(ctx, pb.Pools_AddShards_FullMethodName, request, request.Options, new(pb.PoolResponse)).orNil()
}

// RemoveShards removes shards from a pool with named shards.
func (c *Client) RemoveShards(ctx context.Context, pool string, shards ...string) error {
	request := &pb.RemoveShardsRequest{Pool: []byte(pool), Options: new(pb.WriteOptions)}
	for _, shard := range shards {
		request.Shards = append(request.Shards, []byte(shard))
	}
	return c.write(ctx, pb.Pools_RemoveShards_FullMethodName, request, request.Options, new(pb.PoolResponse)).orNil()
}
