//go:build !linux

package memlimit

// cgroupMemoryLimit returns noLimit, because only Linux has cgroups.
func cgroupMemoryLimit(string) (int64, error) { return noLimit, nil }

// machineMemory returns noLimit, because the remedy for a small machine is a cgroup.
func machineMemory() int64 { return noLimit }
