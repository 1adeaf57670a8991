package oarlock

import (
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// ClaimCount returns the size of the session's table of claims.
func (c *Client) ClaimCount() int {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.claims.byNumber)
}

// WaitingCount returns the number of claims that wait in a queue.
func (c *Client) WaitingCount() int {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	count := 0
	for _, claim := range s.claims.byNumber {
		if claim.state == claimWaiting {
			count++
		}
	}
	return count
}

// ExpireSession ends the session, first at the cluster.
func (c *Client) ExpireSession() {
	s := c.session.Load()
	s.closeAtCluster(c.ctx)
	s.end(CauseExpired)
}

// HasKeysOrPools reports whether the client still works on an ephemeral key or on its membership in a pool.
func (c *Client) HasKeysOrPools() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.ephemerals)+len(c.memberships) > 0
}

// EndValidity loses all holds, as an outage does that the session survives.
func (c *Client) EndValidity() {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.validUntil.Store(1)
	s.checkValidityLocked()
}

// KeepAliveNow sends a keep-alive before its time, so that tests can use sessions that outlast any load.
func (c *Client) KeepAliveNow() error {
	l, err := c.linkFor(c.ctx, new(call), nil)
	if err != nil {
		return err
	}
	defer c.members.done(l)
	return c.session.Load().sendKeepAlive(l, bootTime()).orNil()
}

// ValidUntil returns the end of the session's validity, on a clock of its own.
func (c *Client) ValidUntil() int64 { return c.session.Load().validUntil.Load() }

// ShardCount returns the number of a pool's shards.
func (c *Client) ShardCount(pool string) int {
	request := &pb.DescribePoolRequest{Pool: []byte(pool), Options: new(pb.ReadOptions)}
	response := new(pb.PoolAnswer)
	if err := c.read(c.ctx, pb.Pools_Describe_FullMethodName, request, request.Options, response); err != nil {
		panic(err)
	}
	return len(response.GetDescribed().GetShards())
}

// RefuseToken acts as if a member had refused the client's token, and waits for the next one.
func RefuseToken(c *Client) error {
	return c.login.renew(c.ctx, c.login.token.Load(), c.callDeadline()).orNil()
}

// AgeToken gives the client a token that is near its end, so that its next use begins an early login.
func (c *Client) AgeToken() { c.login.token.Store(&loginToken{text: "old", lifetime: time.Hour}) }

// UseToken returns the token for a call, and begins an early login if that is due.
func (c *Client) UseToken() string { return c.login.current().text }

// BackdateReadiness acts as if the client had been ready for an hour.
func (c *Client) BackdateReadiness() {
	c.readiness.mu.Lock()
	defer c.readiness.mu.Unlock()
	c.readiness.since = c.readiness.since.Add(-time.Hour)
}
