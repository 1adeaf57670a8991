package oarlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "oarlock.test/oarlock.git/client/go/oarlockpb"
)

// maxProbeTime limits the wait for a member's identity, also if the client has long turned to other members.
const maxProbeTime = 10 * time.Second

// identityProbe asks one endpoint for its cluster, on a new link and without credentials. The client may then use that link.
type identityProbe struct {
	member *endpoint
	link   *link // nil if none could be made
	// close ends the probe, and closes the link unless the client uses it.
	close func()

	// The other fields may be read when done is closed.
	done     chan struct{}
	identity *clusterIdentity
	err      *Error
	// lacksCalls is true for a server that is older than release 0.4.
	lacksCalls bool
}

// startProbe begins a probe, and sends it to finished when it is done. That channel must have room, or be nil.
func (c *Client) startProbe(member *endpoint, finished chan<- *identityProbe) *identityProbe {
	ctx, cancel := context.WithTimeout(c.transportCtx, maxProbeTime)
	p := &identityProbe{member: member, done: make(chan struct{})}
	p.link, p.err = c.members.open(member)
	p.close = func() {
		cancel()
		if p.link != nil {
			c.members.done(p.link)
		}
	}
	c.spawnOrRun(func() {
		if p.link != nil {
			// While the client closes, only control connections work.
			p.identity, p.err = p.identify(ctx, c.ctx.Err() != nil)
		}
		close(p.done)
		if finished != nil {
			finished <- p
		}
	})
	return p
}

func (p *identityProbe) identify(ctx context.Context, control bool) (*clusterIdentity, *Error) {
	isRefusal := func(err *Error) bool { return !err.temporary() || err.oldRelease || err.details.GetNeedsLogin() }

	identity := new(clusterIdentity)
	ask := &call{method: pb.Identity_Identify_FullMethodName, request: new(pb.IdentifyRequest), response: identity, control: control}
	err := ask.attempt(ctx, p.link, nil, maxProbeTime)
	if err == nil {
		return identity, nil
	}

	if isRefusal(err) {
		status := new(pb.SiteStatusResponse)
		ask = &call{method: pb.Sites_Status_FullMethodName, request: new(pb.SiteStatusRequest), response: status, control: control}
		if err = ask.attempt(ctx, p.link, nil, maxProbeTime); err == nil {
			return identityFromStatus(status), nil
		}
		if isRefusal(err) {
			p.lacksCalls = err.oldRelease
			return &clusterIdentity{HasLeader: true}, nil
		}
	}
	return nil, &Error{Kind: ErrNotProposed, Code: err.Code, Message: err.Message, unreachable: true}
}

// identityFromStatus returns the identity of a member of release 0.4, which has no lineage.
func identityFromStatus(status *pb.SiteStatusResponse) *clusterIdentity {
	identity := &clusterIdentity{
		Origin:    status.GetHeader().GetClusterId(),
		Timeline:  status.GetTimeline(),
		ClusterId: status.GetHeader().GetClusterId(),
		Revision:  status.GetHeader().GetRevision(),
		HasLeader: status.GetLeaderId() != 0 && status.GetOrder() == nil && status.Successor == nil,
		Members:   uint32(len(status.GetMembers())),
	}
	if breaks := status.GetBreaks(); len(breaks) > 0 {
		identity.Origin = breaks[0].GetClusterId()
	}
	return identity
}

// await returns nil if the probe gets an answer within the limit.
func (p *identityProbe) await(limit time.Duration) *Error {
	select {
	case <-p.done:
	case <-time.After(limit):
	}
	if isClosed(p.done) {
		return p.err
	}
	return connectError(errors.New("timed out waiting for connections or an answer"), p.member)
}

func (p *identityProbe) hasAnswer() bool { return isClosed(p.done) && p.err == nil }

func (p *identityProbe) answer() endpointAnswer { return endpointAnswer{p.identity, p.member.isGiven} }

func (p *identityProbe) String() string {
	return p.member.String() + " has " + describeCluster(p.identity)
}

func describeCluster(identity *clusterIdentity) string {
	if isUnknown(identity) {
		return "an unknown cluster of release 0.4"
	}
	return fmt.Sprintf("lineage %s, origin %x, timeline %d", cmp.Or(identity.Lineage, "none"), identity.Origin, identity.Timeline)
}
