package oarlock

import (
	"sync/atomic"
	"time"
)

// congestionMemory is the time for which a slow connection makes the client wait longer.
const congestionMemory = 10 * time.Second

// congestion lengthens the client's time limits after it has been slow to connect.
//
// When many clients change their member at once, all connections are slow, because the members or the clients' own machine are
// busy. With fixed limits, each client would take that for silence and connect again, and the load would never end. Only an answer
// counts as evidence, so the client still passes silent members quickly, and notices the end of an outage soon.
type congestion struct {
	latest atomic.Pointer[connectTime]
}

// connectTime is the time that a new link needed for its first answer.
type connectTime struct {
	took  time.Duration
	ended time.Time
}

// noteConnected records a link that has just answered, and that the client will use.
func (c *congestion) noteConnected(l *link) {
	c.latest.Store(&connectTime{took: time.Since(l.created), ended: time.Now()})
}

// extend returns the usual limit, or a longer one of at most a third of the timeout.
func (c *congestion) extend(usual, timeout time.Duration) time.Duration {
	latest := c.latest.Load()
	if latest == nil || time.Since(latest.ended) > congestionMemory {
		return usual
	}
	return max(usual, min(3*latest.took, timeout/3))
}
