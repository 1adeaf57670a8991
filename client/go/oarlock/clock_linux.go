package oarlock

import (
	"time"

	"golang.org/x/sys/unix"
)

// bootTime reads a monotonic clock that also runs while the machine sleeps, unlike that of package time.
func bootTime() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic("oarlock: cannot read CLOCK_BOOTTIME: " + err.Error())
	}
	return time.Duration(now.Nano())
}
