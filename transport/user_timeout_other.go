//go:build !linux

package transport

import "syscall"

// setUserTimeout does nothing: only Linux has the setting.
func setUserTimeout(string, string, syscall.RawConn) error { return nil }
