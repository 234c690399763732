// Package waittest lets tests wait for a condition instead of a fixed time. Only tests and test kits use it.
//
// This package is not a supported API: it may change in any release.
package waittest

import (
	"testing"
	"time"
)

// Eventually waits until condition returns true. It fails the test after a minute, which only a hang
// exceeds, even on a busy machine. what names the condition in the failure message.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	Within(t, time.Minute, what, condition)
}

// Within is Eventually with another timeout. In a synctest bubble the time is virtual, so a short one is exact.
func Within(t testing.TB, timeout time.Duration, what string, condition func() bool) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	interval := time.Millisecond
	for !condition() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting for: %s", timeout, what)
		}
		<-time.After(interval)
		interval = min(interval+interval/8, 5*time.Millisecond)
	}
}
