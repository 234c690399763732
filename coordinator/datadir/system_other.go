//go:build !unix

package datadir

import "os"

// setPrivateUmask does nothing: other systems have no umask.
func setPrivateUmask() {}

// UserOf returns the process's user: other systems have no user IDs.
func UserOf(os.FileInfo) int { return os.Geteuid() }
