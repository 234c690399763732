//go:build !linux

package memlimit

// machineMemory returns noLimit, because the remedy for a small machine is a cgroup.
func machineMemory() int64 { return noLimit }
