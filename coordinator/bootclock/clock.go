// Package bootclock reads the monotonic clock that leases use. On Linux the clock also runs while the
// machine sleeps, because a lease must not survive that. It is not the wall clock.
//
// This package is not a supported API: it may change in any release.
package bootclock

import "time"

// Now returns the current reading, which is never 0. Readings of different machines must not be
// compared.
func Now() time.Duration { return time.Duration(monotonicNanoseconds()) }
