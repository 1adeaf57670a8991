//go:build !linux

package oarlock

import (
	"sync"
	"time"
)

var sleepClock = struct {
	sync.Mutex
	read    time.Time
	elapsed time.Duration
}{read: time.Now()}

// bootTime reads a monotonic clock that also runs while the machine sleeps. It advances by the larger of the steps of
// the monotonic clock and the wall clock. So a wall clock that jumps can end a hold early, but never late.
func bootTime() time.Duration {
	sleepClock.Lock()
	defer sleepClock.Unlock()
	now := time.Now()
	step := now.Sub(sleepClock.read)
	// Small differences are the noise of two clocks, and must not add up.
	if wallStep := now.Round(0).Sub(sleepClock.read.Round(0)); wallStep > step+time.Millisecond {
		step = wallStep
	}
	sleepClock.read = now
	sleepClock.elapsed += step
	return sleepClock.elapsed
}
