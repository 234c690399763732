package storage

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestFreeSpaceIsCountedInFragments(t *testing.T) {
	t.Parallel()
	virtiofs := unix.Statfs_t{Bsize: 1 << 20, Frsize: 4096, Bavail: 10}
	if got := availableBytes(&virtiofs); got != 10*4096 {
		t.Errorf("got %d bytes available, want 10 blocks of 4096", got)
	}
}
