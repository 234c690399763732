package memlimit

import "testing"

func TestMachineMemoryIsInBytes(t *testing.T) {
	t.Parallel()
	if got := machineMemory(); got < smallestLimit {
		t.Errorf("got %d bytes, want at least the %d on which a node can run", got, smallestLimit)
	}
}
