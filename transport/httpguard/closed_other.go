//go:build !linux && !darwin

package httpguard

// hasPeerClosed returns false, because nodes run only on Linux and macOS.
func hasPeerClosed(uintptr) bool { return false }
