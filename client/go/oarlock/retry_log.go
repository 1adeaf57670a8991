package oarlock

import (
	"fmt"
	"sync"
	"time"
)

// retryLogPeriod is the time after which a warning about repeated work is written again.
const retryLogPeriod = time.Minute

// retryLog has the warnings that were written in the current period.
type retryLog struct {
	mu       sync.Mutex
	written  map[string]bool
	forgetAt time.Time
}

// add reports whether the warning is the first with its text in this period.
func (l *retryLog) add(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.After(l.forgetAt) {
		l.written = map[string]bool{}
		l.forgetAt = now.Add(retryLogPeriod)
	}
	isFirst := !l.written[text]
	l.written[text] = true
	return isFirst
}

// warnOfRetry logs a failure of work that is repeated until it succeeds. It writes the same line about once a minute.
func (c *Client) warnOfRetry(message string, args ...any) {
	if c.retryLog.add(fmt.Sprintln(message, args)) {
		c.log().Warn(message, args...)
	}
}
