package oarlock

import (
	"context"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

const (
	memberCheckInterval = 30 * time.Second
	siteCheckInterval   = 5 * time.Second
	// memberCheckPause is the least time between two checks, however often the client fails over.
	memberCheckPause = time.Second
)

// listMembers asks for the members and the log time. It needs no leader. extraTime is added to each attempt.
func (c *Client) listMembers(ctx context.Context, deadline time.Time, extraTime time.Duration) *Error {
	request := &pb.ListMembersRequest{Options: &pb.ReadOptions{Consistency: pb.Consistency_SERIALIZABLE}}
	response := new(pb.ListMembersResponse)
	list := &call{
		method:    pb.Cluster_ListMembers_FullMethodName,
		request:   request,
		response:  response,
		deadline:  deadline,
		extraTime: extraTime,
	}
	if err := c.invoke(ctx, list); err != nil {
		return err
	}
	list.answeredIn.logTime.setFirst(response.GetHeader().GetLogTimeMs())
	if !c.config.DisableDiscovery && list.answeredIn == c.epoch.Load() {
		c.members.learn(response)
	}
	return nil
}

// discover keeps the list of members current, and returns to the client's own site when that is possible.
func (c *Client) discover() {
	for {
		if c.listMembers(c.ctx, c.callDeadline(), backgroundExtraTime) == nil {
			for _, member := range c.members.nearer() {
				if c.connector.tryReturn(member) {
					break
				}
			}
		}
		interval := memberCheckInterval
		if len(c.members.nearer()) > 0 {
			interval = siteCheckInterval
		}
		if l := c.members.current.Load(); l != nil {
			c.sleep(l.ctx, interval)
		}
		if !c.sleep(c.ctx, memberCheckPause) {
			return
		}
	}
}

// tryReturn moves to a member of the own site if it reaches a leader, and no failover has left it behind.
func (k *connector) tryReturn(member *endpoint) bool {
	c := k.client
	p := c.startProbe(member, nil)
	defer p.close()
	if p.await(firstAttemptTimeout) != nil {
		return false
	}

	k.mu.Lock()
	previous := k.binding.own
	isUsable, change := k.binding.check(p.answer())
	if change != "" {
		k.adoptLocked(p, change, previous)
	} else if isUsable {
		k.approveLocked(p)
	}
	k.mu.Unlock()
	if change != "" || !isUsable {
		return isUsable
	}

	read := &call{method: pb.Cluster_ListMembers_FullMethodName, request: new(pb.ListMembersRequest), response: new(pb.ListMembersResponse)}
	if read.attempt(c.ctx, p.link, c.login.current(), firstAttemptTimeout) != nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// A change of the cluster in the meantime has closed the link.
	if p.link.ctx.Err() == nil {
		k.moveToLocked(p.link)
	}
	return true
}
