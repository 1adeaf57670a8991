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

// listMembers asks for the members and the log time. It needs no leader.
func (c *Client) listMembers(ctx context.Context, deadline time.Time) (*pb.ListMembersResponse, *Error) {
	request := &pb.ListMembersRequest{Options: &pb.ReadOptions{Consistency: pb.Consistency_SERIALIZABLE}}
	response := new(pb.ListMembersResponse)
	err := c.invoke(ctx, &call{
		method:   pb.Cluster_ListMembers_FullMethodName,
		request:  request,
		response: response,
		deadline: deadline,
	})
	if err != nil {
		return nil, err
	}
	c.logTime.setFirst(response.GetHeader().GetLogTimeMs())
	if !c.config.DisableDiscovery {
		c.members.learn(response)
	}
	return response, nil
}

// discover keeps the list of members current, and returns to the client's own site when that is possible.
func (c *Client) discover() {
	for {
		if list, err := c.listMembers(c.ctx, c.callDeadline()); err == nil {
			c.returnToOwnSite(list.GetHeader().GetClusterId())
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

// returnToOwnSite moves to a member of the own site that reaches a leader, and that no failover has left behind.
func (c *Client) returnToOwnSite(clusterID uint64) {
	for _, member := range c.members.nearer() {
		l, err := c.members.open(member)
		if err != nil {
			continue
		}
		response := new(pb.ListMembersResponse)
		probe := &call{method: pb.Cluster_ListMembers_FullMethodName, request: &pb.ListMembersRequest{}, response: response}
		err = probe.attempt(c.ctx, l, c.login.current(), firstAttemptTimeout)
		if err == nil && response.GetHeader().GetClusterId() == clusterID {
			c.members.moveTo(l)
			return
		}
		c.members.done(l)
	}
}
