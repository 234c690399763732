//go:build !linux

package storage

// yieldThread does nothing: only Linux offers the call without cgo.
func yieldThread() {}
