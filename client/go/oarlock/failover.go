package oarlock

import (
	"context"
	"math/rand/v2"
	"time"
)

// firstFailoverPause is short, because the next member usually works.
const firstFailoverPause = 50 * time.Millisecond

// failoverPause is the least time between two new links of a client. It grows while links fail in quick succession. All calls
// and streams share it, so their number does not change the rate of connections.
type failoverPause struct {
	length time.Duration
	end    time.Time
}

// begin starts the pause for a new link, and returns its end.
func (p *failoverPause) begin(config *Config) time.Time {
	// The client must be able to try all members several times within either timeout.
	longest := min(max(min(config.Timeout, config.SessionTimeout)/25, 200*time.Millisecond), time.Second)
	if time.Since(p.end) > 2*longest {
		p.length = firstFailoverPause
	} else {
		p.length = min(2*p.length, longest)
	}
	p.end = time.Now().Add(p.length + rand.N(p.length/2))
	return p.end
}

// failOver replaces a link at the end of its pause. Until then, calls that succeed there can still use it. If the context or the
// deadline, if any, ends first, the next failure replaces the link.
func (c *Client) failOver(ctx context.Context, l *link, reason *Error, deadline time.Time) {
	if wait := time.Until(l.replaceAt); wait > 0 {
		var timeout <-chan time.Time
		if !deadline.IsZero() {
			timeout = time.After(time.Until(deadline))
		}
		select {
		case <-time.After(wait):
		case <-l.ctx.Done():
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
	if c.connector.fail(l, reason) && !reason.isWrongCluster() {
		c.logFailover(l.member, reason)
	}
}

func (c *Client) logFailover(member *endpoint, reason *Error) {
	// The member is the key, because the message may name a new local port each time.
	if reason.unreachable && c.retryLog.add(member.String()) {
		c.log().Warn("oarlock: a member is unreachable", "error", reason.Message)
	}
	c.log().Debug("oarlock: trying the next member", "failed", member.String(), "error", reason.Message)
}
