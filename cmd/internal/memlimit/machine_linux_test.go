package memlimit

import (
	"os"
	"testing"
)

func TestMachineMemoryIsInBytes(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/meminfo"); err != nil {
		t.Skip(err)
	}

	if got := machineMemory(); got < smallestLimit {
		t.Errorf("got %d bytes, want at least the %d on which a node can run", got, smallestLimit)
	}
}
