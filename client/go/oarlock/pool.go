package oarlock

import (
	"context"
	"fmt"
	"time"
	"unicode/utf8"
)

// Shard is a shard of a pool that this instance owns. It implements [Hold], and its token is the shard's epoch.
//
// When the shard must move, the context of the work ends first. The Shard stays valid until the work returns, so the work
// can still save its state with [WithGuard].
type Shard struct{ *hold }

// Name returns the name of the shard. For a pool with slots it is a decimal number, from 0.
func (s *Shard) Name() string { return s.guard.Shard }

// PoolOption is an option of [Client.JoinPool].
type PoolOption interface{ applyToPool(*membership) }

type poolOption func(*membership)

func (o poolOption) applyToPool(m *membership) { o(m) }

// ZoneOption is an option of both [Client.JoinPool] and [Client.Register].
type ZoneOption interface {
	PoolOption
	RegisterOption
}

type zoneOption string

func (o zoneOption) applyToPool(m *membership)   { m.zone = string(o) }
func (o zoneOption) applyToInstance(i *Instance) { i.Zone = string(o) }

// WithZone sets the failure domain of the instance, such as a rack or an availability zone.
func WithZone(zone string) ZoneOption { return zoneOption(zone) }

// WithAddress sets the address at which others reach the instance. They find it in [Owner].
func WithAddress(address string) PoolOption {
	return poolOption(func(m *membership) { m.address = address })
}

// WithPrepare sets a function that runs before a shard moves to this instance, for example to fill a cache. The old owner
// continues until it returns nil. After an error it runs again a second later. A shard without an owner is assigned without
// a preparation.
func WithPrepare(prepare func(ctx context.Context, shard string) error) PoolOption {
	return poolOption(func(m *membership) { m.prepare = prepare })
}

// WithOnJoin sets a function that is called each time the instance has joined, for example for a readiness probe. It must
// return quickly.
func WithOnJoin(joined func()) PoolOption {
	return poolOption(func(m *membership) { m.onJoin = joined })
}

// JoinPool joins a pool as an instance, and calls work in a goroutine for each shard that the instance owns. The name of
// the instance should stay the same after a restart. If it is still in use, JoinPool waits until it is free.
//
// The context of work ends when the shard must move or may be lost, and [context.Cause] says why. The next owner starts
// only when work has returned, or when the shard is lost. Work never runs twice at once for one shard. If it returns while
// the shard is still owned, its error is logged, and it starts again a second later.
//
// JoinPool continues through outages, and joins again after its session has expired. When ctx ends, it hands the shards
// over to other instances for up to 30 seconds, stops the remaining work, leaves the pool, and returns nil. It returns an
// error if the cluster refuses the instance, if it cannot leave in time, or if the client is closed. In every case, all calls
// of work have returned, and the client keeps trying to leave. [Client.Shutdown] has the effect of the end of ctx.
func (c *Client) JoinPool(ctx context.Context, pool, instance string, work func(ctx context.Context, shard *Shard) error, opts ...PoolOption) error {
	if work == nil {
		return newError(ErrInvalid, "JoinPool needs a function for the work")
	}
	m := newMembership(ctx, c, membershipName{pool, instance}, work)
	for _, option := range opts {
		option.applyToPool(m)
	}
	if !utf8.ValidString(m.address) || !utf8.ValidString(m.zone) {
		return newError(ErrInvalid, "the address %q and the zone %q must be UTF-8", m.address, m.zone)
	}
	return c.runWorkCall(ctx, fmt.Sprintf("the instance %q of pool %q", instance, pool), m.serve)
}

// serve keeps the instance in its pool until the context ends, and returns when all work has returned.
func (m *membership) serve(ctx context.Context) error {
	c := m.client
	if err := c.reserveMembership(ctx, m); err != nil {
		if err.interrupted == ErrClosed {
			return err
		}
		return nil
	}
	go m.run()

	select {
	case <-m.failed:
	case <-ctx.Done():
		m.drain()
	}
	m.stopWork()
	select {
	case <-m.left:
		return m.err.orNil()
	case <-time.After(c.config.Timeout):
	}
	select {
	case <-m.failed:
		return m.err
	default:
		return newError(ErrUnknown, "the instance %q has stopped its work, but has not left the pool %q yet", m.instance, m.pool)
	}
}

// reserveMembership waits until no other call of this client uses the instance's name. The cluster cannot tell such calls
// apart, because they have the same session, and would give the same shards to both.
func (c *Client) reserveMembership(ctx context.Context, m *membership) *Error {
	for {
		if err := c.interruption(ctx, nil); err != nil {
			return err
		}
		c.mu.Lock()
		other := c.memberships[m.membershipName]
		if other == nil {
			c.memberships[m.membershipName] = m
		}
		c.mu.Unlock()
		if other == nil {
			return nil
		}
		select {
		case <-other.left:
		case <-ctx.Done():
		case <-c.ctx.Done():
		}
	}
}
