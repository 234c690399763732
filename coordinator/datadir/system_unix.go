//go:build unix

package datadir

import (
	"os"
	"syscall"
)

// setPrivateUmask makes new files and directories private to the process's user. The libraries
// that write logs and snapshots would create them world-readable.
func setPrivateUmask() { syscall.Umask(0o077) }

// UserOf returns the ID of the user who owns a file.
func UserOf(info os.FileInfo) int {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(stat.Uid)
	}
	return os.Geteuid()
}
