package oarlock

import "time"

// congestionMemory is the time for which a slow connection makes the client wait longer.
const congestionMemory = 10 * time.Second

// connectTime is the time that a new link needed for its first answer.
type connectTime struct {
	took  time.Duration
	ended time.Time
}

// noteConnected records a link that has just answered, and that the client will use.
func (c *Client) noteConnected(l *link) {
	c.latestConnect.Store(&connectTime{took: time.Since(l.created), ended: time.Now()})
}

// silenceLimit returns the usual time for a member's answer, or a longer one if the client has just been slow to connect.
//
// When many clients change their member at once, all connections are slow, because the members or the clients' own machine are
// busy. With fixed limits, each client would take that for silence and connect again, and the load would never end. Only an answer
// counts as evidence, so an outage lengthens no limit while it lasts.
func (c *Client) silenceLimit(usual time.Duration) time.Duration {
	latest := c.latestConnect.Load()
	if latest == nil || time.Since(latest.ended) > congestionMemory {
		return usual
	}

	// The member may be silent after all, and others too. A call and the session must have the time to get past them.
	available := c.config.Timeout
	if s := c.session.Load(); s != nil {
		if validFor := time.Duration(s.validUntil.Load()) - bootTime(); validFor > 0 {
			available = min(available, validFor)
		}
	}
	return max(usual, min(3*latest.took, available/4))
}
