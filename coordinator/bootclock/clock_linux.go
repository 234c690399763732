package bootclock

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// monotonicNanoseconds reads CLOCK_BOOTTIME. Go's own monotonic clock is several times faster, but stops while the
// machine sleeps. Only the wall clock could reveal such a sleep, and a lease must not depend on a clock that can be
// set.
func monotonicNanoseconds() int64 {
	// Use a raw system call, because this one never blocks. unix.ClockGettime would tell the scheduler that it might,
	// and wake the runtime's monitor thread.
	var ts unix.Timespec
	_, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0)
	if errno != 0 {
		panic("clock_gettime(CLOCK_BOOTTIME): " + errno.Error()) // Linux has supported the clock since 2.6.39
	}
	return ts.Nano()
}
