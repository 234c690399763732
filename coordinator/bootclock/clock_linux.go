package bootclock

import "golang.org/x/sys/unix"

// monotonicNanoseconds reads CLOCK_BOOTTIME. That takes 0.2 to 0.4 µs. Go's own monotonic clock is ten
// times faster, but stops while the machine sleeps.
func monotonicNanoseconds() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("clock_gettime(CLOCK_BOOTTIME): " + err.Error()) // every Linux since 2.6.39 has the clock
	}
	return ts.Nano()
}
