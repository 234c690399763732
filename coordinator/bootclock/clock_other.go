//go:build !linux

package bootclock

import "time"

var start = time.Now()

// monotonicNanoseconds reads Go's monotonic clock. On macOS and Windows it may stop while the machine
// sleeps, so production nodes run on Linux. One nanosecond is added because Now must never return 0.
func monotonicNanoseconds() int64 { return int64(time.Since(start)) + 1 }
