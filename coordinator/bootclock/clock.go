// Package bootclock reads the monotonic clock that leases use. On Linux the clock keeps running while
// the machine is suspended, so that leases expire during a suspension. It is not the wall clock.
//
// This package is not a supported API: it may change in any release.
package bootclock

import "time"

// Now returns the current reading, which is never 0. Readings of different machines must not be
// compared.
func Now() time.Duration { return time.Duration(monotonicNanoseconds()) }
